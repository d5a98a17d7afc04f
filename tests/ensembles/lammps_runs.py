"""Run the cluster in LAMMPS."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

import numpy as np

from quorum_md.lammps import plugin

from . import biases, cluster, plan
from .exact import State
from .table import Combination

ELEMENTS = "Ne Ar C He"  # of the two kinds of guests, of the hub, and of atoms without forces
TIMESTEP_FS = 1.5  # the energy is too high by a fifth of its sampling error at most
_WEIGHTS = {"member": (0, 1, 0), "unequal": (0.5, 0.3, 0.2)}

_MOVE_THE_CENTRE = ("langevin", "csld", "gjf")  # thermostats that do not conserve the momentum


class Units(NamedTuple):
    """The numbers of LAMMPS units in an eV, a picosecond and a GPa."""

    eV: float
    ps: float
    GPa: float


UNITS = {"metal": Units(1, 1, 1e4), "real": Units(23.060549, 1e3, 1e9 / 101325)}


def count_correlated_steps(combination: Combination) -> int:
    """Return an upper bound of the steps for one independent sample of the slowest quantity."""
    if combination.thermostat == "no-dynamics":
        return 8
    is_global = combination.thermostat in ("svr", "nose-hoover")
    steps = 560 if is_global or combination.barostat != "none" else 320
    if combination.bias not in ("none", "kept"):
        steps *= 3  # one guest is slower than the mean of all, and the weights leave half
    return steps


def count_steps(combination: Combination) -> tuple[int, int]:
    """Return the number of steps at each state, and that between two rows."""
    correlated = count_correlated_steps(combination)
    between = correlated // plan.count_frames_per_sample(combination)
    return correlated * plan.count_samples(combination), between


def _count_atoms(combination: Combination) -> int:
    return {"layer": 13, "shake": 10}.get(combination.fixed, 9)


def list_states(combination: Combination) -> list[State]:
    """Return the states of a run, with the measure that the barostats of LAMMPS give to the cell.

    Their ideal-gas term is the kinetic energy times 1 + 1/N, of which the bound guests take 8 kT.
    The centre of mass adds to it only if the thermostat moves it.
    """
    n_bound = 8 + 2 / 3 if combination.fixed == "shake" else 8
    n_moving = n_bound + 1 if combination.thermostat in _MOVE_THE_CENTRE else n_bound
    power = n_moving * (1 + 1 / _count_atoms(combination)) - n_bound
    states = plan.list_states(combination, cluster.CHEMICAL_POTENTIAL_EV)
    return [state._replace(volume_power=power) for state in states]


def _choose_edge_A(combination: Combination) -> float:
    """Return the edge of the cell, which fix sgcmc needs four times as long as the cutoff."""
    return cluster.WIDE_EDGE_A if combination.moves == "sgcmc" else cluster.EDGE_A


def write_structure(combination: Combination) -> list[str]:
    """Return the commands that create the box and the atoms."""
    edge_A = _choose_edge_A(combination)
    hub_A = np.full(3, edge_A / 2)
    atoms = [*((1 + k % 2, hub_A + x) for k, x in enumerate(cluster.START_A)), (3, hub_A)]
    if combination.fixed == "layer":
        atoms += [(4, (x, y, 0.5)) for x in (1, 4) for y in (1, 4)]
    has_bond = combination.fixed == "shake"
    if has_bond:
        atoms.append((4, hub_A + (1, 0, 0)))
    lines = [
        f"units {combination.units}",
        f"atom_style {'bond' if has_bond else 'atomic'}",
        "atom_modify map array",
        f"region box block 0 {edge_A} 0 {edge_A} 0 {edge_A}",
        "create_box 4 box" + (" bond/types 1 extra/bond/per/atom 1" if has_bond else ""),
        *(f"create_atoms {kind} single {x:.10f} {y:.10f} {z:.10f}" for kind, (x, y, z) in atoms),
        f"mass * {cluster.MASS_DA}",
        "group guests id 1:8",
        "group first id 1",
        "group hub id 9",
        f"group mobile id 1:{10 if has_bond else 9}",
    ]
    if has_bond:
        lines += ["bond_style zero", "bond_coeff 1 1.0", "create_bonds single/bond 1 9 10"]
    return lines


def write_tables(combination: Combination, folder: Path) -> None:
    unit_eV = 1 / UNITS[combination.units].eV
    mean = cluster.MEMBERS.mean(axis=0)
    for k, member in enumerate(cluster.MEMBERS, 1):
        images = 0 if combination.forces == "sum" else 1
        cluster.write_table(folder / f"{k}.table", member, unit_eV, wells=1, images=images)
    cluster.write_table(folder / "images.table", mean, unit_eV, wells=0, images=1)
    cluster.write_table(folder / "mean.table", mean, unit_eV, wells=1, images=1)


def write_potential(combination: Combination, single: str = "mean.table") -> list[str]:
    """Return the commands that set the forces, and that compute the energy of each member."""
    style, pairs = "table spline 1000", {"1 3": "FIRST", "2 3": "SECOND", "3 3": "HUB"}
    lines = ["neighbor 0.6 nsq", "neigh_modify every 1 delay 0"]
    if combination.forces == "single":
        lines += [f"pair_style hybrid {style}", "pair_coeff * * none"]
        return lines + [f"pair_coeff {x} table {single} {name}" for x, name in pairs.items()]
    weights = _WEIGHTS.get(combination.forces, [1 / 3] * 3)
    factors = {f"{k}.table": weight for k, weight in enumerate(weights, 1)}
    if combination.forces == "sum":
        factors["images.table"] = 1
    lines += [
        "pair_style hybrid/scaled " + " ".join(f"{x:.15g} {style}" for x in factors.values()),
        "pair_coeff * * none",
    ]
    for k, file in enumerate(factors, 1):
        lines += [f"pair_coeff {x} table {k} {file} {name}" for x, name in pairs.items()]
    return lines + [f"compute e{k} all pair table {k}" for k in range(1, len(factors) + 1)]


def write_observables(combination: Combination) -> tuple[list[str], list[str]]:
    """Return the commands that define the columns, and the columns besides step, temp and pe."""
    squares = "+".join(f"(c_unwrapped[{k}]-v_hub_{x})^2" for k, x in enumerate("xyz", 1))
    lines = [
        "compute moving mobile temp",
        "compute unwrapped all property/atom xu yu zu",
        *(f"variable hub_{x} equal xcm(hub,{x})" for x in "xyz"),
        f"variable apart atom sqrt({squares})",
        "variable second atom type==2",
        "variable weighted atom v_second*v_apart",
        "compute radius guests reduce ave v_apart",
        "compute distance first reduce sum v_apart",
        "compute second guests reduce ave v_weighted",
        "compute concentration guests reduce ave v_second",
    ]
    columns = [f"c_{x}" for x in list_quantities(combination) if x not in ("energy", "volume")]
    if combination.barostat != "none":
        columns += ["vol", "press"]
    if combination.moves != "none":
        columns += ["f_mc[*]"] if combination.moves == "sgcmc" else ["f_mc[1]", "f_mc[2]"]
    if combination.bias != "none" and combination.bias_script == "plain":
        columns.append("f_bias")
    if combination.forces != "single":
        columns += ["c_e1", "c_e2", "c_e3"]
    return lines, columns


def list_quantities(combination: Combination) -> list[str]:
    """Return the quantities that the log has as columns."""
    quantities = ["energy"]
    if combination.thermostat != "no-dynamics":
        quantities.append("radius" if combination.bias == "none" else "distance")
    if combination.moves in ("semi-grand", "sgcmc"):
        quantities.append("concentration")
    elif combination.moves == "swaps" and combination.thermostat != "no-dynamics":
        quantities.append("second")  # without dynamics, this is linear in the energy
    return quantities if combination.barostat == "none" else [*quantities, "volume"]


def _multiply(variable: str, factor: float) -> str:
    """Return a LAMMPS expression for a multiple of a variable such as "$T"."""
    return f"$({factor}*v_{variable.strip('${}')})"


def write_dynamics(combination: Combination, kelvin: str, pressure: str, seed: str) -> list[str]:
    """Return the fixes that move the atoms. The thermostat has the ID `bath`."""
    thermostat, mistake = combination.thermostat, combination.mistake
    if thermostat == "no-dynamics":
        return []
    ps = UNITS[combination.units].ps
    group = "all" if mistake == "counts-fixed-atoms" else "mobile"
    target = f"{kelvin} {_multiply(kelvin, 1.6)}" if mistake == "ramp" else f"{kelvin} {kelvin}"
    # The cell then has a period of 300 fs, which the rows do not alias to a slow motion.
    piston_ps = np.sqrt(500 / float(combination.temperature) * 10 / (_count_atoms(combination) + 1))
    coupling = f"{pressure} {pressure} {piston_ps * ps:.4g}"
    free = {"xy": ["x", "y"], "berendsen": ["iso"], "piston": ["iso"]}.get(
        combination.barostat, [combination.barostat]
    )
    edges = " ".join(f"{x} {coupling}" for x in free)
    has_piston = combination.barostat not in ("none", "berendsen", "piston")
    baths = {
        "langevin": f"langevin {target} {0.1 * ps:g} {seed}",
        "langevin-zero": f"langevin {target} {0.1 * ps:g} {seed} zero yes",
        "svr": f"temp/csvr {target} {0.04 * ps:g} {seed}",
        "csld": f"temp/csld {target} {0.1 * ps:g} {seed}",
        "gjf": f"gjf {target} {0.1 * ps:g} {seed}",
        "berendsen": f"temp/berendsen {target} {0.1 * ps:g}",
        "rescale": f"temp/rescale 10 {target} 1.0 1.0",
    }
    lines = [f"timestep {TIMESTEP_FS * ps / 1000:g}"]
    if thermostat in baths:
        lines.append(f"fix bath {group} {baths[thermostat]}")
    if combination.fixed == "shake":
        lines.append("fix rigid all shake 1e-8 50 0 b 1")
    if thermostat == "nose-hoover":
        style = f"npt {edges}" if has_piston else "nvt"
        lines.append(f"fix bath {group} {style} temp {target} {0.06 * ps:g}")
    elif has_piston:
        lines.append(f"fix move {group} nph {edges} ptemp {kelvin}")
    elif thermostat != "gjf":
        lines.append(f"fix move {group} nve")
    if combination.barostat == "berendsen":
        modulus = 20 * UNITS[combination.units].GPa
        lines.append(f"fix box all press/berendsen {edges} modulus {modulus:g}")
    if combination.barostat == "piston":
        lines.append(f"fix box all press/langevin {edges} temp {target} {seed}")
    if mistake == "stopped-rotation":
        lines.append("fix still all momentum 1 linear 1 1 1 angular")
    if thermostat in _MOVE_THE_CENTRE:
        lines.append("compute_modify thermo_temp extra/dof 0")
    if thermostat == "csld":
        lines.append("compute_modify bath_temp extra/dof 0")
    if thermostat == "nose-hoover" and has_piston and combination.fixed == "layer":
        lines.append("fix_modify bath temp moving")  # fix npt counts all atoms by default
    if combination.fixed == "hub":  # no integrator moves it
        lines = [x.replace(" mobile ", " guests ") for x in lines]
    if mistake == "counts-fixed-atoms":
        lines += ["group layer type 4", "fix hold layer setforce 0 0 0"]
    return lines


def write_moves(combination: Combination, kelvin: str, seed: str) -> list[str]:
    """Return the fix that changes the elements of the guests."""
    if combination.mistake == "hot-swaps":
        kelvin = _multiply(kelvin, 3)
    every = 1 if combination.thermostat == "no-dynamics" else 40
    potential = cluster.CHEMICAL_POTENTIAL_EV * UNITS[combination.units].eV
    swap = f"fix mc guests atom/swap {every} 4 {seed} {kelvin} ke no"
    fixes = {
        "swaps": f"{swap} types 1 2",
        "semi-grand": f"{swap} semi-grand yes types 1 2 mu 0 {potential:.10g}",
        "sgcmc": f"fix mc guests sgcmc {every} 1.0 {kelvin} {-potential:.10g} 1e9 1e9 "
        f"randseed {seed}",
    }
    return [fixes[combination.moves]] if combination.moves in fixes else []


def write_bias(combination: Combination, plumed_input: str, length_A: str) -> list[str]:
    """Return the fix with the ID `bias`: one that reads an input, or a spring of some length."""
    if combination.bias == "none":
        return []
    if combination.bias_fix == "plumed":
        return [f"fix bias all plumed plumedfile {plumed_input} outfile {plumed_input}.log"]
    if not combination.bias.startswith("spring"):
        return [f"fix bias all quorum/bias file {plumed_input}"]
    stiffness = cluster.RESTRAINT_EV_A2 * UNITS[combination.units].eV
    spring = f"fix bias first spring couple hub {stiffness:.10g} 0 0 0 {length_A}"
    return [spring, "fix_modify bias energy yes"] if combination.bias == "spring" else [spring]


def write_plumed_input(combination: Combination, suffix: str) -> str:
    n_steps, between = count_steps(combination)
    return biases.write_plumed_input(
        combination,
        atoms="1,9",
        restraint=(cluster.RESTRAINT_A, cluster.RESTRAINT_EV_A2),
        pace=240,
        stride=between // 2 if combination.stride == "unequal" else between,
        n_steps=n_steps,
        middle_A=1.7,
        suffix=suffix,
    )


def write_velocities(combination: Combination, kelvin: str, seed: str) -> list[str]:
    if combination.thermostat == "no-dynamics":
        return []
    group = "guests" if combination.fixed == "hub" else "mobile"
    return [f"velocity {group} create {kelvin} {seed} dist gaussian"]


def _write_job(combination: Combination, part: int, is_continued: bool) -> list[str]:
    """Return the commands of one call of LAMMPS, up to its first run."""
    units, states = UNITS[combination.units], list_states(combination)
    _, between = count_steps(combination)
    seeds = [combination.seed + 1000 * part + k for k in range(len(states))]
    if combination.exchange == "none":
        lines = [f"variable T equal {states[0].temperature_K:g}", f"variable seed equal {seeds[0]}"]
    else:
        lines = [
            "variable T world " + " ".join(f"{x.temperature_K:g}" for x in states),
            "variable seed world " + " ".join(map(str, seeds)),
            "variable replica world 0 1 2",
        ]
    if is_continued:
        lines += ["atom_modify map array", "read_restart state"]
        lines += ["bond_style zero", "bond_coeff 1 1.0"] if combination.fixed == "shake" else []
    else:
        lines += write_structure(combination) + write_velocities(combination, "$T", "${seed}")
    definitions, columns = write_observables(combination)
    lines += write_potential(combination) + definitions
    if combination.stages == "melted-first":
        lines += ["min_style sd", "minimize 0 0 5 50"]
    fixes = _write_fixes(combination, "$T")
    bias = write_bias(combination, f"plumed.{part}.dat", str(cluster.RESTRAINT_A))
    lines += bias + fixes if combination.bias_script == "early" else fixes + bias
    if combination.bias == "energy" and combination.mistake != "own-bias-in-energy":
        lines.append("fix_modify bias energy no")
    if combination.mistake == "no-virial":
        lines.append("fix_modify bias virial no")
    if combination.mistake == "viscous":
        lines.append(f"fix drag guests viscous {0.02 * units.eV * units.ps:g}")
    if combination.mistake == "heat":
        lines.append(f"fix heater guests heat 1 {3 * units.eV / units.ps:g}")
    if combination.mistake == "two-integrators":
        lines.append("fix again guests nve")
    lines += [
        f"thermo_style custom step temp pe {' '.join(columns)}",
        "thermo_modify format float %.15g",
        f"thermo {between}",
    ]
    if combination.files != "energies":
        every = 2 * between if combination.stride == "unequal" else between
        name = "dump.${replica}" if combination.exchange != "none" else _name_dump(combination)
        style = "custom {} {} id element x y z" if name.startswith("dump") else "extxyz {} {}"
        lines += [
            f"dump frames all {style.format(every, name)}",
            f"dump_modify frames sort id element {ELEMENTS} append yes",
        ]
    return lines


def _write_fixes(combination: Combination, kelvin: str) -> list[str]:
    pressure = f"{plan.PRESSURE_GPA * UNITS[combination.units].GPa:.10g}"
    if combination.mistake == "two-pressures":
        pressure = f"$({pressure}*(1+v_replica))"
    dynamics = write_dynamics(combination, kelvin, pressure, "${seed}")
    return dynamics + write_moves(combination, kelvin, "${seed}")


def _name_dump(combination: Combination) -> str:
    return "frames.extxyz" if combination.files == "extxyz-dump" else "dump.lammps"


def _list_logs(combination: Combination) -> list[str]:
    has_two = combination.stages in ("restart", "pooled") or combination.bias == "walkers"
    return ["log.1", "log.2"] if has_two else ["log.lammps"]


def _write_runs(combination: Combination) -> list[str]:
    """Return the commands that follow those of `_write_job`."""
    n_steps, between = count_steps(combination)
    states, whole, half = list_states(combination), f"run {n_steps}", f"run {n_steps // 2}"
    if combination.exchange != "none":
        common = f"{n_steps} {2 * between} $T bath 0 {combination.seed}"
        if combination.barostat == "none":
            return [f"temper {common}"]
        return [f"temper/npt {common} {plan.PRESSURE_GPA * UNITS[combination.units].GPa:.10g}"]
    if combination.stages == "melted-first":
        hot, again = (_write_fixes(combination, x) for x in ("900", "$T"))
        return [*hot, f"run {20 * between}", *again, whole]
    if combination.stages == "two-temperatures":
        return [whole, *_write_fixes(combination, f"{states[1].temperature_K:g}"), whole]
    stages = {"two-runs": [half, half], "restart": [half, "write_restart state"], "pooled": [half]}
    return stages.get(combination.stages, [whole])


def _choose_program(combination: Combination) -> tuple[list[str], plan.Environment]:
    if combination.bias_fix == "plumed":  # that LAMMPS has its own kernel and libraries
        foreign = "PLUMED_KERNEL", "LD_PRELOAD", "LAMMPS_PLUGIN_PATH"
        env = {name: value for name, value in os.environ.items() if name not in foreign}
        return [os.environ[biases.LMP_WITH_PLUMED]], env
    if combination.exchange != "none":
        return ["mpiexec", "-n", "3", "lmp", "-partition", "3x1"], None
    return ["lmp"], None


def simulate(combination: Combination, folder: Path) -> None:
    write_tables(combination, folder)
    has_input = combination.bias != "none" and not combination.bias.startswith("spring")
    if has_input and combination.bias_fix == "quorum":
        plugin.build()
    (program, env), has_walkers = _choose_program(combination), combination.bias == "walkers"
    commands = []
    for part, log in enumerate(_list_logs(combination)):
        is_continued = part > 0 and combination.stages == "restart"
        if has_input:
            text = write_plumed_input(combination, f".{part}" if has_walkers else "")
            (folder / f"plumed.{part}.dat").write_text(f"RESTART\n{text}" if is_continued else text)
        lines = _write_job(combination, part, is_continued) + _write_runs(combination)
        (folder / f"in.{part}").write_text("\n".join(lines) + "\n")
        commands.append([*program, "-in", f"in.{part}", "-log", log])
    if has_walkers:
        quiet = ([*command, "-screen", "none"] for command in commands)  # no pipe can fill up
        plan.finish_programs(*(plan.start_program(command, folder, env) for command in quiet))
        return
    for command in commands:
        plan.run_program(command, folder, env)
    biases.spoil_files(combination, folder)


def solve(combination: Combination, state: State) -> list[dict[str, float]]:
    """Return the exact averages of the mean potential, and of each member."""
    members = [] if combination.forces == "single" else [*cluster.MEMBERS]
    is_rigid = combination.thermostat == "no-dynamics"
    restraint_A = cluster.RESTRAINT_A if combination.bias == "kept" else None
    options = _choose_edge_A(combination), is_rigid, restraint_A
    rows = [cluster.MEMBERS.mean(axis=0), *members]
    return [cluster.compute_averages(row, state, *options) for row in rows]


def list_questions(combination: Combination) -> list[plan.Question]:
    words = _list_logs(combination)
    if combination.stages == "pooled":
        words.insert(1, "--pool")
    if plan.repeats_temperature(combination):
        words += ["--temperature", combination.temperature]
    if combination.bias in ("restraint", "spring", "spring-without-energy"):
        words += ["--bias", "f_bias"]
    if combination.bias == "walkers":  # the second one, with its own file
        words = [*words[1:], *biases.list_colvar_options(combination, ".1")]
    else:
        words += biases.list_colvar_options(combination)
    dumps = [_name_dump(combination)]
    if combination.exchange != "none":
        dumps = [f"dump.{k}" for k in range(3)]
    trajectory = [] if combination.files == "energies" else ["--trajectory", *dumps]
    functions = ["radius"] if trajectory and combination.thermostat != "no-dynamics" else []
    handover = plan.Handover(words, list_quantities(combination), trajectory, functions)
    is_late = combination.bias_fix == "plumed" and combination.bias != "energy"
    handover = handover._replace(knows_energy=not is_late or combination.bias_script == "plain")
    if combination.exchange != "none":  # the logs of `temper` are reweighted from one temperature
        handover = handover._replace(origin=("--temperature", combination.temperature))
    states = list_states(combination)
    return plan.list_questions(combination, handover, states, solve)
