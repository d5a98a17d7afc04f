"""The fixes of a LAMMPS run: its thermostats and biases, and what is unsupported."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import Path

import numpy as np

from ...base.arrays import Integers
from ...base.text import read_text
from ...errors import QuorumError
from ...units import LAMMPS_UNITS
from ..bias import STYLES, Bias, Source
from ..plumed import PlumedFacts, read_facts
from ..run import Run
from ..sampling import EDGES, Sampling
from ..support import DIRECT_FORCES, UNKNOWN, Support, Unsupported
from .fix_styles import Role
from .held_atoms import find_held_axes, has_held_atoms, is_integrated, measure_heating_by_rotation
from .releases import is_older
from .script import HARD_WALL, ON, Fix, Script, moving_edges, number_of

# --------------------------------------------------------------------------------------------------
# The biases and walls that acted in a LAMMPS run.

# a word of a formula, other than a variable, a constant or a function of numbers
_MAY_VARY = re.compile(r"\b(?!v_|(?:PI|sqrt|exp|ln|log|abs|sin|cos|tan)\b)[A-Za-z]")
_INPUT_KEYWORDS = {"plumed": "plumedfile", "quorum/bias": "file"}
# blocks and keywords of Colvars whose bias changes with time, or acts through further particles
_CHANGING_COLVARS = re.compile(
    r"(?:^|[{}])\s*(abf|abmd|alb|metadynamics|opes_metad|targetCenters|targetForceConstant|"
    r"decoupling|extendedLagrangian|scriptedColvarForces)\b(?![ \t]+(?:off|no|false)\b)",
    re.IGNORECASE | re.MULTILINE,
)


@dataclass(frozen=True)
class _PlumedFix(Fix):
    """A fix with a PLUMED input. Its arguments identify the bias, and name no output."""

    facts: PlumedFacts | None = field(default=None, compare=False)


def read_plumed_fixes(script: Script, log: str) -> Script:
    """Read the PLUMED inputs of the fixes, so that fixes with the same bias compare equal.

    Args:
        log: path of the LAMMPS log. The inputs are sought in its folder, and its name distinguishes
            replicas that share an input but have different biases.

    Returns:
        The settings, in which a digest of the input replaces the arguments of each such fix.
    """
    fixes = dict(script.fixes)
    for identity, fix in script.fixes.items():
        options = dict(zip(fix.args[::2], fix.args[1::2], strict=False))
        if name := options.get(_INPUT_KEYWORDS.get(fix.style, "")):
            facts = read_facts(name, Path(log).parent)
            args = ("with the input", facts.digest or name)
            if facts.differs_by_replica:
                facts = replace(facts, digest=f"{facts.digest} of {log}")
            fixes[identity] = _PlumedFix(**vars(replace(fix, args=args)), facts=facts)
    return script if fixes == script.fixes else replace(script, fixes=fixes)


def find_changing_colvars(script: Script, folder: Path) -> Iterator[Unsupported]:
    """Report each `fix colvars` whose input in `folder` is unreadable or is no static bias.

    Each finding makes all averages doubtful until the user vouches for it with --harmless.
    """
    for fix in (x for x in script.fixes.values() if x.style == "colvars"):
        name = "".join(fix.args[:1])
        try:
            text = read_text(folder / name, "an input of Colvars")
        except QuorumError:
            fact = f"{fix.name} may change with time, as its input {name} cannot be read"
            yield Unsupported(fix.style, fact, "put that file beside the log")
            continue
        if match := _CHANGING_COLVARS.search(text):
            yield Unsupported(fix.style, f"`{match[1]}` in {name} makes no static bias")


def find_biases(script: Script, in_energies: Sequence[Fix]) -> tuple[Bias, ...]:
    """Return the biases and walls that acted in a run.

    Args:
        in_energies: the fixes whose energy is already included in the energies of the run.
    """
    biases = []
    for name, fix in script.fixes.items():
        if fix.style == HARD_WALL:
            biases.append(_describe_hard_wall(fix, script))
        elif fix.is_bias and f"f_{name}" != script.members:
            bias = describe_fix(fix, fix in in_energies)
            if bias.source == Source.FIX_PLUMED and fix.timestep and script.units in LAMMPS_UNITS:
                bias = replace(bias, clock_fs=fix.timestep * script.factors.time_fs)
            biases.append(bias)
    return tuple(biases)


def describe_fix(fix: Fix, in_energies: bool) -> Bias:
    """Return the bias of a fix; `in_energies` says whether the run's energies include it."""
    column = f"f_{fix.identity}" if fix.adds_energy else ""
    source = STYLES.get(fix.style, Source.FIX)
    if not (isinstance(fix, _PlumedFix) and fix.facts):
        return Bias(fix.name, column, in_energies, " ".join(fix.args), source)
    definition = f"with the input {fix.facts.digest or fix.facts.file}"
    return Bias(fix.name, column, in_energies, definition, source, (fix.facts,))


def add_bias_units(run: Run, script: Script) -> Run:
    """Give the bias columns of a replica-exchange state the energy unit of its LAMMPS script."""
    if script.units not in LAMMPS_UNITS:
        return run
    names = {bias.column for bias in run.biases}
    unit = script.factors.energy
    columns = [replace(x, unit=unit) if x.name in names else x for x in run.table.columns]
    return replace(run, table=replace(run.table, columns=columns))


def _describe_hard_wall(fix: Fix, script: Script) -> Bias:
    """Describe a hard wall as a bias. At rest its energy is 0, so the energies lack nothing.

    A wall whose position is a variable that may change counts as a bias that the energies lack.
    """
    formulas = {word: script.expand(word) for word in fix.args if word.startswith("v_")}
    is_at_rest = not any(map(_MAY_VARY.search, formulas.values()))
    name = fix.name if is_at_rest else f"{fix.name}, which may move,"
    definition = " ".join(formulas.get(word, word) for word in fix.args)
    return Bias(name, "", is_at_rest, definition, Source.FIX)


# --------------------------------------------------------------------------------------------------
# Find the fixes of a LAMMPS run that are unsupported: by style, by arguments, or beside others.
#
# docs/reference/reading-runs.md lists the cases.

_FORCE_FIELDS = ("addforce", "efield", "efield/tip4p")  # they begin with three components
_WITH_SELF_ENERGY = re.compile(r"reax|comb|streitz|ctip")  # pair styles for variable charges
_KEYWORD = re.compile(r"(?!v_)[a-z][a-z_/]*")
_FACE = re.compile(r"([xyz])(lo|hi)")


def find_unsupported(
    script: Script, steps: Sequence[int] | Integers, columns: Sequence[str]
) -> tuple[Unsupported, ...]:
    """Return the unsupported settings of a run, given its steps and the names of its columns.

    Each makes all averages doubtful until the user vouches for it with --harmless.
    """
    found = [*_check_pair_style(script), *_check_kspace(script)]
    for fix in script.fixes.values():
        found += [*_check_table(fix, script), *_check_release(fix, script)]
        if fix.has_role(Role.THERMOSTAT):
            found += _check_thermostat(fix, script)
        if fix.has_role(Role.BAROSTAT):
            found += _check_barostat(fix, script)
        if fix.adds_energy:
            found += _check_potential(fix, script, f"f_{fix.identity}" in columns)
        if find_held_axes(fix) or fix.style == "setforce":
            found += _check_holding(fix, script)
        if fix.style in ("momentum", "recenter"):
            found += _check_centring(fix, script)
        if fix.style == "hmc":
            found += _check_hmc(fix, script, steps)
        if fix.has_role(Role.CHARGES) and fix.row.support is Support.HARMLESS:
            found += _check_charges(fix, script)
    return tuple(found)


def _report(fix: Fix, predicate: str, remedy: str = "run without it") -> Unsupported:
    """Build the finding that a fix is unsupported, which casts doubt on the averages of the run.

    `predicate` completes a sentence that begins with the name of the fix, such as "sets forces
    other than 0". `remedy` is the advice to the user.
    """
    return Unsupported(fix.style, f"{fix.name} {predicate}", remedy)


def _list_fixes(script: Script, roles: Role) -> list[Fix]:
    """Return the active fixes that have any of the `roles`, which are combined with `|`."""
    return [fix for fix in script.fixes.values() if fix.has_role(roles)]


def _is_later(fix: Fix, other: Fix, script: Script) -> bool:
    """Return whether `fix` was defined after `other`, and so acts after it in each step."""
    order = [*script.fixes]
    return order.index(fix.identity) > order.index(other.identity)


def _check_pair_style(script: Script) -> Iterator[Unsupported]:
    """Yield a finding if pair_style metatomic uses forces that are not the energy's gradient.

    Such direct (`non_conservative`) forces may be sound as one part of a hybrid style, so a hybrid
    is not reported.
    """
    style, *args = script.pair_style or ("",)
    if style.startswith("metatomic") and dict(pairwise(args)).get(DIRECT_FORCES.name) in ON:
        yield DIRECT_FORCES


def _check_kspace(script: Script) -> Iterator[Unsupported]:
    """Yield a finding if the short and long range of a model with charges are scaled differently.

    The factor of quorum in pair_style hybrid/scaled is compared with the factor that `fix adapt`
    gives to kspace, which is 1 without such a fix.
    """
    has_kspace = any(style.startswith("kspace") for style in script.others)
    if not (script.has_charges and has_kspace and script.pair_style[:1] == ("hybrid/scaled",)):
        return
    factor = next((x for x, style in pairwise(script.pair_style) if style == "quorum"), "1")
    adapting = (fix for fix in script.fixes.values() if fix.style.startswith("adapt"))
    of_kspace = {x: y for fix in adapting for x, y in pairwise(fix.args)}.get("kspace", "1")
    factors = {number_of(x, script.variables) or x for x in (factor, of_kspace)}
    if len(factors) > 1:
        fact = f"hybrid/scaled gives quorum the factor {factor}, but kspace has {of_kspace}"
        yield Unsupported("kspace", fact, "give `fix adapt 1 kspace` the same variable")


def _check_release(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield a finding if the run's LAMMPS release has a known bug that affects this fix.

    An unknown release counts as affected. Some bugs occur only on several ranks or with a keyword.
    """
    fault = fix.row.fault
    if fault is None or not is_older(script.release, fault.first_good):
        return
    is_shared = script.n_ranks > 1 and (script.shares_bonds or fix.style != "restrain")
    is_on = not fault.keyword or dict(pairwise(fix.args)).get(fault.keyword) in ON
    if is_on and (is_shared or not fault.needs_ranks):
        predicate = f"{fault.meaning} in LAMMPS before {fault.first_good}"
        yield _report(fix, predicate, f"update LAMMPS, {fault.remedy}")


def _check_table(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield findings for the style and keywords of a fix that `FIX_STYLES` does not support.

    If the table lists all known keywords of the style, the first unknown keyword is reported too.
    """
    if fix.row.support is Support.UNSUPPORTED:
        yield _report(fix, fix.row.meaning)
    for keyword, value in pairwise(fix.args):
        meaning = fix.row.unsupported_keywords.get(keyword)
        if meaning and value != "no" and number_of(value, script.variables) != 0:
            yield Unsupported(keyword, f"`{keyword}` of {fix.name} {meaning}")
    known = fix.row.keywords
    # a word is a value only behind a keyword
    for before, word in pairwise(("", *fix.args)) if known else ():
        if known.isdisjoint((before, word)) and _KEYWORD.fullmatch(word):
            yield Unsupported(word, f"`{word}` of {fix.name} {UNKNOWN.meaning}")
            break


def _varies_by_atom(word: str, script: Script) -> bool:
    """Return whether the fix argument `word` is a per-atom variable that is not a plain number."""
    return word in script.atom_variables and number_of(word, script.variables) is None


def _check_thermostat(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield a finding for each reason why a thermostat may miss the canonical ensemble.

    The reasons are a temperature per atom, a flow kept up by compute temp/ramp, overheating because
    a stopped rotation is counted, and `fix gle` together with constraints.
    """
    if any(_varies_by_atom(word, script) for word in fix.args):
        yield _report(fix, "gives each atom a temperature of its own", "give it one temperature")
    if script.computes.get(script.thermometers.get(fix.identity, ""), ("",))[0] == "temp/ramp":
        yield _report(fix, "keeps up the flow of a compute temp/ramp", "take compute temp")
    if excess := measure_heating_by_rotation(fix, script):
        compute = script.thermometers.get(fix.identity, f"{fix.identity}_temp")
        predicate = f"counts the rotation that is stopped, and is {100 * excess:.0f} % too hot"
        yield _report(fix, predicate, f"add `compute_modify {compute} extra/dof 6`")
    for other in _list_fixes(script, Role.CONSTRAINT) if fix.style == "gle" else ():
        if other.style != "enforce2d":
            yield _report(fix, f"ignores the constraints of {other.name}", "take fix langevin")


def _check_barostat(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield a finding for each way in which a barostat's pressure is not the force on the cell.

    Examples are a barostat that scales only some atoms, and another fix that adds no virial.
    """
    group = dict(pairwise(fix.args)).get("dilate", "all")
    if not _has_all_atoms(fix.group if group == "partial" else group, script):
        fact = f"`dilate` of {fix.name} scales some atoms, but takes the pressure of all"
        yield Unsupported("dilate", fact)
    compute = script.barometers.get(fix.identity, "")
    style, *args = script.computes.get(compute, ("",))
    is_partial = len(args) > 1 or args == ["NULL"]
    if style == "pressure" and is_partial and fix.style != "press/langevin":
        remedy = "give that compute a temperature and no keywords"
        yield _report(
            fix, f"follows compute {compute}, which may lack part of the pressure", remedy
        )
    if fix.style == "press/langevin" and _list_fixes(script, Role.CONSTRAINT):
        yield _report(fix, "takes the kinetic pressure of unconstrained atoms", "take fix nph")
    for other in script.fixes.values():
        options = dict(pairwise(other.args))
        if other.style in ("spring/self", "spring/chunk"):
            yield _report(other, f"has anchors whose forces {fix.name} ignores", "keep the volume")
        elif other.adds_energy and not other.has_virial:
            remedy = f"write `fix_modify {other.identity} virial yes`"
            yield _report(other, f"gives {fix.name} no virial", remedy)
        elif other.style.startswith("mdi/") and other.in_energy:
            if options.get("virial") not in ON:
                yield _report(other, f"gives {fix.name} no virial", "add `virial yes`")


def _has_all_atoms(group: str, script: Script) -> bool:
    """Return whether the LAMMPS group with this name is known to contain all atoms."""
    sets = script.groups.sets
    return group in sets and script.groups.bound([sets["all"] & ~sets[group]])[1] < 0.5


def _check_potential(fix: Fix, script: Script, is_printed: bool) -> Iterator[Unsupported]:
    """Yield findings if a fix's forces do not match its energy, or if swaps ignore that energy.

    `fix` applies a potential. `is_printed` says whether its energy is a column of the thermo
    output.
    """
    options = dict(pairwise(fix.args))
    intervals = fix.args[1:] if fix.style == "external" else (options.get("every", "1"),)
    if options.get("add") != "no" and {*intervals} - {"1"}:
        yield _report(fix, "does not renew its forces at every step", "give it an interval of 1")
    if fix.style.startswith(("addforce", "efield")) and "region" in options:
        yield _report(fix, "has an energy that jumps at the border of its region")
    variables = [x for x in fix.args[:3] if x.startswith("v_") and fix.style in _FORCE_FIELDS]
    if variables and options.keys().isdisjoint(("energy", "potential")):
        if is_printed or fix.in_energy or any(_varies_by_atom(x, script) for x in variables):
            remedy = "give it numbers, or the keyword `energy`"
            yield _report(fix, "has no energy for forces that are variables", remedy)
    if fix.style.startswith(("efield", "gravity")) and not fix.in_energy:  # it depends on types
        for swap in _list_fixes(script, Role.SWAPS):
            remedy = f"add `fix_modify {fix.identity} energy yes`"
            yield _report(fix, f"is missing from the decisions of {swap.name}", remedy)
    facts = fix.facts if isinstance(fix, _PlumedFix) else None
    if facts and any(action.name == "ENERGY" for action in facts.actions) and facts.biases:
        if fix.style == "plumed" and fix.in_energy:
            remedy = f"add `fix_modify {fix.identity} energy no`"
            yield _report(fix, "biases an ENERGY that holds its own bias of the last step", remedy)
        for bath in (x for x in script.fixes.values() if x.style.startswith("langevin")):
            if _is_later(fix, bath, script):
                predicate = f"biases ENERGY by scaling all forces, also those of {bath.name}"
                yield _report(fix, predicate, "define the thermostat after it")


def _check_holding(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield a finding for each reason why atoms whose force `fix` removes do not stay at rest.

    The reasons are a set force other than 0, a set velocity, and the noise of a thermostat.
    """
    forces = [word for word in fix.args[:3] if word != "NULL"] if fix.style == "setforce" else []
    if any(number_of(word, script.variables) != 0 for word in forces):
        yield _report(fix, "sets forces other than 0")
    velocities = script.velocities.get(fix.group, ()) if fix.style == "setforce" else ()
    speeds = [number_of(x, {}) for k, x in enumerate(velocities) if k in find_held_axes(fix)]
    if any(speeds) and is_integrated(fix, "all", script):
        yield _report(fix, "lets its atoms move on at the speed of `velocity`", "set that to 0")
    for bath in _list_fixes(script, Role.FRICTION):
        # fix langevin adds forces, which a later fix removes; the others change velocities
        is_removed = bath.style.startswith("langevin") and _is_later(fix, bath, script)
        is_selective = bath.identity in script.thermometers
        if not (is_removed or is_selective) and is_integrated(fix, bath.group, script):
            remedy = f"give fix {bath.identity} the group of the other atoms"
            yield _report(fix, f"does not hold its atoms against the noise of {bath.name}", remedy)


def _check_centring(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield findings if `fix momentum` or `fix recenter` freezes motion that should be thermal.

    It does so if it stops only some atoms, or stops the centre of mass along an axis on which a
    wall or a spring acts.
    """
    if fix.style == "recenter":
        axes = {x for x, word in zip("xyz", fix.args, strict=False) if word != "NULL"}
    elif "angular" in fix.args or "linear" not in fix.args:
        axes = {*"xyz"}
    else:
        flags = fix.args[fix.args.index("linear") + 1 :]
        axes = {x for x, flag in zip("xyz", flags, strict=False) if flag != "0"}
    is_part = not _has_all_atoms(dict(pairwise(fix.args)).get("shift", fix.group), script)
    if is_part or (fix.style == "momentum" and has_held_atoms(script)):
        yield _report(fix, "stops some atoms against the others")
    for other in (x for x in script.fixes.values() if axes & _find_tied_axes(x)):
        yield _report(fix, f"stops the motion of the atoms in the field of {other.name}")


def _find_tied_axes(fix: Fix) -> set[str]:
    """Return the axes along which a fix resists a shift of all atoms."""
    faces = {match[1] for match in map(_FACE.fullmatch, fix.args) if match}
    if fix.style.startswith("wall/"):
        return faces or {*"xyz"}
    if fix.style == "spring" and fix.args[:1] == ("tether",):
        return {x for x, word in zip("xyz", fix.args[2:], strict=False) if word != "NULL"}
    if fix.style == "spring/self":
        return {*("".join(fix.args[1:2]) or "xyz")}
    return {*"xyz"} if fix.style in ("spring/chunk", "indent") else set()


def _check_hmc(fix: Fix, script: Script, steps: Sequence[int] | Integers) -> Iterator[Unsupported]:
    """Yield a finding for each reason why the rows of a run with `fix hmc` are not canonical.

    The reasons are a missing `resample yes`, rows printed within a trial, and a bias whose energy
    is not restored after a rejection. `steps` has the step of each thermo row.
    """
    if dict(pairwise(fix.args)).get("resample") not in ON:
        yield _report(fix, "draws new velocities only after a rejection", "add `resample yes`")
    every = number_of("".join(fix.args[:1]), {})
    # the last row of a run may lie anywhere
    if every and np.count_nonzero(np.asarray(steps) % every) > 1 + len(steps) // 100:
        remedy = f"print rows at multiples of {every:g} steps"
        yield _report(fix, "has rows from trials that it has not yet accepted", remedy)
    for other in (x for x in _list_fixes(script, Role.ENERGY) if x.is_bias):
        yield _report(fix, f"does not restore the energy of {other.name} after a rejection")


def _check_charges(fix: Fix, script: Script) -> Iterator[Unsupported]:
    """Yield findings if a charge equilibration fix skips steps, or its self-energy is missing.

    The pair style must supply that self-energy, as ReaxFF does.
    """
    if fix.args[:1] != ("1",):
        yield _report(fix, "lets the charges lag behind the atoms", "give it an interval of 1")
    is_named = {"reaxff", "reax/c", "coul/streitz", "coul/ctip"} & {*fix.args}
    styles = " ".join(script.pair_style)
    if styles and not (is_named or _WITH_SELF_ENERGY.search(styles)):
        yield _report(fix, "changes the charges, but the pair style lacks their self-energy")


# --------------------------------------------------------------------------------------------------
# Find the thermostats of a LAMMPS run that act on each atom, and their damping times.


def damps(fix: Fix) -> bool:
    """Return whether a fix is a thermostat with friction on each atom or each rigid body."""
    return fix.has_role(Role.FRICTION) or fix.has_langevin


def shares_kicks(fix: Fix) -> bool:
    """Return whether a Langevin fix has `zero yes`, which subtracts the mean random force."""
    return fix.style.startswith(("langevin", "baoab", "gld")) and any(
        key == "zero" and value in ("yes", "on", "true", "1") for key, value in pairwise(fix.args)
    )


def damping_time(fix: Fix, script: Script) -> float | None:
    """Return the shortest damping time of a fix that `damps`, in log units; None if unknown."""
    args = fix.args
    place = args.index("langevin") + 3 if fix.has_langevin else fix.row.damping
    time = None
    if place is not None and place < len(args):
        time = number_of(args[place], script.variables)
    # `scale TYPE RATIO` multiplies the time for one type of atoms
    words = [args[k + 2] for k, word in enumerate(args[:-2]) if word == "scale"]
    ratios = [number_of(word, script.variables) or 0.0 for word in words]
    return (time or 0.0) * min([1.0, *ratios]) or None


def damping_time_fs(script: Script) -> float | None:
    """Return the shortest damping time of all fixes; None if none damps or a time is unknown."""
    times = [damping_time(fix, script) or 0.0 for fix in script.fixes.values() if damps(fix)]
    return min(times, default=0.0) * script.factors.time_fs or None


# --------------------------------------------------------------------------------------------------
# Describe how a LAMMPS run sampled, from the fixes that its log echoes.


def describe_sampling(
    script: Script, steps: Sequence[int] | Integers = (), columns: Sequence[str] = ()
) -> Sampling:
    """Describe how a run sampled (cell, momenta, Monte Carlo moves), and what is unsupported.

    Args:
        steps: the step of each row, to check the output interval of `fix hmc`.
        columns: names of the thermo columns, to see whether the energy of a fix is printed.
    """
    fixes = script.fixes.values()
    free_edges = {edge for fix in fixes for edge in moving_edges(fix)}
    unsupported = find_unsupported(script, steps, columns)
    has_moves = any(fix.has_role(Role.MONTE_CARLO) for fix in fixes)
    may_integrate = any(
        fix.has_role(Role.INTEGRATOR) or fix.row.support is Support.UNSUPPORTED for fix in fixes
    )
    heating = (x for x in fixes if x.has_role(Role.SWAPS) and ("ke", "no") in pairwise(x.args))
    return Sampling(
        fixed_edges="".join(x for x in EDGES if x not in free_edges) if free_edges else "",
        has_momenta=may_integrate or not has_moves,
        states_temperature=script.ensemble.temperature_K is not None,
        states_thermostat=bool(script.fixes),
        moves_after_energies="" if script.follows_moves else _name_late_moves(script),
        heating_moves=next((fix.name for fix in heating), ""),
        unsupported=unsupported,
        learned_at=max(map(_count_learning_steps, fixes), default=0),
    )


def _count_learning_steps(fix: Fix) -> int:
    """Return the steps for which `fix quorum/swap … learn N` learns chains of swaps, or else 0."""
    word = dict(pairwise(fix.args)).get("learn", "") if fix.style == "quorum/swap" else ""
    return int(word) if word.isdecimal() else 0


def _name_late_moves(script: Script) -> str:
    """Return the name of a `fix sgcmc` with `atomic/energy yes`, or "" if there is none.

    Such a fix moves atoms without computing the energy of the whole system again, so the energies
    of a row may date from before its moves.
    """
    for fix in script.fixes.values():
        if fix.style == "sgcmc" and dict(pairwise(fix.args)).get("atomic/energy") in ON:
            return fix.name
    return ""
