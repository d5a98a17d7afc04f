"""Run the springs in i-PI."""

from __future__ import annotations

import uuid
from pathlib import Path

import numpy as np

from quorum_md.base.arrays import Array

from . import ase_runs, biases, plan, springs
from .exact import State
from .table import Combination

_HERE = Path(__file__).resolve().parent
# OBABO makes the energy of the vibrations too high by 0.5 %, a fifth of its sampling error
_TIMESTEPS_FS = {"baoab": 0.2 / springs.FREQUENCY_PER_FS, "obabo": 0.14 / springs.FREQUENCY_PER_FS}
_DAMPING_FS = 0.8 / springs.FREQUENCY_PER_FS
_SHARE = 0.3  # of the committee in a mixture with another potential
_LEARNING_STEPS = 300
_HELD_EDGES = {"aniso": "offdiagonal", "xy": "zz, offdiagonal", "z": "xx, yy, offdiagonal"}


def _choose_splitting(combination: Combination) -> str:
    """Return OBABO with fixed edges, which the piston's thermostat would move under BAOAB."""
    is_held = combination.barostat in _HELD_EDGES and combination.mistake != "leaking-edges"
    return "obabo" if is_held else "baoab"


def count_steps(combination: Combination) -> tuple[int, int]:
    """Return the number of steps, and that between two rows."""
    correlated = 12  # an upper bound of the steps for one independent sample
    if combination.barostat != "none" or combination.fixed != "none":
        correlated = 16
    if _choose_splitting(combination) == "obabo":
        correlated = 20
    if combination.bias != "none":
        correlated += 24  # the weights leave about half of the samples
    between = correlated // plan.count_frames_per_sample(combination)
    return correlated * plan.count_samples(combination), between


def list_states(combination: Combination) -> list[State]:
    return plan.list_states(combination, springs.CHEMICAL_POTENTIAL_EV)


def _list_force_fields(combination: Combination) -> dict[str, tuple[float, Array]]:
    """Return the weight of each force field, and its driving potential above any members."""
    mean = springs.MEMBERS.mean(axis=0)
    committee = np.vstack([mean, springs.MEMBERS])
    special = {
        "single": {"springs": (1, mean[None])},
        "member": {"springs": (1, committee[[2, 1, 2, 3]])},
        "sum": {"springs": (1, committee - mean / 2), "common": (1, mean[None] / 2)},
        "weights": {"springs": (_SHARE, committee), "stiffer": (1 - _SHARE, springs.STIFFER[None])},
    }
    return special.get(combination.forces, {"springs": (1, committee)})


def _write_frames(path: Path, frames_A: Array) -> None:
    edges = " ".join([f"{springs.EDGE_A:g}"] * 3)
    head = f"8\n# CELL(abcABC): {edges} 90 90 90 positions{{angstrom}} cell{{angstrom}}\n"
    with path.open("w") as stream:
        for frame_A in frames_A:
            stream.write(head)
            for k, (x, y, z) in enumerate(frame_A):
                stream.write(f"{springs.ELEMENTS[k % 2]} {x:.8f} {y:.8f} {z:.8f}\n")


def _write_motion(combination: Combination, state: State) -> str:
    if combination.mistake == "replay":
        return "<motion mode='replay'> <file mode='xyz'> frames.xyz </file> </motion>"
    tau = f"<tau units='femtosecond'> {_DAMPING_FS:.4f} </tau>"
    modes = {"pile-g": "pile_g", "svr-with-beads": "svr"}
    modes["langevin"] = "langevin" if combination.beads == "1" else "pile_l"
    mode = modes.get(combination.thermostat, combination.thermostat)
    splitting = _choose_splitting(combination)
    parts = [f"<timestep units='femtosecond'> {_TIMESTEPS_FS[splitting]:.4f} </timestep>"]
    ensemble = "nvt-cc" if combination.mistake == "frozen-centroids" else "nvt"
    if mode == "nve":
        ensemble = mode
    else:
        parts.append(f"<thermostat mode='{mode}'> {tau} </thermostat>")
    if combination.barostat != "none":
        held = _HELD_EDGES.get(combination.barostat)
        ensemble = "npt"
        parts += [
            f"<barostat mode='{'flexible' if held else 'isotropic'}'>",
            "<tau units='femtosecond'> 340 </tau>",  # the cell vibrates as fast as the atoms
            f"<hfix> [ {held} ] </hfix>" if held else "",
            f"<thermostat mode='langevin'> {tau} </thermostat> </barostat>",
        ]
    fixed = "<fixatoms> [ 0, 1, 2, 3 ] </fixatoms> <fixcom> False </fixcom>"
    motions = [
        f"<motion mode='dynamics'> {fixed if combination.fixed == 'half' else ''}\n"
        f"<dynamics mode='{ensemble}' splitting='{splitting}'>\n" + "\n".join(parts) + "</dynamics>"
        "</motion>"
    ]
    if combination.moves != "none":
        swaps = "<atomswap> <names> [ H, He ] </names> <nxc> 0.6 </nxc> </atomswap>"
        motions.append(f"<motion mode='atomswap'> {swaps} </motion>")
    if combination.mistake == "ramp":
        motions.append(
            f"<motion mode='t_ramp'> <t_ramp> <t_start units='kelvin'> {state.temperature_K:g} "
            f"</t_start> <t_end units='kelvin'> {1.6 * state.temperature_K:g} </t_end> "
            f"<total_steps> {count_steps(combination)[0]} </total_steps> </t_ramp> </motion>"
        )
    return motions[0] if len(motions) == 1 else f"<motion mode='multi'>{''.join(motions)}</motion>"


def _list_bias_suffixes(combination: Combination) -> list[str]:
    """Return what tells the biases of the states apart, in the names of their fields and files."""
    if combination.exchange == "metadynamics":
        return [".0", ".1"]
    return [""] * len(list_states(combination))


def _write_system(combination: Combination, state: State, place: int) -> str:
    prefix = "" if combination.exchange == "none" else f"s{place}"
    fields = _list_force_fields(combination).items()
    forces = "".join(
        f"<force forcefield='{name}' weight='{weight * state.scale:g}'/>"
        for name, (weight, _) in fields
    )
    ensemble = f"<temperature units='kelvin'> {state.temperature_K:g} </temperature>"
    if state.edges:
        ensemble += f"<pressure units='gigapascal'> {state.pressure_GPa:g} </pressure>"
    if combination.bias != "none":
        name = f"bias{_list_bias_suffixes(combination)[place]}"
        ensemble += f"<bias> <force forcefield='{name}'/> </bias>"
    return f"""<system prefix='{prefix}'>
<initialize nbeads='{combination.beads}'>
<file mode='xyz'> start.xyz </file>
<masses mode='manual' units='dalton'> {[springs.MASS_DA] * 8} </masses>
<velocities mode='thermal' units='kelvin'> {2 * state.temperature_K:g} </velocities>
</initialize>
<forces> {forces} </forces>
<ensemble> {ensemble} </ensemble>
{_write_motion(combination, state)}
</system>"""


def _write_direct_field(name: str) -> str:
    return (
        f"<ffdirect name='{name}'> <pes> custom </pes> <pes_path>{_HERE / 'ipi_pes.py'}</pes_path> "
        f"<parameters> {{file: {name}.txt}} </parameters> </ffdirect>"
    )


def _write_output(combination: Combination, prefix: str) -> str:
    _, between = count_steps(combination)
    columns = ["step", "potential{electronvolt}"]
    if combination.mistake != "replay":
        columns += ["temperature{kelvin}", "kinetic_md{electronvolt}"]
    if combination.barostat != "none":
        columns += ["volume{angstrom3}", "pressure_md{gigapascal}"]
    if combination.bias != "none":
        columns.append("ensemble_bias{electronvolt}")
    if combination.forces == "weights":
        columns += [f"pot_component_raw({k}){{electronvolt}}" for k in (0, 1)]
    lines = [
        f"<properties filename='out' stride='{between}'> [ {', '.join(columns)} ] </properties>"
    ]
    if combination.forces != "single":
        extras = "filename='members' extra_type='committee_pot'"
        lines.append(f"<trajectory {extras} stride='{between}'> extras </trajectory>")
    if combination.files in ("positions", "scored"):
        every = 2 * between if combination.stride == "unequal" else between
        options = f"filename='pos' stride='{every}' cell_units='angstrom'"
        lines.append(f"<trajectory {options}> positions{{angstrom}} </trajectory>")
    return f"<output prefix='{prefix}'>\n" + "\n".join(lines) + "\n</output>"


def write_input(combination: Combination, n_steps: int, part: int = 0, socket: str = "") -> str:
    """Return the input of one run. With `socket`, a client at that address serves the committee."""
    states = list_states(combination)
    fields = [_write_direct_field(name) for name in _list_force_fields(combination)]
    if socket:
        address = f"<address> {socket} </address> <latency> 1e-4 </latency>"
        fields[0] = f"<ffsocket name='springs' mode='unix'> {address} </ffsocket>"
    smotions, suffixes = [], _list_bias_suffixes(combination)
    if combination.bias == "force":
        fields.append(_write_direct_field("bias"))
    elif combination.bias != "none":
        fields += [
            f"<ffplumed name='bias{x}'> <file mode='xyz'> start.xyz </file> <plumed_dat> "
            f"plumed{x}.dat </plumed_dat> <compute_work> False </compute_work> </ffplumed>"
            for x in suffixes
        ]
        metad = f"<metad> <metaff> [ {', '.join(f'bias{x}' for x in suffixes)} ] </metaff> </metad>"
        smotions.append(f"<smotion mode='metad'> {metad} </smotion>")
    if combination.exchange not in ("none", "systems"):
        smotions.append("<smotion mode='remd'> <remd> <stride> 5 </stride> </remd> </smotion>")
    smotion = "".join(smotions)
    if len(smotions) > 1:
        smotion = f"<smotion mode='multi'> {smotion} </smotion>"
    parts = [
        "<simulation verbosity='quiet' threading='false' safe_stride='100000'>",
        _write_output(combination, f"run{part}"),
        f"<total_steps> {n_steps} </total_steps>",
        f"<prng> <seed> {combination.seed + part} </seed> </prng>",
        *fields,
        *(_write_system(combination, state, k) for k, state in enumerate(states)),
        smotion,
        f"<?quorum-swaps learn='{_LEARNING_STEPS}'?>" if combination.moves == "learned" else "",
        "</simulation>\n",
    ]
    return "\n".join(parts)


def write_files(combination: Combination, folder: Path) -> None:
    """Write all that an input names."""
    (n_steps, _), states = count_steps(combination), list_states(combination)
    _write_frames(folder / "start.xyz", springs.SITES_A[None])
    for name, (_, rows) in _list_force_fields(combination).items():
        np.savetxt(folder / f"{name}.txt", rows)
    if combination.bias == "force":
        np.savetxt(folder / "bias.txt", springs.BIAS[None])
    elif combination.bias != "none":
        for suffix, state in zip(_list_bias_suffixes(combination), states, strict=True):
            text = biases.write_plumed_input(
                combination._replace(temperature=f"{state.temperature_K:g}"),
                atoms="1,2 NOPBC",
                restraint=(4.3, 0.5),
                pace=12,
                stride=1,
                n_steps=n_steps,
                middle_A=springs.EDGE_A / 2,
                suffix=suffix,
            )
            (folder / f"plumed{suffix}.dat").write_text(text)
    if combination.mistake == "replay":  # frames of a potential that is twice as stiff
        width_A = np.sqrt(states[0].kT_eV / 4)
        noise_A = np.random.default_rng(combination.seed).normal(0, width_A, (n_steps + 2, 8, 3))
        _write_frames(folder / "frames.xyz", springs.SITES_A + noise_A)


def prolong_restart(folder: Path, n_steps: int) -> None:
    """Double the number of steps in the file RESTART, from half of `n_steps`."""
    before, after = (f"<total_steps>{x}</total_steps>" for x in (n_steps // 2, n_steps))
    text = (folder / "RESTART").read_text()
    assert before in text
    (folder / "RESTART").write_text(text.replace(before, after))


def _run_input(combination: Combination, name: str, folder: Path, socket: str) -> None:
    """Run an input, together with the clients that it needs."""
    has_two_models = combination.mistake.startswith("two-models")
    is_plain = combination.program == "i-pi" or has_two_models
    commands = [["i-pi", name] if is_plain else ["quorum", "i-pi", name]]
    scales = [1, 1.3] if has_two_models else [1]
    for k, scale in enumerate(scales if socket else []):
        (folder / f"members{k}.py").write_text(ase_runs.MEMBERS_FILE.format(scale=scale))
        model = ["--model", f"members{k}.py", "--template", "start.xyz", "--wait", "600"]
        commands.append(["quorum", "client", "--unix", socket, *model])
    plan.finish_programs(
        *(plan.start_program(x, folder, plan.make_environment()) for x in commands)
    )


def simulate(combination: Combination, folder: Path) -> None:
    write_files(combination, folder)
    n_steps, _ = count_steps(combination)
    socket = f"ensembles-{uuid.uuid4().hex[:12]}" if combination.program == "client" else ""
    for part in range(2 if combination.stages == "pooled" else 1):
        n_first = n_steps if combination.stages == "one" else n_steps // 2
        (folder / f"input{part}.xml").write_text(write_input(combination, n_first, part, socket))
        _run_input(combination, f"input{part}.xml", folder, socket)
    if combination.stages == "restart":
        prolong_restart(folder, n_steps)
        _run_input(combination, "RESTART", folder, socket)
    if combination.files == "scored":
        ase_runs.score_frames("run0.pos_0.xyz", folder)
    biases.spoil_files(combination, folder)


def solve(combination: Combination, state: State) -> list[dict[str, float]]:
    """Return the exact averages of the mean potential, and of each member."""
    members = springs.MEMBERS
    if combination.forces == "weights":
        members = _SHARE * members + (1 - _SHARE) * springs.STIFFER
    rows = [members.mean(axis=0), *([] if combination.forces == "single" else members)]
    n_fixed = 4 if combination.fixed == "half" else 0
    return [springs.compute_averages(x, state, int(combination.beads), n_fixed) for x in rows]


def _list_options(combination: Combination) -> list[str]:
    """Return the words that name the files of a run, and say what drove it."""
    words = ["--input", "input0.xml"]
    if combination.files == "no-input":
        words = ["run0.out", "--temperature", combination.temperature]
        if combination.forces != "single":
            words += ["--committee", *(f"run0.members_{k}" for k in range(int(combination.beads)))]
    elif combination.files == "scored":
        words = ["run.extxyz", "--temperature", combination.temperature]
    elif plan.repeats_temperature(combination):
        words += ["--temperature", combination.temperature]
    if combination.stages == "pooled":
        words += ["--pool", "input1.xml"]
    if combination.forces == "member":
        words += ["--driven-by", "1"]
    return [*words, "--bias", "ensemble_bias"] if combination.bias == "force" else words


def _ask_states(
    combination: Combination, words: list[str], states: list[State], prefixes: list[str]
) -> list[plan.Question]:
    """Return the questions to some states, whose files have some prefixes."""
    trajectory, functions = [], []
    if combination.files == "positions":
        beads = range(int(combination.beads) if len(states) == 1 else 1)
        trajectory = ["--trajectory", *(f"{x}run0.pos_{k}.xyz" for x in prefixes for k in beads)]
        functions = ["spread", "unlike"] if combination.moves != "none" else ["spread"]
    columns = ["energy", "volume"] if states[0].edges else ["energy"]
    handover = plan.Handover(words, columns, trajectory, functions, combination.files != "scored")
    return plan.list_questions(combination, handover, states, solve)


def list_questions(combination: Combination) -> list[plan.Question]:
    states, words = list_states(combination), _list_options(combination)
    prefixes = [f"s{k}_" for k in range(len(states))] if len(states) > 1 else [""]
    if combination.exchange not in ("metadynamics", "force-weights"):
        words += biases.list_colvar_options(combination)
        return _ask_states(combination, words, states, prefixes)
    questions = []
    for k, state in enumerate(states):  # states with different forces are averaged one by one
        own = [f"{prefixes[k]}run0.out", *words, *biases.list_colvar_options(combination, f".{k}")]
        questions += _ask_states(combination, own, [state], [prefixes[k]])
    return questions
