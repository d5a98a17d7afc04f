"""`phase_diagram` takes calculators, models, crystals and run files, and raises errors."""

import pickle
import subprocess
import sys
import threading
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from made_up_dft import MadeUpDft, install
from made_up_phases import MASSES, Alone, K, use
from test_phases_dft import MODELS, score

from quorum_md import Diagram, QuorumError, UnfinishedError, api, combine, phase_diagram, tune
from quorum_md.cli import main
from quorum_md.errors import QuorumWarning
from quorum_md.models.dft import calculate
from quorum_md.models.dft.handover import SCRIPT, write_calculator
from quorum_md.phases import run

COPPER = {"formula": "Cu", "structure": "fcc", "folder": "cu"}


@pytest.fixture(autouse=True)
def in_new_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def made_up_runs(monkeypatch):
    use(monkeypatch, MODELS)
    monkeypatch.setitem(MASSES, "Nb", 92.906)
    monkeypatch.setattr(api, "build_plugin", lambda: None)
    monkeypatch.setattr(api, "run_as_child", lambda path, *_: run(str(path), Alone()))


def test_a_calculator_stops_at_its_budget_resumes_and_agrees_with_the_command(monkeypatch):
    dft = MadeUpDft({"melt": 0.005})
    install(monkeypatch, MODELS, dft)
    with pytest.raises(UnfinishedError, match="give calculations =") as stop:
        phase_diagram(calculator=EMT(), **COPPER, settings={"dft": {"calculations": 30}})
    assert stop.value.result is None
    lines = []
    diagram = phase_diagram(calculator=EMT(), **COPPER, tell=lines.append)
    (point,) = diagram.transitions
    assert abs(score(point, 1250 + 0.005 / 1.2 / K)) < 2.5 and point.verdict == "ok"
    assert abs(score(point.of_model, 1250)) < 2.5 and "round 2" in "".join(lines)
    assert "corrected to EMT" in repr(diagram) and max(dft.attempts.values()) == 1
    n_calculations = dft.attempts.total()
    for again in (phase_diagram(calculator=EMT(), **COPPER), phase_diagram("cu/phases.toml")):
        assert repr(again) == repr(diagram)
    assert main(["phases", "cu/phases.toml", "--json", "cu.json"]) == 0
    assert str(Diagram.load("cu.json")) == str(diagram)
    assert combine("cu", {"cu": "cu.json"}).mean == pytest.approx(point.mean)
    assert dft.attempts.total() == n_calculations + 3  # each start checks the calculator
    dft.offsets_eV = {"melt": 0.05, "fcc": 0.04}
    with pytest.raises(QuorumError, match="does not reproduce the results in cu"):
        phase_diagram(calculator=EMT(asap_cutoff=True), **COPPER)
    dft.offsets_eV = {"melt": 0.005}
    assert main(["phases", "cu/phases.toml"]) == 0
    with pytest.raises(QuorumError, match="its mean"):
        diagram.gibbs("melt", point)


def test_calculations_that_keep_failing_raise_their_reason(monkeypatch):
    install(monkeypatch, MODELS, MadeUpDft(loss=1.0))
    with pytest.raises(QuorumError, match="node failure"):
        phase_diagram(calculator=EMT(), **COPPER)


def test_a_model_with_atoms_as_phases(made_up_runs):
    phases = {"fcc": bulk("Cu"), "bcc": bulk("Cu", "bcc", a=2.9)}
    options = {"model": "hea25", "phases": phases, "temperatures_K": np.array([1150, 1350])}
    diagram = phase_diagram(**options, error_K=10)
    assert (diagram.phases, diagram.corrections) == (("fcc", "bcc", "melt"), ())
    assert abs(score(diagram.transitions[0], 1250)) < 2.5
    with pytest.warns(QuorumWarning, match="raise most_steps"):
        missed = phase_diagram(**options, error_K=1, settings={"goal": {"most_steps": 20_000}})
    assert "not reached" in repr(missed) and pickle.loads(pickle.dumps(missed)).shortfalls


def test_a_tuning_finds_the_runs_of_a_saved_diagram(made_up_runs):
    options = {"formula": "Nb", "structure": "fcc", "temperatures_K": [1150, 1350]}
    phase_diagram(model="nbmotaw3", folder="work/nb", **options).save("work/nb.json")
    Path("work").rename("moved")
    with pytest.raises(QuorumError, match='nb.json has no such transition; did you mean "fcc → m'):
        tune("nbmotaw3", "moved/nb.json", ["fcc → melts=1300"], "tuned.pt")
    with pytest.raises(QuorumError, match="was run with nbmotaw3"):
        tune("nbmotaw2", "moved/nb.json", ["melting_point=1300"], "tuned.pt")
    Path("moved/nb.json").rename("nb.json")
    with pytest.raises(QuorumError, match="needs the runs of nb/phases.toml"):
        tune("nbmotaw3", "nb.json", ["melting_point=1300"], "tuned.pt")


@pytest.mark.slow
def test_a_model_finds_the_crystal_of_a_formula_and_melts_it():
    settings = {"search": {"above_hull_meV": 0}}
    diagram = phase_diagram(model="nbmotaw3", formula="Nb", error_K=100, settings=settings)
    (point,) = diagram.transitions
    assert point.phases == ("bcc", "melt") and len(point.members) == 32
    assert 2000 < point.mean < 3300


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"formula": "Cu"}, "one of calculator, model, script and run_file"),
        ({"formula": "Cu", "calculator": EMT(), "model": "hea25"}, "one of calculator"),
        ({"calculator": EMT(), "structure": bulk("Cu")}, "give Atoms as phases"),
        ({"calculator": EMT()}, "formula: is missing"),
        ({"formula": "Cu", "calculator": "hea25"}, "as `model`"),
        ({"formula": "Cu", "calculator": EMT(lock=threading.Lock())}, "give a function"),
        ({"run_file": "phases.toml", "error_K": 5}, "put them into it"),
        ({"model": "hea25", "phases": [bulk("Cu"), bulk("Cu", "bcc", a=3)]}, "phases by name"),
        ({"model": "hea25", "phases": {"../fcc": bulk("Cu")}}, "got the name"),
        ({"model": "hea25", "phases": {"fcc": "Cu"}}, "expected Atoms"),
        ({"model": "hea25", **COPPER, "settings": {"atoms": 500}}, "by their table"),
        ({"model": "hea25", **COPPER, "settings": {"run": {"atom": 500}}}, "atoms"),
        ({"model": "hea25", **COPPER, "error_K": 5, "settings": {"goal": {"error_K": 5}}}, "once"),
        ({"model": "hea25", **COPPER, "temperatures_K": [-5, 300]}, "temperatures_K"),
        ({"model": "hea26", **COPPER}, "no such model"),
    ],
)
def test_bad_arguments_start_no_run(arguments, message):
    with pytest.raises(QuorumError, match=message):
        phase_diagram(**arguments)
    assert not [*Path().glob("*/phases")]


def test_a_run_file_of_the_user_is_not_replaced():
    Path("phases.toml").write_text("[dft]\n")
    with pytest.raises(QuorumError, match="holds something other"):
        phase_diagram(calculator=EMT(), formula="Cu", folder=".")
    assert Path("phases.toml").read_text() == "[dft]\n" and not Path(SCRIPT).exists()


@pytest.mark.parametrize("form", ["object", "class", "function", "function of atoms"])
def test_a_local_calculator_runs_in_another_process_and_folder(form):
    class Shifted(EMT):
        def __init__(self, shift_eV=None):
            super().__init__()
            self.shift_eV = shift_eV or float(Path("shift.txt").read_text())

        def calculate(self, *arguments):
            super().calculate(*arguments)
            self.results["energy"] = self.results["free_energy"] + self.shift_eV

    Path("shift.txt").write_text("4")
    forms = {"object": Shifted(), "class": Shifted, "function": lambda: Shifted()}
    Path("job").mkdir()
    for name, content in write_calculator(forms.get(form, lambda x: Shifted(len(x)))).items():
        Path("job", name).write_bytes(content)
    bulk("Cu", cubic=True).write("job/in.extxyz")
    words = calculate.__file__, f"{SCRIPT}:calculator", "in.extxyz", "out.extxyz"
    subprocess.run([sys.executable, *words], cwd="job", check=True)
    results = ase.io.read("job/out.extxyz").calc.results
    assert results["energy"] - results["free_energy"] == pytest.approx(4)


DEFINITION = """
import pickle
import quorum_md
from ase.calculators.emt import EMT

class StifferEMT(EMT):
    def calculate(self, *arguments):
        super().calculate(*arguments)
        self.results = {name: 1.2 * value for name, value in self.results.items()}
"""
CALL = """
diagram = quorum_md.phase_diagram(
    calculator=StifferEMT(), formula="Cu", structure="fcc", folder="cu", error_K=80,
    settings={"dft": {"atoms": 32}, "committee": {"members": 16, "cutoff_A": 4.2, "epochs": 40}},
)
diagram.plot(); diagram.save("cu.json"); diagram.to_tdb("cu.tdb")
pickle.loads(pickle.dumps(diagram))
"""


def run_notebook(*cells):
    """Run cells in a new Jupyter kernel, and return the content of all that it shows."""
    from jupyter_client.manager import run_kernel

    messages = []
    with run_kernel() as client:
        for cell in cells:
            reply = client.execute_interactive(cell, output_hook=messages.append)["content"]
            assert reply["status"] == "ok", "\n".join(reply["traceback"])
    return [message["content"] for message in messages]


@pytest.mark.slow
@pytest.mark.filterwarnings("default")
def test_a_notebook_with_a_calculator_of_its_own(monkeypatch):
    """Energies that are 1.2 times those of EMT give 1.2 times its melting point, 1255 ± 8 K."""
    monkeypatch.delenv("MPLBACKEND", raising=False)
    shown = run_notebook(DEFINITION, CALL)
    assert "round 2" in "".join(x.get("text", "") for x in shown)
    assert sum("image/png" in x.get("data", ()) for x in shown) == 1
    diagram = Diagram.load("cu.json")
    assert {"text/plain": repr(diagram)} in [x.get("data") for x in shown]
    (point,) = diagram.transitions
    assert abs(point.mean - 1.2 * 1255) < 3 * np.hypot(point.sampling_error, 1.2 * 8) < 120
    labels = Path("cu/phases/labels.extxyz").read_bytes()
    assert {"text/plain": repr(diagram)} in [x.get("data") for x in run_notebook(DEFINITION, CALL)]
    assert Path("cu/phases/labels.extxyz").read_bytes() == labels
