"""The phase diagram of DFT: that of the model, moved by the free energies of small cells."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ase import Atoms

from .._reasons import Kind, Problem, kind_of
from ..errors import QuorumError, progress
from ..phases import Transition
from ..phases._inner import (
    Landscape,
    describe_compositions,
    first_jobs,
    kelvins_of_table,
    read_landscape,
)
from ..tables import PathLike
from ._boundaries import Boundary, Moved, boundaries_of, moved
from ._cells import Tell, UselessCells, folder_of_cells
from ._phase_cells import Place, SmallCells, Start, small_starts
from ._results import Verification, Verified, corrected, verification_of
from ._rivals import with_rivals
from ._sample import Sample
from ._single_points import Dft, check_request, frames_wanted, is_code, verified
from ._tie_cells import places_of_tie_lines
from ._tie_lines import ShiftedDiagram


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
        dft, n, error, most, tell: as in `verify`; the numbers of single points are for each cell.

    Raises:
        QuorumError: as `verify`; no transition, or none whose cells stay in their phases.
    """
    dft = Dft(dft, folder) if isinstance(dft, str) and is_code(dft) else dft
    check_request(dft, n, error, most)
    study = _study(phases, folder_of_cells(folder, n_atoms), n_atoms, n, tie_lines, tell)
    samples = [*study.samples.values()]
    return verified(samples, study.judged, dft, n, error, most, tell, is_transition=True)


def small_cells(path: PathLike, folder: Path, n_atoms: int, tell: Tell) -> SmallCells:
    """The small cells of a finished phases.toml, before they run; raises `QuorumError`."""
    diagram = read_landscape(str(path))
    if any(first_jobs(survey) for survey in diagram.surveys):
        raise QuorumError(f"{path}: has not been run to its end; run `quorum phases {path}` first")
    if diagram.system.size > 1:
        advice = (
            "verify free_energy of a run of each phase with --per-molecule, and divide their "
            "difference by Δs"
        )
        raise NoCells(Problem("molecular phases have no small cells", advice, str(path)))
    starts = small_starts(diagram.system, n_atoms)
    _check_alloys(diagram, starts)
    return SmallCells(diagram, starts, folder, tell)


def _study(
    path: PathLike, folder: Path, n_atoms: int, n: int, tie_lines: bool, tell: Tell | None
) -> "DiagramStudy":
    cells = small_cells(path, folder, n_atoms, tell := tell or (lambda _: None))
    boundaries, others = boundaries_of(cells), places_of_tie_lines(cells) if tie_lines else []
    if not (boundaries or others):
        if not tie_lines and places_of_tie_lines(cells):
            raise QuorumError(
                f"{path}: has only tie lines and critical points; leave out --no-tie-lines"
            )
        raise QuorumError(
            f"{path}: has no transition to verify; see `quorum phases {path} --analyse`"
        )
    of_points = {place for boundary in boundaries for place in boundary.places(cells)}
    n_cells = len(of_points | {*others})
    saving = f"; {len(of_points) * n} with --no-tie-lines" if 0 < len(of_points) < n_cells else ""
    tell(f"{path}: {n_cells} small cells, so {n_cells * n} single points{saving}")
    return DiagramStudy(cells, boundaries, others)


def _check_alloys(diagram: Landscape, starts: Mapping[str, Start]) -> None:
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
    """

    def __init__(
        self, cells: SmallCells, boundaries: Sequence[Boundary], of_tie_lines: Sequence[Place] = ()
    ) -> None:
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

        n_places = len({*of_tie_lines, *(x for own in boundaries for x in own.places(cells))})
        with progress(n_places, "verification", "small cells") as bar:
            for boundary in boundaries:
                if bad := next(
                    (x for x in boundary.places(cells) if not holds(x, boundary.latent_eV)), None
                ):
                    name = boundary.of_model[0].origin.name
                    self.left_out.append(f"{name}: is not verified: {useless[bad]}")
                else:
                    self.boundaries.append(boundary)
            kept = [x for own in self.boundaries for x in own.places(cells)]
            for place in of_tie_lines:
                heats_eV = [x.latent_eV for x in boundaries if x.has(place.phase)]
                if holds(place, max(heats_eV, default=0.0)):
                    kept.append(place)
                else:
                    self.left_out.append(
                        f"tie lines lack a cell, and are less sure: {useless[place]}"
                    )
        if not kept:
            raise next(iter(useless.values()))
        self.samples, self._has_tie_lines = {x: made[x] for x in kept}, bool(of_tie_lines)
        self._critical = [x for x in cells.diagram.transitions if x.kind == "critical"]

    def moved(self, n: int | None = None) -> list[list[Moved]]:
        """The numbers of each boundary, by the first n single points of each cell or by all."""
        return [moved(x, self.samples, n, self.cells) for x in self.boundaries]

    def _results(self, n: int | None) -> dict[str, Verified]:
        results = {}
        for boundary, numbers in zip(self.boundaries, self.moved(n), strict=True):
            for name, of_model, own in zip(boundary.names, boundary.of_model, numbers, strict=True):
                origin = replace(of_model.origin, name=name)
                result = corrected(of_model, own.of_driving, *own.judged, origin)
                results[name] = replace(result, k_point_error=own.k_point_error)
        if self._has_tie_lines and self._critical:
            shifted = ShiftedDiagram(self.cells, self.samples, n)
            for k, point in enumerate(self._critical):
                name = point.origin.name + (f" ({k + 1})" if point.origin.name in results else "")
                if (critical := shifted.critical_point(point)) is not None:
                    results[name] = replace(critical, origin=replace(critical.origin, name=name))
        return results

    def judged(self) -> Verification:
        """The results by the single points that the samples have."""
        verification = verification_of([*self.samples.values()], self._results)
        lines: dict[str, list[str]] = {}
        for boundary in (x for x in self.boundaries if x.line):
            lines.setdefault(boundary.line, []).extend(boundary.names)
        notes = self._notes(verification.results)
        if self._has_tie_lines:
            shifted = ShiftedDiagram(self.cells, self.samples, None)
            found = [
                x for at in kelvins_of_table(self.cells.diagram) for x in shifted.tie_lines(at)
            ]
            binaries = shifted.of_model, shifted.binary
            verification = replace(verification, tie_lines=found, _binaries=binaries)
            notes += other_points(self.cells.diagram.transitions, shifted.transitions)
        notes += verification.notes
        names = [x.name for x in self.cells.diagram.free_energies]
        phases = {x.name: (names.index(at.phase), at.phase) for at, x in self.samples.items()}
        verification = replace(verification, notes=notes, _lines=[*lines.values()], _phases=phases)
        return with_rivals(verification, self.cells.diagram, {x.phase for x in self.samples})

    def _notes(self, results: dict[str, Verified]) -> list[str]:
        """Sentences on what is not verified, and on transitions that change their order."""
        diagram = self.cells.diagram
        notes = [*dict.fromkeys(self.left_out), *describe_compositions(diagram.system)]
        if self._critical and not self._has_tie_lines:
            notes.append("a critical point is not verified; leave out --no-tie-lines")
        if others := sorted(set(diagram.phases) - {place.phase for place in self.samples}):
            notes.append(f"{', '.join(others)}: has no single points, so DFT may make it stable")
        row = [results[x.names[0]] for x in self.boundaries if len(x.names) == 1 and not x.line]
        for low, high in zip(row, row[1:], strict=False):
            if high.mean < low.mean and not diagram.system.axis:
                notes.append(
                    f"DFT puts {high.origin.name} below {low.origin.name}, so that the phase "
                    "between them is never stable"
                )
        return notes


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
    return any(kind_of(reason) == Kind.UNRESOLVED_CROSSING for reason in point.reasons)
