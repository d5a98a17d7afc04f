"""The phase diagram of DFT: that of the model, moved by the free energies of small cells."""

from __future__ import annotations

import math
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..averages.result import PlainResult
from ..base.reasons import Kind, Problem
from ..base.tables import PathLike
from ..diagram import Diagram, TieLine, Transition, TriplePoint
from ..diagram.combination import LinearCombination
from ..diagram.equilibria import Equilibria
from ..diagram.file import Remarks
from ..diagram.output.selection import list_table_temperatures_K
from ..diagram.reference import K_POINTS, SINGLE_POINTS, SMALL_CELLS
from ..errors import QuorumError, progress
from ..phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ..phases.output.alloys import describe_compositions
from ..phases.planning.near_hull import has_first_pass
from ..phases.system.input import read_phases
from .boundaries import Boundary, is_like, list_boundaries, list_rival_places, places_of_tie_lines
from .cells import CELLS, Tell, UselessCells, folder_of_cells, read_cells
from .correction import fit_correction
from .phase_cells import Place, SmallCells, Start, small_starts
from .results import Verification, Verified, verification_of
from .sample import Sample
from .single_points import check_request, frames_wanted, verified, wrap_code

# --------------------------------------------------------------------------------------------------
# The results of a corrected diagram as `Verified`: each beside that of the model.


def compare_result(
    of_model: PlainResult, corrected: PlainResult, response: LinearCombination
) -> Verified:
    """Return a corrected result with its error in parts, which its `response` gives."""
    (point_variance,) = response.sum_variances(SINGLE_POINTS)
    (k_point_variance,) = response.variances.get(K_POINTS, [math.nan])
    return Verified(
        corrected.mean,
        corrected.sampling_error,
        corrected.model_error,
        corrected.model_error_noise,
        corrected.members,
        corrected.verdict,
        corrected.reason_details,
        replace(corrected.origin, models={}, potentials=("DFT",)),
        single_point_error=np.sqrt(point_variance),
        run_error=np.sqrt(max(corrected.sampling_error**2 - point_variance, 0.0)),
        of_model=of_model,
        shift=corrected.mean - of_model.mean,
        k_point_error=math.sqrt(k_point_variance),
        cell_error=math.sqrt(*response.sum_variances(SMALL_CELLS)),
    )


def compare_transition(of_model: Transition, corrected: Transition) -> Verified:
    """Return a corrected transition, with the compositions of an invariant point."""
    responses = corrected.composition_responses
    compositions = map(compare_result, of_model.compositions, corrected.compositions, responses)
    result = compare_result(of_model, corrected, corrected.balance)
    return replace(result, compositions=tuple(compositions))


def compare_tie_lines(corrected: Equilibria, kelvin: float) -> list[TieLine]:
    """Return the tie lines at a temperature. `of_model` is NaN if the model lacks them there."""
    lines = []
    for line in corrected.tie_lines(kelvin):
        alike = (x.fractions for x in corrected.of_model.tie_lines(kelvin) if is_like(x, line))
        ends = next(alike, None) or [
            replace(end, mean=math.nan, sampling_error=math.nan, verdict="invalid")
            for end in line.fractions
        ]
        first, second = map(compare_result, ends, line.fractions, line.responses)
        lines.append(replace(line, fractions=(first, second)))
    return lines


# --------------------------------------------------------------------------------------------------
# The phase diagram of DFT: that of the model, moved by the free energies of small cells.


class NoCells(QuorumError):
    """Phases cannot have small cells. The message is a `Problem`."""


def frames_of_phases(
    phases: PathLike,
    n: int = 20,
    *,
    n_atoms: int = 32,
    folder: PathLike = "verify",
    results: Any = (),
    k_points: Sequence[int] = (),
    tie_lines: bool = True,
    tell: Callable[[str], None] | None = None,
) -> list[Atoms]:
    """Choose frames of small cells, whose DFT results `verify_transitions` then takes.

    The arguments are those of `verify_transitions` and `frames_to_verify`.
    """
    check_request(results, n, k_points=k_points)
    study = _study(phases, folder_of_cells(folder, n_atoms), n_atoms, n, tie_lines, tell)
    return frames_wanted([*study.samples.values()], n, results, k_points)


def verify_transitions(
    phases: PathLike,
    dft: Any,
    *,
    n_atoms: int = 32,
    folder: PathLike = "verify",
    n: int = 20,
    error: float | None = None,
    most: int = 200,
    tie_lines: bool = True,
    no_spin: bool = False,
    tell: Callable[[str], None] | None = None,
) -> Verification:
    """The transitions that DFT would have given, from single points of small cells of the phases.

    These are the stable transitions, the points of lines and the triple points of a P–T diagram,
    and the invariant points, critical points and tie lines of a T–x diagram. Each `of_model` of a
    transition is its `Transition`.

    Args:
        phases: the input of a finished `quorum phases`.
        n_atoms: smallest number of atoms in the cells.
        folder: place of their runs, which are made once.
        tie_lines: False leaves out tie lines and critical points, and saves their cells.
        no_spin: as in `verify`.
        dft, n, error, most, tell: as in `verify`; the numbers of single points are for each cell.

    Raises:
        QuorumError: as `verify`; no transition, or none whose cells stay in their phases.
    """
    dft = wrap_code(dft, folder)
    check_request(dft, n, error, most)
    if isinstance(dft, str | os.PathLike | list | tuple):
        _check_pressure(phases, folder_of_cells(folder, n_atoms))
    study = _study(phases, folder_of_cells(folder, n_atoms), n_atoms, n, tie_lines, tell)
    samples = [*study.samples.values()]
    return verified(
        samples, study.judged, dft, n, error, most, tell, is_transition=True, no_spin=no_spin
    )


def _check_pressure(path: PathLike, folder: Path) -> None:
    """Refuse finished single points before any run, if all stored cells have other pressures."""
    stored_GPa = {read_cells(x).get("pressure_GPa", 0.0) for x in folder.glob(f"*/*/{CELLS}")}
    ends_GPa = read_phases(str(path)).settings.state.pressure_GPa
    nearest_GPa = np.clip([*stored_GPa], min(ends_GPa), max(ends_GPa))
    if stored_GPa and not np.isclose([*stored_GPa], nearest_GPa, rtol=0.01, atol=1e-3).any():
        raise QuorumError(
            f"--dft: the cells in {folder} are at {min(stored_GPa):g} GPa, unlike {path}; put its "
            "pressure back, or write new frames with -o"
        )


def small_cells(
    path: PathLike, folder: Path, n_atoms: int, tell: Tell, runs_supercells: bool = True
) -> SmallCells:
    """The small cells of a finished phases.toml, before they run; raises `QuorumError`."""
    diagram = read_fitted_diagram(str(path))
    if not has_first_pass(diagram):
        raise QuorumError(f"{path}: has not been run to its end; run `quorum phases {path}` first")
    if diagram.system.size > 1:
        advice = (
            "verify free_energy of a run of each phase with --per-molecule, and divide their "
            "difference by Δs"
        )
        raise NoCells(Problem("molecular phases have no small cells", advice, str(path)))
    starts = small_starts(diagram.system, n_atoms)
    _check_alloys(diagram, starts)
    return SmallCells(diagram, starts, folder, tell, runs_supercells)


def _study(
    path: PathLike, folder: Path, n_atoms: int, n: int, tie_lines: bool, tell: Tell | None
) -> DiagramStudy:
    cells = small_cells(path, folder, n_atoms, tell := tell or (lambda _: None))
    boundaries, others = list_boundaries(cells), places_of_tie_lines(cells) if tie_lines else []
    if not (boundaries or others):
        if not tie_lines and places_of_tie_lines(cells):
            raise QuorumError(
                f"{path}: has only tie lines and critical points; leave out --no-tie-lines"
            )
        raise QuorumError(
            f"{path}: has no transition to verify; see `quorum phases {path} --analyse`"
        )
    of_points = {place for boundary in boundaries for place in boundary.list_places(cells)}
    of_points |= {*list_rival_places(cells, boundaries)}
    n_cells = len(of_points | {*others})
    saving = f"; {len(of_points) * n} with --no-tie-lines" if 0 < len(of_points) < n_cells else ""
    tell(f"{path}: {n_cells} small cells, so {n_cells * n} single points{saving}")
    return DiagramStudy(cells, boundaries, others)


def _check_alloys(diagram: FittedDiagram, starts: Mapping[str, Start]) -> None:
    """Raise `QuorumError` for alloys whose small cells cannot tell the shift of a transition."""
    path, alloys = diagram.system.file.path, [x for x in diagram.system.phases if x.alloy]
    advice = (
        "verify free_energy of a run of each phase, all with the same atoms, and divide their "
        "difference by Δs"
    )
    other = [x.name for x in alloys if x.finds_order or x.axis or x.has_split_element]
    if other:
        raise NoCells(Problem(f"the alloy {other[0]} has no small cells", advice, path))
    # the zeros of energy of DFT cancel only between cells of one composition
    formulas = {x.atoms.get_chemical_formula(empirical=True) for x in starts.values()}
    if alloys and len(formulas) > 1:
        found = " and ".join(sorted(formulas))
        advice = f"give other --atoms, or {advice}"
        raise NoCells(Problem(f"its small cells are {found}", advice, path))


class DiagramStudy:
    """Boundaries with the runs of their cells, and the further cells of tie lines.

    Those whose cells are useless are left out. Raises `UselessCells` if none remains.
    `loop_method` is the name of the reference method if a loop fits the model to it.
    """

    def __init__(
        self,
        cells: SmallCells,
        boundaries: Sequence[Boundary],
        of_tie_lines: Sequence[Place] = (),
        loop_method: str = "",
    ) -> None:
        self._loop_method = loop_method
        self.cells, self.boundaries = cells, list[Boundary]()
        made, useless = dict[Place, Sample](), dict[Place, UselessCells]()
        self.left_out: list[str] = []  # sentences on what lacks its cells

        def holds(place: Place, latent_eV: float) -> bool:
            try:
                if place not in made and place not in useless:
                    made[place] = cells.sample(place, latent_eV)
                    bar.update()
            except UselessCells as error:
                useless[place] = error
            return place in made

        rivals = list_rival_places(cells, boundaries)
        n_places = len(
            {*of_tie_lines, *rivals, *(x for own in boundaries for x in own.list_places(cells))}
        )
        with progress(n_places, "verification", "small cells") as bar:
            rivals = [x for x in rivals if holds(x, max(y.latent_eV for y in boundaries))]
            for boundary in boundaries:
                if bad := next(
                    (x for x in boundary.list_places(cells) if not holds(x, boundary.latent_eV)),
                    None,
                ):
                    self.left_out.append(f"{boundary.name}: is not verified: {useless[bad]}")
                else:
                    self.boundaries.append(boundary)
            kept = [x for own in self.boundaries for x in own.list_places(cells)]
            for place in of_tie_lines:
                heats_eV = [x.latent_eV for x in boundaries if place.phase in x.of_model.phases]
                if holds(place, max(heats_eV, default=0.0)):
                    kept.append(place)
                else:
                    self.left_out.append(
                        f"tie lines lack a cell, and are less sure: {useless[place]}"
                    )
        if not kept:
            raise next(iter(useless.values()))
        kept += rivals
        self.samples, self._has_tie_lines = {x: made[x] for x in kept}, bool(of_tie_lines)
        self._critical = [x for x in cells.diagram.transitions if x.kind == "critical"]

    @property
    def method(self) -> str:
        """The name of the reference method."""
        return self._loop_method or next(iter(self.samples.values())).method

    def correct(self, n_points: int | None = None) -> Equilibria:
        """Return the corrected diagram, by the first single points of each cell or by all."""
        correction = fit_correction(self.cells, self.samples, n_points)
        correction = replace(correction, method=self.method, is_automatic=bool(self._loop_method))
        return self.cells.diagram.add_correction(correction)

    def compare(self, corrected: Equilibria) -> dict[str, Verified]:
        """Return what each boundary of the model has become in a corrected diagram, by name."""
        points = [boundary.of_model for boundary in self.boundaries]
        points += self._critical if self._has_tie_lines else []
        results = {}
        counts: Counter[str] = Counter()
        for name, result in (pair for x in points for pair in _compare_point(x, corrected)):
            counts[name] += 1
            name += f" ({counts[name]})" if counts[name] > 1 else ""
            results[name] = replace(result, origin=replace(result.origin, name=name))
        return results

    def judged(self) -> Verification:
        """The results by the single points that the samples have."""
        diagram = self.cells.diagram
        corrected = self.correct()
        verification = verification_of(
            [*self.samples.values()],
            lambda n_points: self.compare(self.correct(n_points) if n_points else corrected),
        )
        lines = defaultdict(list)
        for name, result in verification.results.items():
            if diagram.domain.is_plane and isinstance(result.of_model, Transition):
                lines[result.of_model.phases, result.unit].append(name)
        notes = self._notes(verification.results)
        if self._has_tie_lines:
            kelvins = list_table_temperatures_K(diagram.domain)
            tie_lines = [
                line for kelvin in kelvins for line in compare_tie_lines(corrected, kelvin)
            ]
            verification = replace(verification, tie_lines=tie_lines, binaries=(diagram, corrected))
            notes += other_points(diagram.transitions, corrected.transitions_in_range)
        notes += verification.notes
        return replace(
            verification,
            notes=notes,
            method=self.method,
            diagram=Diagram(corrected, Remarks(tuple(notes), source=diagram.run_file)),
            lines=[*lines.values()],
            phases={
                x.name: (diagram.phases.index(x.phase), x.phase) for x in self.samples.values()
            },
        )

    def _notes(self, results: dict[str, Verified]) -> list[str]:
        """Sentences on what is not verified, and on transitions that change their order."""
        diagram = self.cells.diagram
        notes = [*dict.fromkeys(self.left_out), *describe_compositions(diagram.system)]
        if self._critical and not self._has_tie_lines:
            notes.append("a critical point is not verified; leave out --no-tie-lines")
        if others := sorted(set(diagram.phases) - {place.phase for place in self.samples}):
            notes.append(f"{', '.join(others)}: has no single points, so DFT may make it stable")
        row = [] if diagram.domain.is_plane else [*results.values()]
        for low, high in zip(row, row[1:], strict=False):
            if not getattr(low.of_model, "is_stable", True):
                notes.append(
                    f"DFT makes {high.origin.name} metastable, and {low.origin.name} stable"
                )
            elif high.mean < low.mean and not diagram.system.axis:
                notes.append(
                    f"DFT puts {high.origin.name} below {low.origin.name}, so that the phase "
                    "between them is never stable"
                )
        return notes


def _compare_point(
    point: Transition | TriplePoint, corrected: Equilibria
) -> Iterator[tuple[str, Verified]]:
    """Yield the name and the corrected value of each number of a point of the model."""
    if isinstance(point, TriplePoint):
        triple = corrected.follow_triple_point(point)
        before = point.temperature, point.pressure
        results = map(
            compare_result, before, (triple.temperature, triple.pressure), triple.responses
        )
        for symbol, result in zip("TP", results, strict=True):
            yield f"{' + '.join(point.phases)}, {symbol}", result
        return
    moved = corrected.follow_transition(point)
    if moved is not None and not (moved.is_stable or moved.fractions or corrected.domain.is_plane):
        for other in corrected.transitions:  # another crystal may have taken its place
            rival = other.of_model
            if other.is_stable and rival is not None and not rival.is_stable:
                if other.phases[-1] == point.phases[-1] and other.verdict != "invalid":
                    yield other.title, compare_transition(rival, other)
    if moved is not None:
        title = corrected.name_transition(replace(point, fractions=moved.fractions))
        yield (
            point.origin.name if point.kind == "critical" else title,
            compare_transition(point, moved),
        )


def other_points(of_model: Sequence[Transition], of_dft: Sequence[Transition]) -> list[str]:
    """Sentences on the invariant points that only one of the two diagrams has in its range.

    Those whose existence is in doubt anyway are left out.
    """
    before, after = (Counter(x.origin.name for x in points) for points in (of_model, of_dft))
    for point in filter(_is_unresolved, (*of_model, *of_dft)):
        before[point.origin.name] = after[point.origin.name] = 0
    return [
        *(
            f"{x}: DFT's diagram lacks it; a wider temperatures_K may show it"
            for x in before - after
        ),
        *(
            f"{x}: only DFT's diagram has it; fit the model to these single points"
            for x in after - before
        ),
    ]


def _is_unresolved(point: Transition) -> bool:
    return point.is_extrapolated or Kind.UNRESOLVED_CROSSING in point.reason_kinds
