"""The runs of the example. A run that was stopped, or is shorter than asked for, goes on."""

import re
from pathlib import Path
from typing import NamedTuple

import ase.io
from ase import Atoms, units
from inputs import QUORUM, TEMPLATES, call, lammps, write_input

from quorum_md.structures import ice

TEMPERATURE_K = 300  # of all runs: ice lasts there, and can be compared with the liquid
PART_PS = 50  # a classical run that is stopped loses at most this
STEPS_PER_PS = 1000  # of water.xml
CLASSICAL_STEPS_PER_PS = 500  # of in.water
MEASURED_G_CM3 = 0.997  # density of the runs at constant volume


class State(NamedTuple):
    """Water or ice at 1 bar, or at the measured density."""

    phase: str  # liquid, Ih or Ic
    beads: int  # 1 runs in LAMMPS
    short_ps: float
    long_ps: float
    isotopes: str = "H2O"
    fixed_volume: bool = False


# the longest come first, so that two cores end together
STATES = {
    "quantum-liquid": State("liquid", 32, 2, 100),
    "liquid": State("liquid", 1, 1000, 1000),
    "heavy-liquid": State("liquid", 24, 1, 8, "D2O"),
    "quantum-dense": State("liquid", 32, 1, 4, fixed_volume=True),
    "quantum-ih": State("Ih", 32, 1, 4),
    "heavy-ih": State("Ih", 24, 1, 4, "D2O"),
    "liquid-dense": State("liquid", 1, 50, 200, fixed_volume=True),
    "ih": State("Ih", 1, 20, 50),
    "ic": State("Ic", 1, 20, 50),
}


def start_of(state: State) -> Atoms:
    """32 molecules, or 64 for classical ice; near the density that they will have."""
    if state.phase == "liquid":
        atoms, density = ase.io.read(TEMPLATES / "water.xyz"), MEASURED_G_CM3
        if not state.fixed_volume:
            return atoms
    else:
        atoms, density = ice(state.phase, 64 if state.beads == 1 else 32), 0.89
    volume_A3 = atoms.get_masses().sum() / units.kg * 1e27 / density
    atoms.set_cell(atoms.cell * (volume_A3 / atoms.get_volume()) ** (1 / 3), scale_atoms=True)
    return atoms


def n_parts(folder: Path) -> int:
    """Number of the parts of a classical run that are complete."""
    return len([*folder.glob("restart.*")])


def run_classical(folder: Path, state: State, length_ps: float) -> None:
    """Add parts to a run of LAMMPS until it has this length, and join their files."""
    cell = "fixed" if state.fixed_volume else "iso" if state.phase == "liquid" else "aniso"
    while True:
        logs = [(folder / f"log.{k}").read_text() for k in range(n_parts(folder))]
        done = sum(int(re.findall(r"procs for (\d+) steps", log)[-1]) for log in logs)
        done_ps = done / CLASSICAL_STEPS_PER_PS
        steps = round(CLASSICAL_STEPS_PER_PS * min(length_ps - done_ps, PART_PS))
        if steps <= 0:
            break
        print(f"{folder.name}: {done_ps:g} of {length_ps:g} ps", flush=True)
        variables = {"temperature": TEMPERATURE_K, "cell": cell, "steps": steps}
        variables |= {"part": len(logs), "stride": 250 if state.short_ps > 100 else 50}
        lammps(folder, "in.water", start_of(state), "-log", f"log.{len(logs)}", **variables)
    for part, whole in (("log", "log.lammps"), ("dump", "run.dump")):
        parts = [(folder / f"{part}.{k}").read_bytes() for k in range(len(logs))]
        (folder / whole).write_bytes(b"".join(parts))


def run_quantum(folder: Path, state: State, length_ps: float) -> None:
    """Start or continue a run of i-PI, until it has this length."""
    steps, restart = round(STEPS_PER_PS * length_ps), folder / "RESTART"
    text = restart.read_text() if restart.exists() else ""
    done = int(match[1]) if (match := re.search(r"<step>\s*(\d+)", text)) else 0
    if done >= steps:
        return
    print(f"{folder.name}: {done / STEPS_PER_PS:g} of {length_ps:g} ps", flush=True)
    if done:
        restart.write_text(re.sub(r"<total_steps>[^<]*", f"<total_steps>{steps}", text))
    else:
        changes = {"temperature": TEMPERATURE_K, "beads": state.beads, "steps": steps}
        changes["stride"] = 10 if length_ps < 10 else 100
        if state.fixed_volume:
            changes["ensemble"] = "nvt"
        if state.phase != "liquid":  # the vibrations of a crystal hardly share their energy
            changes["thermostat"] = "pile_l"
        write_input(folder, start_of(state), state.isotopes, **changes)
    call(folder, *QUORUM, "i-pi", "RESTART" if done else "water.xml")


def run(folder: Path, state: State, length_ps: float) -> None:
    """Bring the run of a state to a length."""
    (run_classical if state.beads == 1 else run_quantum)(folder, state, length_ps)
