"""Find the potential that drove a LAMMPS run, by comparing PotEng with the member energies."""

from dataclasses import replace

import numpy as np

from ...arrays import Array
from ...averages.ensemble import reference_energies
from ...errors import QuorumError
from ..run import ALLOWED_KT, Run, rms
from .log import ThermoTable
from .members import fixes_in_energy, is_ours, last_digit_eV, shares
from .script import DRIVING


def with_driving_potential(
    run: Run, stated: str | int | None, log: ThermoTable, *, rerun: bool
) -> Run:
    """Set the driving potential, and add the energy of other styles and fixes to every member.

    PotEng is the sum over all styles and some fixes. The members' style adds their mean or, with a
    weighted baseline, another energy. The others add the same to every member. `stated` is the
    `reference` of `load_run`. `rerun` says that the member energies are from other logs.
    """
    table, script, members = run.table, log.script, log.script.members
    columns = script.member_columns
    # own_eV is the energy of the members' styles alone
    potential_eV, own_eV = (
        table.energy_eV(x) if table.has(x) else None for x in (DRIVING, members)
    )
    column = table.column(stated).name if isinstance(stated, str) and stated != "mean" else None
    chosen = "mean" if stated is None or column else stated
    run = replace(run, reference=chosen, reference_name=str(chosen))
    driving = reference_energies(run.energies_eV, chosen)
    digits = [last_digit_eV(log, name) for name in {DRIVING, *columns[:1]} & {*log.names}]

    def same(energy_eV: Array, known_eV: Array) -> bool:
        allowed = ALLOWED_KT * run.kT_eV + 2 * sum(digits) + 1e-9 * np.abs(known_eV).max()
        return rms(known_eV - energy_eV) <= allowed

    if not column and potential_eV is not None and same(driving, potential_eV):
        return replace(run, checked=True)
    # members other than those of `pair_style quorum` and `fix external` are whole potentials
    whole = bool(columns) and not is_ours(log, members)
    weights = shares(log, columns) if whole else None
    if weights is not None:
        own_eV = run.energies_eV @ weights
    scaled = "".join(script.pair_style[:1]).startswith("hybrid/scaled")
    if whole and weights is None and potential_eV is not None:
        if column == DRIVING or (scaled and stated is None):
            return _driven_by_another(run, potential_eV, log)
        if stated is None:
            raise QuorumError(
                f"{log.path}: PotEng is not a mean of {', '.join(columns)}; name all members, or "
                "give --driven-by PotEng if each of these is the whole energy of another potential"
            )
    elif scaled and weights is None and not (rerun or script.is_external(members)):
        raise QuorumError(
            f"{log.path}: pair_style hybrid/scaled multiplies PotEng by a factor, but not the "
            "energies of the members; run with `fix adapt 0 pair quorum scale * * v_lambda`"
        )
    if column and (column not in (DRIVING, members) or not (columns or rerun)):
        return replace(run, reference=table.energy_eV(column), reference_name=column)
    if potential_eV is None and not column and stated is not None:
        return run
    potential_eV = own_eV if potential_eV is None else potential_eV
    if potential_eV is None:
        raise QuorumError(
            f"{log.path}: has no PotEng, so it is not known what drove the run; add pe to "
            "thermo_style, or give --driven-by mean if the model has no baseline"
        )
    styles = script.others if whole else script.other_styles()
    others = ", ".join([*styles, *(fix.name for fix in fixes_in_energy(log))])
    compared = stated is None or rerun or column is not None or weights is not None
    other_eV = np.zeros(1)
    if compared:
        other_eV = _energy_of_fixes(log, rerun) if own_eV is None else potential_eV - own_eV
    elif others:  # they account for all that the driving energy does not explain
        other_eV = potential_eV - driving
    if not same(other_eV, np.zeros(1)):
        run = run.with_note(
            f"PotEng holds {other_eV.mean():.6g} eV besides the energy of the members' style "
            f"({others or 'another contribution'}); it cancels in the weights"
        )
    run = replace(run, energies_eV=run.energies_eV + other_eV[:, None])
    if column:
        return replace(run, reference=potential_eV, reference_name=column)
    driving = reference_energies(run.energies_eV, chosen)
    if same(driving, potential_eV):
        return replace(run, checked=compared)
    rms_eV = rms(potential_eV - driving)
    if stated is not None:
        raise QuorumError(
            f"{log.path}: the energy of --driven-by {stated} differs from PotEng by {rms_eV:.3g} "
            "eV (rms), and nothing else adds to it; leave it out, or name the column that drove"
        )
    # frames of another run have uncorrelated energies
    varies = np.ptp(driving) > 0 and np.ptp(potential_eV) > 0
    correlation = float(np.corrcoef(driving, potential_eV)[0, 1]) if varies else 0.0
    if rerun and len(driving) > 10 and correlation < 0.5:
        raise QuorumError(
            f"{log.path}: PotEng and the mean of the rerun have a correlation of "
            f"{correlation:.2f}, expected over 0.5; rerun its own dump"
        )
    name = DRIVING if own_eV is None or weights is not None else members
    run = replace(run, reference=potential_eV, reference_name=name, checked=True)
    if weights is not None:
        terms = (f"{weight:.3g} {x}" for weight, x in zip(weights, columns, strict=True) if weight)
        return run.with_note(f"{DRIVING} drove the run: {' + '.join(terms)}")
    return run.with_note(
        f"the mean of the members differs from what drove the run by {rms_eV:.3g} eV (rms): a "
        f"weighted baseline or another potential did, or members are missing; reference: {name}"
    )


def _driven_by_another(run: Run, potential_eV: Array, log: ThermoTable) -> Run:
    """Take PotEng as the driving energy where it is not a mean of the members."""
    columns = ", ".join(log.script.member_columns)
    others = [*log.script.others, *(fix.name for fix in fixes_in_energy(log))]
    if others:
        raise QuorumError(
            f"{log.path}: PotEng is not a mean of {columns}, and holds {', '.join(others)} too; "
            "print the energy of every part of pair_style, and name all by --member-column"
        )
    run = replace(run, reference=potential_eV, reference_name=DRIVING)
    return run.with_note(f"{DRIVING} drove the run; it is not a mean of the members {columns}")


def _energy_of_fixes(log: ThermoTable, rerun: bool) -> Array:
    """(n,) energy in eV of the fixes in PotEng; raises `QuorumError` if other styles add to it."""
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
