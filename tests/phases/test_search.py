"""The search for crystals with lost jobs, at several pressures, and from earlier releases."""

import runpy
import sys
import zlib
from collections import Counter
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from ase.io import read
from dft_tools import change
from made_up_phases import write

from quorum_md.base.files import read_json, write_json
from quorum_md.errors import QuorumError
from quorum_md.lammps.cells import nearest_distance
from quorum_md.learning.common.tables import make_reference
from quorum_md.learning.diagrams.crystals import read_file_moments
from quorum_md.learning.diagrams.input import read_diagram, system_for, with_phases
from quorum_md.models.dft import jobs
from quorum_md.models.dft.labeller import NeedsUser
from quorum_md.phases.search import by_reference, search
from quorum_md.phases.system import prototypes
from quorum_md.phases.system.input import read_phases
from quorum_md.phases.system.observed import is_observed

LABEL = Path(__file__).parents[2] / "inputs" / "runs" / "dft" / "label.py"
BY_NAME = {prototype.name: prototype for prototype in prototypes.PROTOTYPES}


class Cluster:
    """Runs label.py with EMT in this process, and loses the jobs that `fails` picks."""

    def __init__(self):
        self.fails = lambda name, job: False
        self.attempts = Counter()
        self.n_steps = Counter()
        self.n_batches = 0

    def run_job(self, job):
        name = read(job.folder / jobs.INPUT).info["config_type"].partition(":")[0]
        self.attempts[job.folder.name] += 1
        is_lost = self.fails(name, job)
        (job.folder / "output.txt").write_text("node failure")
        (job.folder / ".exit").write_text(str(int(is_lost)))
        if not is_lost:
            self.n_steps[name] += 1
            with chdir(job.folder):
                runpy.run_path(str(LABEL))

    def run_batch(self, batch, executor, at_once, left_s):
        n_before = self.attempts.total()
        yield from [(job, job.run()) for job in batch]
        self.n_batches += self.attempts.total() > n_before


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    made = Cluster()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(prototypes, "PROTOTYPES", [BY_NAME[x] for x in ("fcc", "bcc", "sc")])
    monkeypatch.setattr(jobs.Job, "_run_command", lambda job, _: made.run_job(job))
    monkeypatch.setattr("quorum_md.models.dft.labeller.side_by_side", made.run_batch)
    monkeypatch.setattr(sys, "argv", ["label.py", jobs.INPUT, jobs.UNFINISHED])
    monkeypatch.setitem(sys.modules, "dft", SimpleNamespace(calculator=lambda _: EMT()))
    Path("label.py").write_bytes(LABEL.read_bytes())
    Path("phases.toml").write_text(
        '[dft]\ncommand = "python label.py {input} {output}"\n'
        '[search]\nformula = "Cu"\nabove_hull_meV = 5\n'
    )
    return made


def run_search():
    file = read_diagram("phases.toml")
    reference = read_file_moments(file).add_to(make_reference(file))
    return by_reference.searched(file, reference, np.inf)


@pytest.mark.parametrize("at_once", [1, 40])
def test_lost_jobs_do_not_change_the_search(cluster, at_once):
    change("phases.toml", "[search]", f"at_once = {at_once}\n[search]")
    expected_eV = [x.enthalpy_eV for x in run_search().relaxed]
    assert cluster.n_batches == 1 if at_once > 1 else cluster.n_batches > 4
    change("phases.toml", "[search]", '[output]\nfolder = "lossy"\n[search]')
    cluster.attempts.clear()
    cluster.fails = lambda name, job: (
        cluster.attempts[job.folder.name]
        <= (3 if name == "fcc" else zlib.crc32(job.folder.name.encode()) % 2)
    )
    found = run_search()
    assert [x.enthalpy_eV for x in found.relaxed] == pytest.approx(expected_eV, abs=1e-5)
    assert [*found.phases] == ["fcc", "melt"]


@pytest.mark.parametrize("n_results", [0, 2])
def test_a_crystal_that_keeps_failing_stops_the_search(cluster, n_results):
    cluster.fails = lambda name, _: name == "fcc" and cluster.n_steps[name] >= n_results
    with pytest.raises(NeedsUser, match=r'node failure.*add \["fcc"\] to leave_out'):
        run_search()
    change("phases.toml", "formula", 'leave_out = ["fcc"]\nformula')
    assert [*run_search().phases] == ["bcc", "melt"]
    change("phases.toml", '["fcc"]', '["fc"]')
    with pytest.raises(QuorumError, match="expected some of fcc, bcc, sc"):
        run_search()
    change("phases.toml", '["fc"]', "[]")
    cluster.fails = lambda *_: False
    n_before = cluster.n_steps["bcc"]
    assert [*run_search().phases] == ["fcc", "melt"] and cluster.n_steps["bcc"] == n_before


def test_a_crystal_may_fail_far_above_the_hull(cluster):
    bulk("Cu", "sc", a=2.45).write("open.xyz", format="extxyz")  # near its own minimum
    change("phases.toml", "formula", 'files = ["open.xyz"]\nformula')
    cluster.fails = lambda name, _: name == "open" and cluster.n_steps[name] >= 2
    found = run_search()
    (failed,) = (x for x in found.relaxed if x.name == "open")
    assert "failed" in failed.remark and failed.above_hull_meV > 300 and not found.doubts


def test_a_crystal_that_is_stable_only_between_two_pressures_is_found():
    lines = [(0.0, 0.2), (0.1, 0.1), (0.25, 0.0), (0.3, 0.0)]  # in eV, and in eV/GPa
    series = [
        [SimpleNamespace(fraction=0, enthalpy_eV=energy + slope * P, P=P) for P in (0, 4, 8)]
        for energy, slope in lines
    ]
    nearest, above_eV = zip(*search.find_nearest_to_hull(series), strict=True)
    assert above_eV == pytest.approx([0, 0, 0, 0.05]) and [x.P for x in nearest] == [0, 4, 4, 4]


def test_a_wider_range_of_pressures_continues_the_search(cluster):
    change("phases.toml", "formula", 'leave_out = ["sc"]\nformula')
    at_rest_meV = run_search().relaxed[1].above_hull_meV
    change("phases.toml", "[search]", "[state]\npressure_GPa = [0, 100]\n[search]")
    (doubt,) = search.kept_search(read_diagram("phases.toml")).doubts
    found = run_search()
    assert doubt.kind == "incomplete_search" and found.pressures_GPa == [0, 25, 50, 75, 100]
    assert not found.doubts and found.relaxed[1].above_hull_meV <= at_rest_meV + 1e-6


def test_a_stored_search_outlasts_a_new_prototype_but_not_a_lost_crystal(cluster, monkeypatch):
    run_search()
    path = Path("phases/search/search.json")
    content = read_json(path, "") | {"version": 1}
    del content["pressures_GPa"]
    write_json(path, content)
    monkeypatch.setattr(prototypes, "PROTOTYPES", [BY_NAME["hcp"], *prototypes.PROTOTYPES])
    assert len(run_search().relaxed) == 3 and "hcp" not in cluster.n_steps
    content["crystals"][0] |= {"enthalpy_eV": None, "above_hull_meV": None, "remark": "failed"}
    write_json(path, content)
    assert search.kept_search(read_diagram("phases.toml")).doubts
    assert "fcc" in run_search().phases


def test_a_candidate_keeps_its_antiferromagnetic_order(cluster):
    cell = bulk("Cu", cubic=True)
    cell.set_initial_magnetic_moments([1, -1, -1, 1])
    cell.write("layers.extxyz")
    change("phases.toml", "formula", 'files = ["layers.extxyz"]\nleave_out = ["sc"]\nformula')
    with pytest.raises(QuorumError, match="magnetic_moments: layers.extxyz has moments of Cu"):
        run_search()
    change("phases.toml", "[search]", "magnetic_moments = { Cu = 0.5 }\n[search]")
    relaxed = read(run_search().phases["layers"].file)
    assert relaxed.get_initial_magnetic_moments().tolist() == [1, -1, -1, 1]


def make_search(*crystals, lines="", **keys):
    """Return a search of Ti-Al from prototypes, fractions, and meV above the hull and formed."""
    Path("phases.toml").write_text(
        f'[dft]\ncommand = "dft {{input}} {{output}}"\n[search]\nformula = "Ti-Al"\n{lines}'
    )
    relaxed = []
    for prototype, x, above_meV, formed_meV in crystals:
        formula = {0: "Ti", 0.25: "Ti3Al", 1: "Al"}[x]
        numbers = {"enthalpy_eV": -4 + 1e-3 * (above_meV + formed_meV), "above_hull_meV": above_meV}
        if not keys:
            numbers["is_observed"] = is_observed(prototype, formula)
            numbers["reach_meV"] = {0: 140, 0.25: 0, 1: 100}[x]
        relaxed.append(
            search.Relaxed(f"{formula}-{prototype}", prototype, formula, x, "", 3.0, **numbers)
        )
    return search.Search(read_diagram("phases.toml"), relaxed, **keys)


TI_AL = (
    *(("hcp", 0, 0, 0), ("fcc", 0, 11, 0), ("bcc", 0, 30, 0), ("omega", 0, 25, 0)),
    *(("D0_19", 0.25, 0, -290), ("L1_2", 0.25, 3, -290), ("D0_22", 0.25, 15, -290)),
    *(("fcc", 1, 0, 0), ("hcp", 1, 18, 0), ("bcc", 1, 130, 0)),
)


def test_observed_lattices_are_phases_and_other_crystals_are_candidates(cluster):
    found = make_search(*TI_AL)
    phases = [name for name, x in found.phases.items() if not x.candidate]
    assert phases == ["Ti-hcp", "Ti-bcc", "Ti3Al-D0_19", "Al-fcc", "melt"]
    candidates = {"Ti-fcc", "Ti-omega", "Ti3Al-L1_2", "Ti3Al-D0_22", "Al-hcp"}
    assert found.phases.keys() - phases == candidates
    assert [x for x in phases if found.phases[x].widen] == ["Ti-hcp", "Ti-bcc", "Al-fcc"]
    assert [x for x in phases if found.phases[x].optional] == ["Ti-hcp", "Ti-bcc"]
    assert 'leave_out = ["Ti-bcc"]' in found.ways_to_omit["Ti-bcc"] and not found.remarks
    assert [*make_search(*TI_AL, lines="above_hull_meV = 0").phases] == phases


@pytest.mark.parametrize(("above_meV", "is_candidate"), [(1.6, True), (150, False)])
def test_an_observed_lattice_stays_if_the_potential_prefers_another(
    cluster, above_meV, is_candidate
):
    found = make_search(("bcc", 0, 0, 0), ("hcp", 1, 0, 0), ("fcc", 1, above_meV, 0))
    assert [*found.phases] == ["Ti-bcc", "Al-fcc", "Al-hcp", "melt"]
    assert [x.candidate for x in found.phases.values()] == [False, False, is_candidate, False]
    assert found.remarks == [
        f"at 0 K, Al-hcp lies {above_meV} meV per atom below the observed Al-fcc"
    ]


def test_the_window_follows_from_the_bulk_modulus(cluster):
    """EMT copper has 134 GPa and 11.57 Å³ per atom."""
    assert not run_search().relaxed[1].reach_meV
    change("phases.toml", "above_hull_meV = 5", "")
    found = run_search()
    assert found.relaxed[1].reach_meV == pytest.approx(12 * 134 * 11.57 / 160.2, rel=0.08)
    assert [*found.phases] == ["fcc", "bcc", "melt"]


def test_a_search_of_an_earlier_release_keeps_its_phases(cluster):
    former = make_search(*TI_AL, ("beta-Sn", 1, 5, 0), rules=2).phases
    assert len(former) == 9 and "Ti-bcc" not in former and not former["Al-beta-Sn"].fractions
    assert not any(x.widen or x.optional for x in former.values())
    change("phases.toml", "Ti-Al", "Cu")
    change("phases.toml", "dft {input}", "python label.py {input}")
    assert run_search().phases["bcc"].candidate
    path = Path("phases/search/search.json")
    content = read_json(path, "")
    del content["rules"]
    write_json(path, content | {"version": 3, "has_former_rules": False})
    bcc = run_search().phases["bcc"]
    assert bcc.optional and not bcc.candidate
    write_json(path, content | {"version": 2})
    assert [*run_search().phases] == ["fcc", "melt"]


@pytest.mark.parametrize(("formed_meV", "name"), [(-50, "fcc"), (-400, "Ti-fcc")])
def test_only_strong_compounds_part_one_lattice(cluster, formed_meV, name):
    phases = make_search(("fcc", 0, 0, 0), ("L1_2", 0.25, 0, formed_meV), ("fcc", 1, 0, 0)).phases
    assert phases[name].fractions == ((0, 1) if name == "fcc" else (0, 0.2))


def test_a_lattice_that_is_only_a_candidate_for_one_element_begins_at_the_other(cluster):
    crystals = ("hcp", 0, 0, 0), ("bcc", 0, 30, 0), ("fcc", 0, 40, 0), ("fcc", 1, 0, 0)
    phases = make_search(*crystals).phases
    assert (phases["Al-fcc"].fractions, phases["Al-fcc"].candidate) == ((0.65, 1), False)
    assert (phases["Ti-fcc"].fractions, phases["Ti-fcc"].candidate) == ((0, 0.35), True)


def test_compounds_get_a_range_with_a_potential_and_stay_lines_with_dft(cluster):
    found = make_search(*TI_AL)
    assert not found.phases["Ti3Al-D0_19"].fractions
    path = write(Path("own"), "", "", '[search]\nformula = "Ti-Al"')
    compound = replace(found, file=read_phases(path)).phases["Ti3Al-D0_19"]
    assert (compound.fractions, compound.widen) == ((0.22, 0.28), True)
    assert not replace(found, file=read_phases(path), rules=3).phases["Ti3Al-D0_19"].fractions


def test_white_tin_becomes_a_solution(cluster):
    found = make_search(("fcc", 0, 0, 0), ("beta-Sn", 1, 0, 0))
    Path("phases/search").mkdir(parents=True)
    BY_NAME["beta-Sn"].built(["Al"]).write("phases/search/Al-beta-Sn.extxyz")
    _, tin, _ = system_for(with_phases(found.file, found.phases)).phases
    assert (tin.fractions, tin.axis, tin.table.widen) == ((0.65, 1), ("Ti", "Al"), True)


@pytest.mark.parametrize(
    ("name", "elements", "formula", "lengths_A", "bond_A"),
    [
        ("C14", ("Mg", "Zn"), "Mg4Zn8", (5.22, 5.22, 8.57), 2.56),
        ("C16", ("Cu", "Al"), "Al8Cu4", (6.07, 6.07, 4.88), 2.44),
        ("D0_11", ("C", "Fe"), "C4Fe12", (5.09, 6.75, 4.52), 1.97),
    ],
)
def test_prototypes_have_the_bonds_of_their_crystals(name, elements, formula, lengths_A, bond_A):
    atoms = BY_NAME[name].built(elements)
    atoms.set_cell(atoms.cell * lengths_A[0] / atoms.cell.lengths()[0], scale_atoms=True)
    assert atoms.get_chemical_formula() == formula
    assert atoms.cell.lengths() == pytest.approx(lengths_A, abs=0.02)
    assert nearest_distance(atoms) == pytest.approx(bond_A, abs=0.06)


def test_a_search_is_repeated_for_an_edited_calculator(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(prototypes, "PROTOTYPES", [BY_NAME["fcc"]])
    Path("scale.txt").write_text("1.0")
    Path("dft.py").write_text(
        "from ase.calculators.emt import EMT\n"
        "from ase.calculators.mixing import LinearCombinationCalculator as Mixed\n"
        f"SCALE = float(open({str(tmp_path / 'scale.txt')!r}).read())\n"
        "calculator = lambda atoms: Mixed([EMT()], [SCALE])\n"
    )
    Path("phases.toml").write_text(
        '[dft]\ncalculator = "dft.py:calculator"\n[search]\nformula = "Cu"'
    )
    (before,) = run_search().relaxed
    Path("scale.txt").write_text("1.25")
    assert run_search().relaxed[0].enthalpy_eV == pytest.approx(1.25 * before.enthalpy_eV, rel=0.02)
