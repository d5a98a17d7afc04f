"""Compare a bias with the energy that its run reports, and take it off the run's energies.

Two energies belong to a bias that grows. The bias V(s, t) acted, and may be part of the potential
energy. The weights need V(s, t) − c(t), PLUMED's rbias (Tiwary & Parrinello, J. Phys. Chem. B 119,
736 (2015), doi:10.1021/jp504920s).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from math import isclose
from typing import NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..base.tables import Column, energy_unit_eV
from ..errors import QuorumError
from ..units import ENERGY_EV, LAMMPS_UNITS
from .bias import Bias, Source
from .bias_actions import ALL, is_among
from .plumed import PlumedFacts
from .run import Run, rms

# Allowed difference between two records of one bias, in units of its fluctuation, if they are of
# the same step or one step apart. The bias of an independent run would differ by √2.
_SAME_STEP = 0.01
_NEXT_STEP = 0.8
_COPY_TOLERANCE = 1e-2  # largest difference of a copy of a bias, in units of its fluctuation
_SAME_KT = 0.01  # allowed besides, in kT


@dataclass(frozen=True)
class StatedBias:
    """A bias as a file or a column states it for the n frames of a run."""

    name: str  # COLUMN, or FILE:COLUMN
    weighting_eV: Array  # (n,) frames have the weight e^{+this/kT}
    acted_eV: Array | None  # (n,) the bias at that moment; None if only rbias is known
    unnamed_eV: Array | None = None  # (n,) other biases in the file, which stay
    rct_eV: Array | None = None  # (n,) c(t) of metadynamics or OPES
    normalised: tuple[str, ...] = ()  # labels of the biases without their c(t); "" for all
    is_opes: bool = False
    columns: tuple[Column, ...] = ()  # the other columns of the file
    mixture: str = ""  # an error unless the run confirms the bias: the file may hold several runs
    before_eV: Array | None = None  # (n,) the bias that acted one step earlier, if the file has it
    labels: tuple[str, ...] = (ALL,)  # of the actions of PLUMED that it is the energy of


def _is_late(bias: Bias) -> bool:
    """Return whether the engine reports the energy of a bias one step late.

    LAMMPS's `fix plumed` does, as it asks for the energy before PLUMED has computed it.
    """
    return bias.source == Source.FIX_PLUMED


def paired(run: Run, stated: StatedBias) -> tuple[Run, StatedBias]:
    """Correct the lag of LAMMPS's `fix plumed`, so that each frame has the weight of its own step.

    The energy of step n is in the row of step n + 1, unless another `run` begins there. A `stated`
    bias from any other source is returned unchanged.

    Returns:
        The frames that have such a following row, and the bias for these frames.

    Raises:
        QuorumError: most frames lack that row.
    """
    for bias in filter(_is_late, run.biases):
        report = _report(run, bias) or _infer_bias_from_energy(run, bias)
        if bias.column == stated.name or (
            report and run.table.has(stated.name) and report.equals(stated.weighting_eV)
        ):
            break
    else:
        return run, stated
    frames = np.flatnonzero((np.diff(run.steps) == 1) & ~np.isin(run.steps[1:], run.starts))
    if len(frames) < len(run.steps) // 2:
        raise QuorumError(
            f"--bias {stated.name}: {bias.name} reports the bias of the step before, and "
            f"{run.table.path} lacks the steps between its rows; give --bias COLVAR:LABEL.bias, or "
            "run with `thermo 1` or with fix quorum/bias"
        )
    late_eV = stated.weighting_eV
    note = f"{bias.name} reports the bias of the step before: each frame has that of the next row"
    stated = replace(stated, weighting_eV=late_eV[frames + 1], acted_eV=late_eV[frames])
    return run.part(frames).with_note(note), stated


def take_off_bias(run: Run, stated: StatedBias) -> tuple[Run, StatedBias]:
    """Subtract a bias from the energies that contain it, and drop it from `Run.biases`.

    The bias stays in `Run.biases` if `stated` may be only a part of it. No weights are set here.

    Args:
        stated: The bias energy of each frame, from a COLVAR file or from a column of the run.

    Returns:
        The run, and the bias, completed with c(t) if the run's own energy reveals it.

    Raises:
        QuorumError: the run contradicts the bias, or it is unclear what the energies contain.
    """
    if several := find_summed(run, stated.name):
        if len({bias.in_energies for bias in several}) > 1:
            raise QuorumError(
                f"--bias {stated.name}: {run.roles.driving} holds only some of these, expected "
                "all or none; give each `fix_modify ID energy yes`"
            )
        first = several[0]  # the sum is subtracted once
        for bias in several:
            run = _subtract_bias(run, bias, stated.acted_eV if bias is first else None, True)
        return run, stated
    for bias in run.biases:
        if bias.column == stated.name:
            return _subtract_bias(run, bias, stated.acted_eV, is_whole=True), stated
    reports = {bias: report for bias in run.biases if (report := _report(run, bias))}
    for bias, report in reports.items():
        if match := report.match(stated):
            acted_eV, is_whole = match
            return _subtract_bias(run, bias, acted_eV, is_whole), _with_rct(stated, acted_eV, run)
    for report in reports.values():
        report.check_unit(stated)
    if stated.mixture:
        raise QuorumError(stated.mixture)
    sources = [bias for bias in run.biases if bias.column]
    if run.table.has(stated.name):  # it may be a part of a bias
        sources = [bias for bias in sources if bias.column == stated.name.split("[")[0]] or sources
    else:
        sources = [bias for bias in sources if bias.may_be_plumed] or sources
        if contradicted := [bias for bias in sources if bias in reports]:
            bias = contradicted[0]
            raise QuorumError(
                f"{reports[bias].contradiction(stated)}; give the file of this run and walker, "
                f"with all its biases, or --bias {bias.column}"
            )
    return _remove_unconfirmed(run, stated, sources)


def find_summed(run: Run, name: str) -> list[Bias]:
    """Return the biases whose columns a name such as "f_x,f_y" lists; none for any other name."""
    columns = name.split(",")
    biases = [bias for bias in run.biases if bias.column in columns and not _is_late(bias)]
    return biases if len(biases) == len(columns) > 1 else []


def _remove_unconfirmed(
    run: Run, stated: StatedBias, sources: list[Bias]
) -> tuple[Run, StatedBias]:
    """Remove a bias whose energy equals no bias column of the run; return as `take_off_bias`.

    If the run's potential energy contradicts the stated bias, the run gets a doubt. If that energy
    contains a late bias that no file has, whatever needs the energy is refused from then on.

    Args:
        sources: The biases of the run of which `stated` may be the whole or a part. Nothing is
            subtracted unless there is exactly one.

    Raises:
        QuorumError: the potential energy contains a bias, but it is unclear which, or only its
            rbias is known.
    """
    if len(sources) != 1:
        held = [bias for bias in run.biases if bias.in_energies and bias.column]
        if held:
            raise QuorumError(
                f"--bias {stated.name}: {run.roles.driving} holds the energies of "
                f"{', '.join(bias.name for bias in held)}; give the column of one, {held[0].column}"
            )
        return run, stated
    (bias,) = sources
    acted_eV = stated.acted_eV
    is_whole = stated.unnamed_eV is None and not _has_further_parts(bias, stated)
    if run.table.has(bias.column):
        is_whole = False
    elif (rest := _infer_bias_from_energy(run, bias)) and (match := rest.match(stated)):
        acted_eV, is_whole = match
        stated = _with_rct(stated, acted_eV, run)
    else:
        if bias.in_energies and _is_late(bias) and acted_eV is not None:
            held_eV = _find_held_eV(run, stated, bias, rest)
            if held_eV is None:
                run = _withhold_energies(run, bias)
            else:
                acted_eV = held_eV
        if rest and rest.is_bias_alone(stated) and not run.table.has(stated.name):
            rest.check_unit(stated)
            doubt = Reason(
                Kind.OTHER_BIAS,
                f"{rest.contradiction(stated)}, as if of another run or walker",
                f"give the file of this one, or add {bias.column} to thermo_style",
            )
            run = replace(run, doubts=(*run.doubts, doubt))
    if acted_eV is None and bias.in_energies:
        label = stated.normalised[0]
        raise QuorumError(
            f"--bias {stated.name}: {run.roles.driving} holds {label}.bias, which is rbias + c(t); "
            f"print {label}.bias or {label}.rct too, or the column {bias.column} of the run"
        )
    return _subtract_bias(run, bias, acted_eV, is_whole), stated


def _has_further_parts(bias: Bias, stated: StatedBias) -> bool:
    """Return whether the inputs of a bias show actions or force fields besides the stated ones."""
    if {facts.is_read for facts in bias.inputs} == {True, False}:
        return True
    return not all(is_among(action, stated.labels) for _, action in bias.list_actions())


def _find_held_eV(
    run: Run, stated: StatedBias, bias: Bias, rest: _ReportedBias | None
) -> Array | None:
    """Return the bias (n,) of the step before, which `fix plumed` added to the potential energy.

    It is taken from the COLVAR file, or else from `rest`. The result is None if neither has it.

    Args:
        rest: The bias energy that `_infer_bias_from_energy` has found, if any.
    """
    if stated.before_eV is not None and not np.isin(run.steps[1:], run.starts).any():
        return stated.before_eV
    is_whole = stated.unnamed_eV is None and not _has_further_parts(bias, stated)
    return rest.energy_eV if rest and rest.is_bias_alone(stated) and is_whole else None


def _withhold_energies(run: Run, bias: Bias) -> Run:
    """Return the run marked so that whatever needs its potential energy is refused, with a note.

    That energy contains `bias` of the step before, which cannot be subtracted. The differences
    between members stay right, and they are all that other averages need.
    """
    problem = (
        f"{run.roles.driving} holds the energy of {bias.name} of the step before, which no file "
        f"has; add {bias.column} to thermo_style, or PRINT with STRIDE=1 in one run"
    )
    return replace(run, energy_problem=problem).with_note(f"left out: energies, as {problem}")


def _subtract_bias(run: Run, bias: Bias, acted_eV: Array | None, is_whole: bool) -> Run:
    """Record a bias as removed, and subtract it from the run's energies if they contain it.

    Args:
        acted_eV: The bias energy (n,) in each frame; with None, nothing is subtracted.
        is_whole: True if that is the whole of `bias`, which is then dropped from `Run.biases`.
    """
    run = replace(run, removed_biases=(*run.removed_biases, bias))
    if is_whole:
        run = replace(run, biases=tuple(other for other in run.biases if other is not bias))
    if not bias.in_energies or acted_eV is None:
        return run
    reference = run.reference
    return replace(
        run,
        energies_eV=run.energies_eV - acted_eV[:, None],
        reference=reference - acted_eV if isinstance(reference, np.ndarray) else reference,
    )


def find_copies(freed: Run, stated: StatedBias) -> tuple[str, ...]:
    """Return the names of the columns that hold the energy of a removed bias, in any unit.

    Args:
        freed: The run after `take_off_bias`.
        stated: The bias that was removed.
    """
    reports = [_report(freed, bias) for bias in freed.removed_biases]
    known = [stated.weighting_eV, stated.acted_eV, *(x.energy_eV for x in reports if x)]
    energies_eV = [energy_eV for energy_eV in known if energy_eV is not None]
    names = []
    for column in freed.table.columns:
        if column.values.ndim != 1 or column.name == freed.roles.driving:
            continue
        if any(
            np.allclose(
                column.values * unit_eV, energy_eV, rtol=0, atol=_COPY_TOLERANCE * energy_eV.std()
            )
            for unit_eV in {*ENERGY_EV.values()}
            for energy_eV in energies_eV
        ):
            names.append(column.name)
    return tuple(names)


def _with_rct(stated: StatedBias, acted_eV: Array, run: Run) -> StatedBias:
    """Return the stated bias with its offset c(t), if only the run's own energy reveals that.

    c(t) is `acted_eV` (n,), the bias according to the run, minus the bias of the weights. `stated`
    is returned unchanged if it has c(t) already, or if it is no rbias and the difference does not
    grow.
    """
    rct_eV = acted_eV - stated.weighting_eV
    # means of tenths hold little of the noise of an energy that is a step late
    tenths_eV = [part.mean() for part in np.array_split(rct_eV, min(10, len(rct_eV)))]
    grows = tenths_eV[-1] - tenths_eV[0] > 0.2 * run.kT_eV + 2 * rms(np.diff(rct_eV))
    if stated.rct_eV is not None or not (stated.normalised or grows):
        return stated
    return replace(stated, rct_eV=rct_eV, normalised=stated.normalised or ("",))


class _ReportedBias(NamedTuple):
    """The energy of a bias according to the run itself."""

    name: str  # for messages
    energy_eV: Array  # (n,)
    rounding_eV: float
    kT_eV: float
    # `fix plumed` reports the bias of the step before, and i-PI that with the newest hill
    is_shifted: bool
    may_hold_more: bool = False  # it may contain other energies too

    def match(self, stated: StatedBias) -> tuple[Array, bool] | None:
        """Find the part of this energy that equals the stated bias, up to a function of time.

        Returns:
            That part (n,) in eV, and True if it is the whole energy, or False if the other biases
            in the file had to be subtracted. The result is None if no part matches.
        """
        tests = [(self._misfit, stated.acted_eV), (self._misfit_of_changes, stated.weighting_eV)]
        for misfit, values_eV in tests:
            if values_eV is None:
                continue
            fits = [(misfit(part, values_eV), part, whole) for part, whole in self._parts(stated)]
            least, part_eV, is_whole = min(fits, key=lambda fit: fit[0])
            if least <= 1:
                return part_eV, is_whole
        return None

    def equals(self, energy_eV: Array) -> bool:
        """Return whether `energy_eV` (n,) equals this energy, to the digits that are printed."""
        allowed_eV = self.rounding_eV + _rounding_eV(energy_eV, self.kT_eV)
        return rms(energy_eV - self.energy_eV) <= allowed_eV + 1e-4 * rms(energy_eV)

    def check_unit(self, stated: StatedBias) -> None:
        """Raise `QuorumError` if the stated bias is a multiple of this energy."""
        acted_eV, energy_eV = stated.acted_eV, self.energy_eV
        if acted_eV is None or not acted_eV.any() or not energy_eV.any():
            return
        if stated.unnamed_eV is not None:
            acted_eV = acted_eV + stated.unnamed_eV
        ratio = float(energy_eV @ acted_eV / (energy_eV @ energy_eV))
        if ratio > 0 and self._misfit(energy_eV, acted_eV / ratio) <= 1:
            raise QuorumError(
                f"--bias {stated.name}: is {ratio:.4g} times {self.name}; correct --bias-unit"
            )

    def contradiction(self, stated: StatedBias) -> str:
        """Begin a message that gives the rms difference from the stated bias."""
        difference_eV = self.energy_eV - (
            stated.weighting_eV if stated.acted_eV is None else stated.acted_eV
        )
        return (
            f"--bias {stated.name}: differs from {self.name} by {rms(difference_eV):.3g} eV (rms)"
        )

    def is_bias_alone(self, stated: StatedBias) -> bool:
        """Return whether this energy can be taken for that of the bias, without other terms.

        It cannot if it may contain other energies, and changes from frame to frame more than twice
        as much as the stated bias.
        """
        changes_eV = rms(np.diff(self.energy_eV)), rms(np.diff(stated.weighting_eV))
        return not self.may_hold_more or changes_eV[0] <= 2 * changes_eV[1]

    def _parts(self, stated: StatedBias) -> Iterator[tuple[Array, bool]]:
        """Yield the energies (n,) that may equal the stated bias, each with True if it is whole.

        The first is this energy. If the file has other biases too, the second is this energy minus
        those.
        """
        yield self.energy_eV, True
        if stated.unnamed_eV is not None:
            yield self.energy_eV - stated.unnamed_eV, False

    def _misfit(self, own_eV: Array, stated_eV: Array) -> float:
        """Return the rms difference of two energy series over its tolerance; up to 1 is a match."""
        rounding_eV = self.rounding_eV + _rounding_eV(stated_eV, self.kT_eV)
        if self.is_shifted:  # it is 0 at the first step
            own_eV, stated_eV = own_eV[1:], stated_eV[1:]
        part = _NEXT_STEP if self.is_shifted else _SAME_STEP
        allowed_eV = part * min(_fluctuation_eV(own_eV), _fluctuation_eV(stated_eV))
        allowed_eV += _SAME_KT * self.kT_eV + rounding_eV + 1e-4 * rms(own_eV)
        return rms(own_eV - stated_eV) / allowed_eV

    def _misfit_of_changes(self, own_eV: Array, stated_eV: Array) -> float:
        """Compare two energy series as `_misfit` does, but by their changes from frame to frame.

        In these changes, an offset c(t) between the series is small and has one sign. The result is
        infinite if the series are too short, or if one is constant.
        """
        own_changes_eV, changes_eV = np.diff(own_eV[1:]), np.diff(stated_eV[1:])
        if len(changes_eV) < 10 or not (own_changes_eV.any() and changes_eV.any()):
            return np.inf
        size_eV = min(rms(own_changes_eV), rms(changes_eV))
        rest_eV = own_changes_eV - changes_eV
        misfit = rms(rest_eV) / (_NEXT_STEP * size_eV)
        if self.is_shifted:
            return misfit
        allowed_eV = 3 * _SAME_STEP * size_eV + self.rounding_eV
        allowed_eV += _rounding_eV(stated_eV, self.kT_eV)
        backwards_eV = min(rms(np.minimum(rest_eV, 0)), rms(np.maximum(rest_eV, 0)))
        return max(misfit, backwards_eV / allowed_eV)


def _report(run: Run, bias: Bias) -> _ReportedBias | None:
    """Read the energy of a bias from its column in the run; None if the run lacks it."""
    column = run.table.get(bias.column)
    unit_eV = column and energy_unit_eV(column.unit)
    if not column or not unit_eV:
        return None
    energy_eV = column.values * unit_eV
    name = f"the column {bias.column} of {run.table.path}"
    rounding_eV = _rounding_eV(energy_eV, run.kT_eV)
    return _ReportedBias(name, energy_eV, rounding_eV, run.kT_eV, _is_shifted(bias))


def _infer_bias_from_energy(run: Run, bias: Bias) -> _ReportedBias | None:
    """Infer the energy of a bias as LAMMPS's PotEng − E_pair − E_mol; None if that is ambiguous."""
    names = [name for name in ("PotEng", "E_pair", "E_mol") if run.table.has(name)]
    held = [other for other in run.biases if other.in_energies and other.column]
    if names[:2] != ["PotEng", "E_pair"] or held != [bias]:
        return None
    total_eV, *parts_eV = map(run.table.energy_eV, names)
    rounding_eV = 2 * _rounding_eV(total_eV, run.kT_eV)
    name = f"{' − '.join(names)} of {run.table.path}"
    rest_eV = total_eV - sum(parts_eV)
    return _ReportedBias(
        name, rest_eV, rounding_eV, run.kT_eV, _is_shifted(bias), "E_mol" not in names
    )


def _is_shifted(bias: Bias) -> bool:
    """Return whether the engine reports a bias of another moment than PLUMED's COLVAR file does.

    `fix plumed` reports the bias of the step before, and i-PI the bias with the newest hill.
    """
    return bias.source in (Source.FIX_PLUMED, Source.IPI)


def _fluctuation_eV(energy_eV: Array) -> float:
    """Estimate the standard deviation of an energy without its slow growth."""
    lag = max(1, len(energy_eV) // 20)
    return rms(energy_eV[lag:] - energy_eV[:-lag]) / 2**0.5 if len(energy_eV) > 1 else 0.0


def _rounding_eV(energy_eV: Array, kT_eV: float) -> float:
    """Estimate the last printed digit of an energy from the smallest gap between its values."""
    gaps_eV = np.diff(np.unique(energy_eV))
    return min(float(gaps_eV.min()), 0.5 * kT_eV) if len(gaps_eV) > 2 else 0.0


# --------------------------------------------------------------------------------------------------
# The unit of a bias, from the files of its run or else from the option --bias-unit.

_UNIT_TOLERANCE = 1e-4  # relative difference of two statements of one unit


def find_inputs(run: Run, labels: Collection[str]) -> list[PlumedFacts]:
    """Return the PLUMED inputs of a run that may have written the columns of some labels.

    The list is empty if that may also have been an input which cannot be read, or another program.
    """
    every = [facts for bias in run.biases for facts in bias.inputs]
    named = {label for label in labels if label != ALL and not label.startswith("@")}
    if not named:
        return every if all(facts.is_read for facts in every) else []
    found = [facts for facts in every if not named.isdisjoint(facts.labels)]
    return found if named <= {label for facts in found for label in facts.labels} else []


def choose_energy_eV(inputs: Sequence[PlumedFacts], given: str, bias: str) -> float:
    """Return the energy unit of a bias in eV, from --bias-unit or from its PLUMED inputs.

    Args:
        given: The energy unit in --bias-unit, such as "kj/mol", or "".
        bias: The value of --bias, for messages.

    Raises:
        QuorumError: the two units differ, or neither is known.
    """
    units = {facts.energy_eV for facts in inputs}
    own_eV = units.pop() if len(units) == 1 else None
    given_eV = energy_unit_eV(given)
    if given_eV and own_eV and not isclose(given_eV, own_eV, rel_tol=_UNIT_TOLERANCE):
        raise QuorumError(
            f"--bias-unit: got {given}, but the UNITS of {inputs[0].file} make it "
            f"{inputs[0].energy_unit}; leave it out, or put back the input of this run"
        )
    if (unit_eV := given_eV if given else own_eV) is None:
        raise QuorumError(
            f"--bias {bias}: got {given or 'no unit'}, expected a unit of energy; give --bias-unit "
            "(PLUMED: kj/mol, unless its UNITS say otherwise; LAMMPS: as pe)"
        )
    return unit_eV


def choose_time_fs(inputs: Sequence[PlumedFacts], given_fs: float | None) -> float | None:
    """Return the time unit of PLUMED inputs in fs, or else `given_fs`, that of --bias-unit.

    Raises `QuorumError` if both are known and differ.
    """
    units = {facts.time_fs for facts in inputs}
    own_fs = units.pop() if len(units) == 1 else None
    if given_fs and own_fs and not isclose(given_fs, own_fs, rel_tol=_UNIT_TOLERANCE):
        raise QuorumError(
            f"--bias-unit: got a time of {given_fs:g} fs, but the UNITS of {inputs[0].file} make "
            f"it {inputs[0].time_unit}; leave it out, or put back the input of this run"
        )
    return own_fs or given_fs


def choose_column_eV(run: Run, column: Column, given: str) -> float:
    """Return the unit in eV of a run's column that holds a bias.

    `given` and the errors are as in `choose_energy_eV`.
    """
    if column.unit:
        own_eV = energy_unit_eV(column.unit)
        if given and energy_unit_eV(given) != own_eV:
            raise QuorumError(
                f"--bias-unit: got {given}, but {column.name} is in {column.unit}; leave it out"
            )
        if own_eV is None:
            raise QuorumError(
                f"--bias {column.name}: got {column.unit}, expected a unit of energy; give the "
                "column of the bias"
            )
        return own_eV
    for bias in run.biases:
        if bias.source == Source.FIX_QUORUM and column.name.startswith(f"{bias.column}["):
            return choose_energy_eV(bias.inputs, given, column.name)  # a value of its input
        # the record of an exchange whose logs were removed
        if bias.source != Source.IPI and column.name == bias.column:
            known = dict.fromkeys(system.energy for system in LAMMPS_UNITS.values())
            if energy_unit_eV(given) not in map(energy_unit_eV, known):
                raise QuorumError(
                    f"--bias {column.name}: got {given or 'no unit'}, expected the unit of energy "
                    "of its LAMMPS; give --bias-unit ev for metal, or kcal/mol for real"
                )
    return choose_energy_eV((), given, column.name)
