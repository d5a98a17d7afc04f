"""`start` in [dft]: a cheap model explores, and the result is that of the reference."""

from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.calculators.mixing import LinearCombinationCalculator
from ase.calculators.morse import MorsePotential
from ase.calculators.singlepoint import SinglePointCalculator
from made_up_dft import MadeUpDft, run_phases
from made_up_phases import rms
from test_phases_loop import QUEUE, find_melting_point_K, prepare  # noqa: F401

from quorum_md.cli import main
from quorum_md.learning.common.tables import make_reference
from quorum_md.learning.diagrams import report
from quorum_md.learning.diagrams.input import make_start_file, read_diagram
from quorum_md.learning.diagrams.transfer import Transfer
from quorum_md.models.dft import jobs
from quorum_md.models.dft.code import name_method
from quorum_md.models.dft.labeller import NeedsUser
from quorum_md.phases.search.by_reference import searched

pytestmark = pytest.mark.filterwarnings("default::quorum_md.errors.QuorumWarning")
START = 'start = "start.py:calculator"'


def add_cheap_model(monkeypatch, dft):
    """Let start.py be a model that melts 40 K too early."""
    cheap = MadeUpDft(offsets_eV={"melt": -0.004})
    Path("start.py").write_text('METHOD_NAME = "Cheap"\ncalculator = None\n')

    def run(job, _):
        (cheap if any("start.py" in word for word in job.words) else dft).run_job(job)

    monkeypatch.setattr(jobs.Job, "_run_command", run)
    return cheap


def assert_is_of(dft, numbers):
    result = numbers["transitions"][0]["dft"]
    assert result["verdict"] == "ok"
    assert abs(result["mean"] - find_melting_point_K(dft)) < 3 * result["sampling_error"] < 45


def test_the_reference_gets_two_batches(prepare, monkeypatch):  # noqa: F811
    dft = MadeUpDft(offsets_eV={"melt": 0.004})
    prepare(dft, f"{START}\n{QUEUE}")
    cheap = add_cheap_model(monkeypatch, dft)
    code, numbers = run_phases()
    assert (code, dft.n_batches, numbers["n_rounds"], numbers["start"]) == (0, 2, 1, "Cheap")
    assert_is_of(dft, numbers)
    assert (
        numbers["n_calculations"]
        == len(dft.inputs)
        == sum(report.opened("phases.toml").count_calculations())
    )
    assert all("kpts" in x.info for x in dft.inputs)
    assert not any("kpts" in x.info for x in cheap.inputs)
    assert all("calculation" in x.info for x in dft.fits[-1] if x.info.get("held_out"))


@pytest.mark.slow
def test_a_finished_folder_continues_with_a_better_reference(prepare, monkeypatch):  # noqa: F811
    dft = MadeUpDft(offsets_eV={"melt": 0.004})
    prepare(dft, f"{START}\n{QUEUE}")
    cheap = add_cheap_model(monkeypatch, dft)
    text = Path("phases.toml").read_text()
    former = text.replace(f"{START}\n{QUEUE}", "").replace("dft.py", "start.py")
    Path("phases.toml").write_text(former)
    assert_is_of(cheap, run_phases()[1])
    results = Path("phases/labels.extxyz").read_text()
    Path("phases.toml").write_text(text)
    assert main(["phases", "phases.toml", "--analyse"]) == 2
    Path("phases/start.part").mkdir()  # as after a kill in the move
    Path("phases/dft").rename("phases/start.part/dft")
    assert_is_of(dft, run_phases()[1])
    kept = Path("phases/start/labels.extxyz").read_text()
    assert kept.count("calculation=") >= results.count("calculation=")
    n_calls = len(cheap.inputs), len(dft.inputs)
    assert_is_of(dft, run_phases("--analyse")[1])
    assert (len(cheap.inputs), len(dft.inputs)) == n_calls and dft.n_batches == 2


def test_cheap_results_are_carried_to_a_stiffer_reference():
    rng = np.random.default_rng(0)
    pairs = MorsePotential(epsilon=0.04, r0=2.9, rho0=4, rcut1=1.3, rcut2=1.7)
    stiffer = LinearCombinationCalculator([EMT(), pairs], [1.3, 1.0])
    cheap, exact = [], []
    for seed in range(9):
        atoms = bulk("Cu", a=rng.uniform(3.7, 3.9), cubic=True) * (2, 2, 1)
        atoms.symbols[rng.permutation(16)[: 4 + seed]] = "Ag"
        atoms.rattle(0.12, seed)
        for frames, calculator, zero_eV in (cheap, EMT(), 0), (exact, stiffer, -30):
            values = {x: calculator.get_property(x, atoms) for x in ("energy", "forces", "stress")}
            values["energy"] += zero_eV * atoms.numbers.sum()
            frames.append(atoms.copy())
            frames[-1].calc = SinglePointCalculator(frames[-1], **values)
    transfer = Transfer(cheap[:7], exact[:7])
    for before, truth in zip(cheap[7:], exact[7:], strict=True):
        after = transfer.estimate(before)
        misses = [rms(x.get_forces() - truth.get_forces()) for x in (after, before)]
        assert misses[0] < 0.1 * misses[1]
        assert after.get_potential_energy() == pytest.approx(truth.get_potential_energy(), abs=0.05)
        assert after.get_stress()[:3].mean() == pytest.approx(
            truth.get_stress()[:3].mean(), abs=2e-3
        )
    cheap[-1].info["temperature_K"] = 1000.0
    assert len(transfer.estimate_all(cheap, is_first_fit=False)) == 9
    unrelated = Transfer(cheap[:7], exact[1:8])
    assert transfer.force_error < 0.05 and unrelated.force_error > 0.5
    assert [len(unrelated.estimate_all(cheap, is_first)) for is_first in (True, False)] == [9, 8]


@pytest.mark.slow
def test_a_crystal_that_only_the_reference_favours_stops_the_run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    head = "from ase.calculators.emt import EMT\n"
    Path("start.py").write_text(f"{head}def calculator(atoms):\n    return EMT()\n")
    Path("dft.py").write_text(f"""{head}
class Other(EMT):
    def calculate(self, atoms, *others):
        super().calculate(atoms, *others)
        for key in ("energy", "free_energy"):
            self.results[key] -= 0.1 * len(atoms) * atoms.info["config_type"].startswith("bcc")

def calculator(atoms):
    return Other()
""")
    text = f'[dft]\ncalculator = "dft.py:calculator"\n{START}\n[search]\nformula = "Cu"\n'

    def rank(limit):
        Path("phases.toml").write_text(text + limit)
        start = make_start_file(read_diagram("phases.toml"))
        searched(start, make_reference(start), np.inf)
        loop = report.opened("phases.toml")
        loop._check_ranking([*map(loop._prepare_crystal, loop._list_ranked())])
        return loop.settings.phases

    with pytest.raises(NeedsUser, match="puts bcc near the hull") as error:
        rank("above_hull_meV = 5")
    assert "bcc" in rank(str(error.value).split("give ")[1].split(" in ")[0])


def test_the_template_has_both_methods(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main("new phases --formula Si --code espresso --start sevennet".split()) == 0
    file = read_diagram("phases.toml")
    names = [name_method(make_reference(x).name, ()) for x in (file, make_start_file(file))]
    assert names == ["Quantum ESPRESSO", "SevenNet-l3i5"]
    assert main("new phases other --formula Si --code mace --start mace".split()) == 2


def test_a_small_budget_and_a_small_melt_are_named_before_any_work(prepare, monkeypatch, capsys):  # noqa: F811
    dft = MadeUpDft()
    prepare(dft, f"{START}\ncalculations = 1")
    add_cheap_model(monkeypatch, dft)
    path = Path("phases.toml")
    path.write_text(path.read_text().replace('melt = "Cu"', 'melt = "Cu", atoms = 108'))
    assert main(["phases", "phases.toml"]) == 3
    before, _ = "".join(capsys.readouterr()).split("explores first")
    assert "budget is probably too small" in before and "108 atoms orders in part" in before
