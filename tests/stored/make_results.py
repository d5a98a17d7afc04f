#!/usr/bin/env python3
"""Store results and folders for `test_stored_results.py`: ``make_results.py NAME [KIND …]``.

It takes ten minutes, and adds an archive for each kind to NAME/results. None is ever replaced.
"""

import json
import os
import pickle
import runpy
import shutil
import sys
import tempfile
from contextlib import chdir
from pathlib import Path
from unittest.mock import patch

from make import HERE, forget_places, pack
from make_workflows import LENNARD_JONES, phases
from pytest import MonkeyPatch
from test_stored_results import (
    SPARSE_STRIDE,
    call_phase_diagram,
    evaluate_diagram,
    evaluate_files,
    evaluate_pickle,
)
from test_stored_workflows import PHASES, results_of, undo_corrections, unpacked

from made_up_slurm import MadeUpSlurm
from quorum_md import Diagram
from quorum_md.cli import main
from quorum_md.learning.common.committee import MELT_SIZES
from quorum_md.learning.diagrams.verified import VerifiedDiagram
from quorum_md.phases import analyse
from quorum_md.verification import cells, frames

LABEL = '''"""EMT with the free energy of hot electrons and an error of its k-points."""
from pathlib import Path

from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import read
from ase.units import kB


def calculate(folder):
    atoms = read(folder / "input.extxyz")
    atoms.calc = EMT()
    kT_eV = kB * atoms.info["electronic_temperature_K"]
    entropy_eV = 0.08 * atoms.get_volume() * kT_eV**2
    mesh_error_eV = 1e-4 * atoms.get_volume() / len(atoms.info["kpts"].reshape(-1, 3))
    energy_eV = atoms.get_potential_energy() - entropy_eV / 2 + mesh_error_eV
    atoms.info |= {"fermi_dirac_eV": kT_eV, "electronic_entropy_eV": entropy_eV}
    results = {"energy": energy_eV, "forces": atoms.get_forces(), "stress": atoms.get_stress()}
    atoms.calc = SinglePointCalculator(atoms, **results)
    atoms.write(folder / "unfinished.extxyz")


if __name__ == "__main__":
    calculate(Path())
'''
QUEUED = """[dft]
command = "sbatch --wait dft.sh {input} {output}"
atoms = 32
k_length_A = 10
at_once = 8
[phases]
fcc = { structure = "fcc", formula = "Cu", lattice_A = 3.6 }
melt = { melt = "Cu", atoms = 128 }
[state]
temperatures_K = [1190, 1390]
[committee]
members = 16
cutoff_A = 4.2
epochs = 40
[goal]
error_K = 300
most_steps = 1000
[run]
atoms = 64
"""
SMALL_MODEL = {"n_radial": 4, "n_mixed": 4, "n_partners": 2, "n_hidden": 8}


def unpack_workflow(kind):
    """Return a context within a copy of the newest stored folder of a kind."""
    return chdir(unpacked(max(HERE.glob(f"*/workflows/{kind}.tar.xz")), Path("../..").resolve()))


def store_queue():
    """Run `--submit` to its end, with two diagrams; keep a copy that waits for its last jobs."""
    slurm = MadeUpSlurm("../../slurm")
    Path("finished").mkdir()

    def fail_first_diagram(*_):
        return "" if len([*Path().glob("phases/round-*/runs")]) > 1 else "a second one is stored"

    with (
        chdir("finished"),
        patch.dict(os.environ, PATH=slurm.path),
        patch.dict(MELT_SIZES, SMALL_MODEL),
        patch.object(cells, "_STRIDE", SPARSE_STRIDE),
        patch.object(frames, "_FEWEST_FRAMES", 1),
        patch.object(VerifiedDiagram, "fault_of_fit", fail_first_diagram),
    ):
        Path("label.py").write_text(LABEL)
        Path("dft.sh").write_text("#!/bin/sh\npython3 ../../../label.py\n")
        Path("phases.toml").write_text(QUEUED)
        while main([*PHASES[1].split(), "--submit"]) == 3 and slurm.pending:
            shutil.rmtree("../submitted", ignore_errors=True)
            shutil.copytree(".", "../submitted")
            slurm.end_jobs(runpy.run_path("label.py")["calculate"], int(len(slurm.pending) > 8))
        for pattern in ("*carried*", "supercell*", "*-k", "attempts.txt"):
            assert any(Path().rglob(pattern)), pattern
        return remove_unread_runs()


def remove_unread_runs():
    """Analyse the folder, and remove the runs of small cells that this does not read from both."""
    read = set()
    sys.addaudithook(lambda event, arguments: event == "open" and read.add(str(arguments[0])))
    results = results_of(PHASES[0])
    needed = {Path(name).resolve() for name in [*read]}
    for path in Path().glob("phases/*/verify-*/*/*/*run-*"):
        if path.resolve() not in needed:
            path.unlink()
            ("../submitted" / path).unlink()
    return results


def store_function():
    return call_phase_diagram(16)


def store_diagrams():
    """Save a diagram of each kind, most of them from stored folders."""
    saved = Path("saved").resolve()
    saved.mkdir()

    def save(name):
        assert main([*PHASES[0].split(), "--json", str(saved / f"{name}.json")]) in (0, 1)

    for name in ("vacancy", "path_integrals", "melting_range", "molecules"):
        with unpack_workflow(f"phases_{name}"):
            save(name)
    with unpack_workflow("phases_dft_binary"), MonkeyPatch.context() as monkeypatch:
        undo_corrections(monkeypatch)  # the folder has only the cells that its release chose
        save("dft_binary")
    Diagram.load(saved / "dft_binary.json").anchor({"Cu": "table"}).save(saved / "anchored.json")
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
        lines = 'fcc = { structure = "fcc", formula = "Ar" }\nmelt = { melt = "Ar" }\n'
        state = 'temperatures_K = [75, 95]\npressure_GPa = [0.08, 0.12]\nnuclei = "first-order"'
        phases("", state, f"{lines}[goal]\nerror_K = 5", LENNARD_JONES, 108)
        save("melting_line_with_nuclei")
    return evaluate_files(evaluate_diagram, "saved/*.json")


def store_pickles():
    things = {}
    with unpack_workflow("phases_melting_range"):
        diagram = analyse("phases.toml")
        things["diagram"] = diagram
        things["melting_range"] = diagram.melting_ranges[0]
        things["transitions"] = diagram.transitions
        things["free_energy"] = diagram.free_energy("melt", 1400)
        contents = {name: pickle.dumps(thing) for name, thing in things.items()}
    for name, content in contents.items():
        Path(f"{name}.pkl").write_bytes(content)
    return evaluate_files(evaluate_pickle, "*.pkl")


if __name__ == "__main__":
    name, *kinds = sys.argv[1:]
    target = HERE / name / "results"
    target.mkdir(parents=True, exist_ok=True)
    for kind in kinds or ("diagrams", "pickles", "function", "queue"):
        archive = target / f"{kind}.tar.xz"
        assert not archive.exists(), "stored data are never replaced"
        with tempfile.TemporaryDirectory() as scratch:
            folder = Path(scratch, "made", kind)
            folder.mkdir(parents=True)
            with chdir(folder):
                Path("expected.json").write_text(json.dumps(globals()[f"store_{kind}"]()))
                Path("again.json").unlink(missing_ok=True)
            forget_places(folder)
            pack(folder.parent, archive, [kind])
