"""Find the potential that drove a LAMMPS run, by comparing PotEng with the member energies."""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property

import numpy as np

from ...averages.ensemble import reference_energies
from ...base.arrays import Array
from ...errors import QuorumError
from ..driving_column import find_driving_column
from ..members import ONE_DRIVES
from ..run import ALLOWED_KT, Run, rms
from .log import ThermoTable
from .members import fixes_in_energy, is_ours, last_digit_eV, shares
from .thermo_names import DRIVING


def with_driving_potential(
    run: Run, stated: str | int | None, log: ThermoTable, *, rerun: bool
) -> Run:
    """Set the driving potential, and add the energy of other styles and fixes to every member.

    PotEng is the sum over all styles and some fixes. The members' style adds their mean or, with a
    weighted baseline, another energy. The others add the same to every member. `stated` is the
    `reference` of `load_run`. `rerun` says that the member energies are from other logs.

    The first case that fits decides. The *candidate* is the stated member, or else the mean.

    ==  ===================================================  ================================
    1   no column is stated, and PotEng is the candidate     the candidate
    2   the members are whole potentials, and PotEng is      PotEng if it is stated, or with
        not a mean of them                                   hybrid/scaled; refused if
                                                             nothing is stated
    3   hybrid/scaled multiplies PotEng but not the members  refused
    4   a column other than PotEng is stated                 that column
    5   the log has no PotEng, and a candidate is stated     the candidate, unchecked
    6   the log has no energy to compare with                refused
    ==  ===================================================  ================================

    Otherwise the energy of other styles and fixes is added to the members, and then:

    ==  ===================================================  ================================
    7   PotEng or the energy of the members' style is        PotEng
        stated
    8   PotEng is the candidate                              the candidate
    9   a candidate is stated                                refused
    10  a rerun is not correlated with PotEng                refused
    11  all else: a weighted mean, a baseline, or another    PotEng, with a note
        potential
    ==  ===================================================  ================================
    """
    if stated == "mean" and log.script.member_kind == ONE_DRIVES and not rerun:
        raise QuorumError(f"{log.path}: a member drove it, not the mean; leave out --driven-by")
    energies = _Energies(run, stated, log, rerun)
    run = replace(run, reference=energies.candidate, reference_name=str(energies.candidate))
    if not energies.column and energies.is_candidate(run, energies.potential_eV):
        return replace(run, checked=True)
    run = (
        _resolve_without_mean(run, energies)
        or _accept_stated(run, energies)
        or _compared(_with_other_energies(run, energies), energies)
    )
    if not rerun:
        _refuse_members_of_trials(run, energies)
    return run


def _refuse_members_of_trials(run: Run, energies: _Energies) -> None:
    """Raise `QuorumError` if a row may have the members of a rejected move or of a perturbation.

    A plugin that states the kind of its members keeps those of the row's configuration. In a
    hybrid, `compute fep` still leaves the perturbed scalar of `compute pair`.
    """
    script = energies.log.script
    if not script.member_columns or energies.potential_eV is None:
        return
    is_kept = bool(script.member_kind) and not script.is_external(script.members)
    is_part = bool(script.other_styles()) and not energies.whole
    differs = not energies.is_candidate(run, energies.potential_eV)
    causes = {}
    for fix in script.fixes.values():
        # in a hybrid, the difference passes for the energy of the other styles
        if fix.style == "hmc" and not is_kept and (differs or is_part):
            causes[fix.name] = "run with the present pair_style quorum (`quorum lammps build`)"
    for name, (style, *_) in script.computes.items():
        if (
            style in ("fep", "fep/ta")
            and differs
            and not energies.whole
            and (is_part or not is_kept)
        ):
            causes[f"compute {name} ({style})"] = "run without that compute"
    for cause, advice in causes.items():
        raise QuorumError(
            f"{energies.log.path}: {cause} leaves the energies of its trials in the rows, expected "
            f"members that belong to PotEng; use `quorum score` on the dump, or {advice}"
        )


class _Energies:
    """The energies that a log has besides those of the members, and what the user stated."""

    def __init__(self, run: Run, stated: str | int | None, log: ThermoTable, rerun: bool) -> None:
        """Collect the energies of `log` that are compared with the member energies of `run`.

        `stated` is the driving potential that the user named: "mean", a member's index, a column,
        or None. `rerun` says that the member energies are from other logs.
        """
        self._run = run
        self.stated = stated
        self.log = log
        self.rerun = rerun
        is_column = isinstance(stated, str) and stated != "mean"
        self.potential_eV = self._column_eV(DRIVING)
        self.column = find_driving_column(run.table, str(stated)).name if is_column else None
        self.candidate = "mean" if stated is None or is_column else stated
        columns = log.script.member_columns
        # members other than those of `pair_style quorum` and `fix external` are whole potentials
        self.whole = bool(columns) and not is_ours(log, log.script.members)
        printed = {DRIVING, *columns[:1]} & {*log.names}
        self._digits_eV = sum(last_digit_eV(log, name) for name in printed)

    def _column_eV(self, name: str) -> Array | None:
        """Return the energy column `name` in eV, shape (n_rows,), or None if the run lacks it."""
        return self._run.table.energy_eV(name) if self._run.table.has(name) else None

    @cached_property
    def weights(self) -> Array | None:
        """The weights (n_members,) with which whole potentials average to PotEng, or else None."""
        return shares(self.log, self.log.script.member_columns) if self.whole else None

    @cached_property
    def own_eV(self) -> Array | None:
        """The energy of the members' pair styles alone in each row; None if the log lacks it."""
        if self.weights is not None:
            return self._run.energies_eV @ self.weights
        script = self.log.script
        if not script.has_charges:
            return self._column_eV(script.members)
        # such a model has no baseline; the mean is needed only where it cannot be checked
        if script.other_styles() and not self.rerun:
            return self._run.energies_eV.mean(axis=1)
        return None

    @property
    def total_eV(self) -> Array:
        """PotEng in each row, or else `own_eV`; raises `QuorumError` if the log has neither."""
        total_eV = self.own_eV if self.potential_eV is None else self.potential_eV
        if total_eV is None:
            raise QuorumError(
                f"{self.log.path}: has no PotEng, so it is not known what drove the run; add pe to "
                "thermo_style, or give --driven-by mean if the model has no baseline"
            )
        return total_eV

    @property
    def trusts_candidate(self) -> bool:
        """Whether the member or mean that the user named as driving is accepted unchecked.

        It is, because other styles may explain any difference from PotEng, unless the members are
        from a rerun or have known weights in PotEng.
        """
        is_stated = self.stated is not None and self.column is None
        return is_stated and not self.rerun and self.weights is None

    def same(self, energy_eV: Array, known_eV: Array) -> bool:
        """Return whether two energies differ by no more than rounding and a small part of kT."""
        rounding_eV = 2 * self._digits_eV + 1e-9 * np.abs(known_eV).max()
        return bool(rms(known_eV - energy_eV) <= ALLOWED_KT * self._run.kT_eV + rounding_eV)

    def is_candidate(self, run: Run, known_eV: Array | None) -> bool:
        """Return whether `known_eV` equals the candidate: the stated member, or else the mean."""
        candidate_eV = reference_energies(run.energies_eV, self.candidate)
        return known_eV is not None and self.same(candidate_eV, known_eV)


def _resolve_without_mean(run: Run, energies: _Energies) -> Run | None:
    """Set the driving potential if PotEng is not a mean of the members (table cases 2 and 3).

    If the members are whole potentials, return the run with PotEng as its driving energy, provided
    that the user stated PotEng, or stated nothing and the style is hybrid/scaled. Raise
    `QuorumError` if nothing is stated under another style, or if hybrid/scaled multiplies PotEng
    but not the members. Return None otherwise. The table is in `with_driving_potential`.
    """
    log, script, stated = energies.log, energies.log.script, energies.stated
    if energies.weights is not None:
        return None
    scaled = "".join(script.pair_style[:1]).startswith("hybrid/scaled")
    if energies.whole and energies.potential_eV is not None:
        if energies.column == DRIVING or (scaled and stated is None):
            return _driven_by_another(run, energies.potential_eV, log)
        if stated is None:
            raise QuorumError(
                f"{log.path}: PotEng is not a mean of {', '.join(script.member_columns)}; name all "
                "members, or give --driven-by PotEng if each of these is the whole energy of "
                "another potential"
            )
    elif scaled and not (energies.rerun or script.is_external(script.members)):
        raise QuorumError(
            f"{log.path}: pair_style hybrid/scaled multiplies PotEng by a factor, but not the "
            "energies of the members; run with `fix adapt 0 pair quorum scale * * v_lambda`"
        )
    return None


def _accept_stated(run: Run, energies: _Energies) -> Run | None:
    """Return the run with the driving potential that the user named, if it cannot be checked.

    That holds for an energy column that is not compared with the members, and for a member or the
    mean in a log without PotEng (cases 4 and 5 of `with_driving_potential`). Otherwise return None.
    """
    column, script = energies.column, energies.log.script
    has_members = bool(script.member_columns) or energies.rerun
    if column and (column not in (DRIVING, script.members) or not has_members):
        return replace(run, reference=run.table.energy_eV(column), reference_name=column)
    if energies.potential_eV is None and not column and energies.stated is not None:
        return run
    return None


def _with_other_energies(run: Run, energies: _Energies) -> Run:
    """Return the run with the energy of other styles and of fixes added to every member.

    The run gets a note unless this energy is negligible.
    """
    log, total_eV, own_eV = energies.log, energies.total_eV, energies.own_eV
    styles = log.script.others if energies.whole else log.script.other_styles()
    others = ", ".join([*styles, *(fix.name for fix in fixes_in_energy(log))])
    other_eV = np.zeros(1)
    if not energies.trusts_candidate:
        other_eV = (
            _sum_fix_energies_eV(log, energies.rerun) if own_eV is None else total_eV - own_eV
        )
    elif others:  # they account for all that the candidate does not explain
        other_eV = total_eV - reference_energies(run.energies_eV, energies.candidate)
    if not energies.same(other_eV, np.zeros(1)):
        run = run.with_note(
            f"PotEng holds {other_eV.mean():.6g} eV besides the energy of the members' style "
            f"({others or 'another contribution'}); it cancels in the weights"
        )
    return replace(run, energies_eV=run.energies_eV + other_eV[:, None])


def _compared(run: Run, energies: _Energies) -> Run:
    """Return the run with its driving potential set, by comparing PotEng with the members.

    The member energies must already include the energy of all other styles. The mean, or the member
    that the user named, drives if it equals PotEng; otherwise PotEng itself does. Raise
    `QuorumError` if the user's choice differs from PotEng, or if a rerun is not correlated with it
    (cases 7 to 11 of `with_driving_potential`).
    """
    log, total_eV, weights = energies.log, energies.total_eV, energies.weights
    if energies.column:
        return replace(run, reference=total_eV, reference_name=energies.column)
    if energies.is_candidate(run, total_eV):
        return replace(run, checked=not energies.trusts_candidate)
    candidate_eV = reference_energies(run.energies_eV, energies.candidate)
    rms_eV = rms(total_eV - candidate_eV)
    if energies.stated is not None:
        raise QuorumError(
            f"{log.path}: the energy of --driven-by {energies.stated} differs from PotEng by "
            f"{rms_eV:.3g} eV (rms), and nothing else adds to it; leave it out, or name the column "
            "that drove"
        )
    if energies.rerun:
        _check_rerun(log, candidate_eV, total_eV)
    name = DRIVING if energies.own_eV is None or weights is not None else log.script.members
    run = replace(run, reference=total_eV, reference_name=name, checked=True)
    if weights is not None:
        parts = zip(weights, log.script.member_columns, strict=True)
        terms = (f"{weight:.3g} {column}" for weight, column in parts if weight)
        return run.with_note(f"{DRIVING} drove the run: {' + '.join(terms)}")
    if log.script.member_kind == ONE_DRIVES:
        return run.with_note("one member drove the run; averages are reweighted to the mean of all")
    return run.with_note(
        f"the mean of the members differs from what drove the run by {rms_eV:.3g} eV (rms): a "
        f"weighted baseline or another potential did, or members are missing; reference: {name}"
    )


def _check_rerun(log: ThermoTable, mean_eV: Array, potential_eV: Array) -> None:
    """Raise `QuorumError` for a rerun of another run's frames, whose energies are uncorrelated.

    `mean_eV` is the mean of the rerun's members and `potential_eV` is the PotEng of the run, for
    each frame. With more than ten frames, their correlation must reach 0.5.
    """
    varies = np.ptp(mean_eV) > 0 and np.ptp(potential_eV) > 0
    correlation = float(np.corrcoef(mean_eV, potential_eV)[0, 1]) if varies else 0.0
    if len(mean_eV) > 10 and correlation < 0.5:
        raise QuorumError(
            f"{log.path}: PotEng and the mean of the rerun have a correlation of "
            f"{correlation:.2f}, expected over 0.5; rerun its own dump"
        )


def _driven_by_another(run: Run, potential_eV: Array, log: ThermoTable) -> Run:
    """Return the run with PotEng as its driving energy, and a note that it is no member mean.

    Raise `QuorumError` if other styles or fixes add to PotEng, as the members lack their energy.
    """
    columns = ", ".join(log.script.member_columns)
    others = [*log.script.others, *(fix.name for fix in fixes_in_energy(log))]
    if others:
        raise QuorumError(
            f"{log.path}: PotEng is not a mean of {columns}, and holds {', '.join(others)} too; "
            "print the energy of every part of pair_style, and name all by --member-column"
        )
    run = replace(run, reference=potential_eV, reference_name=DRIVING)
    return run.with_note(f"{DRIVING} drove the run; it is not a mean of the members {columns}")


def _sum_fix_energies_eV(log: ThermoTable, rerun: bool) -> Array:
    """Sum the energies in eV of the fixes that are part of PotEng, shape (n_rows,).

    Raises `QuorumError` if other styles add to PotEng, or if the energy of a fix is not printed.
    With `rerun`, the member energies are from other logs, and other styles are not checked.
    """
    fixes = fixes_in_energy(log)
    absent = [fix for fix in fixes if f"f_{fix.identity}" not in log.names]
    styles = () if rerun else log.script.other_styles()
    if styles or absent:
        add = log.script.members if styles else " ".join(f"f_{fix.identity}" for fix in absent)
        raise QuorumError(
            f"{log.path}: PotEng is not the mean of the members ("
            f"{', '.join([*styles, *(fix.name for fix in absent)])}); add {add} to thermo_style, "
            "or give --driven-by mean if the model has no baseline"
        )
    columns = [log.column(f"f_{fix.identity}") for fix in fixes]
    return log.script.factors.energy_eV * sum(columns, np.zeros(len(log.steps)))
