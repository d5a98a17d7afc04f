"""PLUMED inputs as people publish them, and what the bulk runs tell before a pinned run."""

import json
import re
from dataclasses import replace

import numpy as np
import pytest
from two_phase_data import Model, bulk_job, changed

from lammps_tools import environment
from pin_tools import pin, read, write_run
from plumed_tools import needs_kernel
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.order_parameters.pinned import Restraint, named
from quorum_md.pinning import forecast
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.ipi_with_lammps import choose_engine
from quorum_md.pinning.jobs import ROW, Stage, read_job
from quorum_md.pinning.prepare import describe, prepare_input
from quorum_md.units import PLUMED_EV_KJ_MOL

SWITCH = "SWITCH={CUBIC D_0=0.409 D_MAX=0.511}"
PUBLISHED = f"""RESTART
ene: ENERGY
WHOLEMOLECULES ENTITY0=1-3
FCCUBIC ...
  LABEL=cv SPECIES=@mdatoms {SWITCH} ALPHA=27 MEAN MORE_THAN={{SMAP R_0=0.45 A=8 B=8}} SERIAL
... FCCUBIC
q6: Q6 SPECIES=@mdatoms {SWITCH} VMEAN LOWMEM
enthalpy: MATHEVAL ARG=ene VAR=cv FUNC=2*cv PERIODIC=NO
t: TORSION ATOMS=1-4
diff: MATHEVAL ARG=q6.vmean,cv.mean FUNC=x/0.45-y/0.72 PERIODIC=NO
wall: UPPER_WALLS ARG=diff AT=0.1 KAPPA=5000 EXP=2
res: RESTRAINT ARG=cv.mean AT=0.4 KAPPA=100
DUMPMULTICOLVAR DATA=cv FILE=cv.xyz STRIDE=10
PRINT ARG=ene,enthalpy,t,(cv\\..*),wall.bias FILE=COLVAR
FLUSH STRIDE=50
"""
ORDER = {"plumed": "plumed.dat"}
replaced = pytest.mark.filterwarnings("ignore:.*RESTRAINT is replaced")


def write_input(folder, text=PUBLISHED):
    (folder / "plumed.dat").write_text(text)
    return folder / "plumed.dat"


def test_only_what_is_needed_runs(tmp_path):
    write_input(tmp_path)
    with pytest.warns(QuorumWarning, match="plumed.dat, line 12: RESTRAINT is replaced"):
        ready = prepare_input(read(tmp_path, order_parameter=ORDER))
    assert (ready.variable.value, ready.variable.backend) == ("cv.mean", "native")
    text = describe(ready)
    assert "the wall on diff (plumed.dat, line 11) acts above 0.1" in text
    left_out = re.findall(r"\(line (\d+)\)", text.partition("left out")[2])
    assert [*map(int, left_out)] == [1, 2, 3, 8, 9, 12, 13, 14, 15]


@replaced
@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("ALPHA=27", "ALPHA=x", r"line 4: \[FCCUBIC\] ALPHA: got 'x'"),
        ("ARG=diff", "ARG=enthalpy", r"line 2: \[ENERGY\]"),
        ("ARG=diff", "ARG=dif", r"line 11: \[UPPER_WALLS\] ARG: got 'dif'"),
        ("ARG=diff", "ARG=t", "line 9: action TORSION needs the PLUMED kernel"),
        ("KAPPA=5000", "KAPPA=1,2", r"line 11: \[UPPER_WALLS\] KAPPA: got '1,2', expected 1 n"),
        ("KAPPA=5000", "KAPPA=-1", r"line 11: \[UPPER_WALLS\] KAPPA: got '-1'"),
        ("KAPPA=5000", "KAPA=5000", r"line 11: \[UPPER_WALLS\] KAPA: got '5000'"),
        ("y/0.72", "y/(0.72", r"line 10: \[MATHEVAL\] FUNC needs the PLUMED kernel"),
        ("D_MAX=0.511} VMEAN", "D_MAX=5.11} VMEAN", r"line 7: \[Q6\] cutoff"),
        ("UPPER_WALLS", "UPPER_WALL", "line 11: got UPPER_WALL, expected .*; write UPPER_WALLS"),
        ("FCCUBIC", "FCCCUBIC", "line 4: action FCCCUBIC needs .* or write FCCUBIC if"),
        ("FLUSH STRIDE=50", "METAD ARG=diff", "line 15: is a bias; remove METAD"),
    ],
)
def test_an_error_names_the_line_of_the_user(old, new, said, tmp_path, monkeypatch):
    monkeypatch.delenv("PLUMED_KERNEL", raising=False)
    path = write_input(tmp_path, PUBLISHED.replace(old, new))
    with pytest.raises(QuorumError, match=f"{re.escape(str(path))}, {said}"):
        prepare_input(read(tmp_path, order_parameter=ORDER))


@pytest.mark.plumed
@needs_kernel
def test_an_error_of_the_kernel_names_the_line_of_the_user(tmp_path):
    path = write_input(tmp_path, "v: VOLUME\nPRINT ARG=v\n\nt: TORSION ATOMS=1-3\n")
    with pytest.raises(QuorumError, match=rf"{re.escape(str(path))}, line 4: \[TORSION\]"):
        named(path, "t").evaluate(build_box(read(tmp_path)).atoms)


@pytest.mark.plumed
@needs_kernel
def test_rows_of_i_pi_have_no_outdated_neighbour_list(tmp_path):
    listed = "NLIST NL_CUTOFF=0.6 NL_STRIDE=20"
    path = write_input(tmp_path, f"c: COORDINATION GROUPA=1-384 {SWITCH} {listed}")
    atoms = build_box(read(tmp_path)).atoms
    restraint = Restraint(named(path, backend="plumed"), 0.0, 0.0, tmp_path)
    first = restraint.evaluate(atoms).q
    atoms.positions = np.random.default_rng(1).permutation(atoms.positions)
    assert restraint.evaluate(atoms).q == pytest.approx(first)


@pytest.mark.parametrize(
    "backend", ["native", pytest.param("plumed", marks=[pytest.mark.plumed, needs_kernel])]
)
@pytest.mark.parametrize("name", ["lammps", "i-pi"])
def test_an_engine_records_the_chosen_value_and_the_walls(name, backend, tmp_path, monkeypatch):
    """The walls act on the pressure in a pinned run, and are only measured in a bulk run."""
    from mpi4py import MPI

    monkeypatch.setenv("LAMMPS_PLUGIN_PATH", environment()["LAMMPS_PLUGIN_PATH"])
    text = """d: DISTANCE ATOMS=1,2 COMPONENTS
v: VOLUME
DUMPATOMS ATOMS=1 FILE=one.xyz
LOWER_WALLS ARG=v,d.x AT=20,-5 KAPPA=3,1 OFFSET=1,0 EPS=2,1
"""
    variable = named(write_input(tmp_path, text), "d.y", backend)
    file = read(tmp_path, potential={"engine": name})
    atoms = build_box(file).atoms
    atoms.rattle(0.1, seed=1)
    rows = []
    for kappa_eV in (0.0, 2.0):
        folder = tmp_path / str(kappa_eV)
        folder.mkdir()
        engine = choose_engine(file)(file, variable, MPI.COMM_SELF, folder, name)
        state = folder / f"state{engine.suffix}"
        engine.begin(atoms, 1e-6, 1, state)
        engine.open(Stage("one", 0, 1e-6, "z", kappa_eV=kappa_eV, center=1.0), state, 2, True)
        rows.append(engine.row())
        engine.close()
    x_nm, y_nm, _ = atoms.get_distance(0, 1, mic=True, vector=True) / 10
    volume_nm3 = atoms.get_volume() / 1000
    beyond = (21 - volume_nm3) / 2
    slope_eV, energy_eV = np.array([-3 * beyond, 3 * beyond**2]) / PLUMED_EV_KJ_MOL
    free, walled = (row[ROW.index("q") :] for row in rows)
    np.testing.assert_allclose(free, [y_nm, 0, volume_nm3, 0, 0, x_nm, 0, 0], rtol=1e-5)
    expected = [y_nm, (y_nm - 1) ** 2, volume_nm3, slope_eV, energy_eV, x_nm, 0, 0]
    np.testing.assert_allclose(walled, expected, rtol=1e-5)
    pressures_GPa = [row[ROW.index("pzz_GPa")] for row in rows]
    assert np.diff(pressures_GPa)[0] == pytest.approx(-slope_eV * 0.1602177, rel=1e-3)


@replaced
@pytest.mark.slow
def test_a_published_input_from_the_command_to_the_analysis(tmp_path, monkeypatch):
    monkeypatch.setenv("LAMMPS_PLUGIN_PATH", environment()["LAMMPS_PLUGIN_PATH"])
    run = {"production_steps": 400, "bulk_steps": 500, "bulk_equilibration_steps": 300}
    run |= {"melt_steps": 200, "melt_K": 300.0, "barostat_steps": 200, "attempts": 1}
    write_run(tmp_path, order_parameter=ORDER, run=run, state={"temperatures_K": [100.0]})
    write_input(tmp_path, PUBLISHED.replace("AT=0.1 KAPPA=5000", "AT=-0.2 KAPPA=500"))
    output = pin(tmp_path, "run", "run.toml")
    assert output.index("line 11) begins at -0.2") < output.index("pinned-0100.0K-0: 980 steps")
    assert not [*tmp_path.rglob("COLVAR"), *tmp_path.rglob("cv.xyz")]
    solid, pinned = (read_job(tmp_path / "pin" / x) for x in ("solid-0100.0K", "pinned-0100.0K-0"))
    assert 0.6 < solid["q"].mean() < 0.9 and not solid["wall_1_eV"].any()
    assert pinned.n_members == 0 and pinned["wall_1_eV"].min() > 0
    bias_eV = pinned.kappa_eV / 2 * (pinned["q"] - pinned.center) ** 2
    np.testing.assert_allclose(pinned["bias_eV"], bias_eV, atol=1e-8)
    checkpoint = json.loads((tmp_path / "pin" / pinned.name / "checkpoint.json").read_text())
    assert checkpoint["version"] == 2


def test_a_folder_of_an_earlier_release_keeps_all_its_variables(tmp_path):
    write_input(tmp_path, f"v: VOLUME\ncv: FCCUBIC SPECIES=@mdatoms {SWITCH} ALPHA=27 MEAN")
    file = read(tmp_path, order_parameter=ORDER | {"value": "cv.mean"})
    assert "VOLUME" not in prepare_input(file).variable.biased(1.0, 0.5)
    (file.folder / "solid-0090.0K").mkdir(parents=True)
    (file.folder / "solid-0090.0K" / "job.json").write_text("{}")
    assert "VOLUME" in prepare_input(file).variable.biased(1.0, 0.5)


# --- Before the pinned run ------------------------------------------------------------------------

MODEL = Model()
KAPPA_EV = MODEL.kappa(1000.0)


def make_bulk(model=MODEL, n=400):
    return [bulk_job(model, kind, 1000.0, 1, n) for kind in ("solid", "liquid")]


def list_warnings(file, jobs, center=500.0):
    return [*forecast.list_warnings(prepare_input(file).variable, jobs, KAPPA_EV, center)]


@pytest.fixture
def file(tmp_path):
    return read(tmp_path, state={"temperatures_K": [1000.0]})


def test_good_bulk_runs_pass_in_silence(file):
    forecast.check_before_pinning(file, make_bulk(), KAPPA_EV, starts=True)
    assert not list_warnings(file, make_bulk())


@pytest.mark.parametrize(
    ("jobs", "kappa_eV", "said"),
    [
        (make_bulk(replace(MODEL, q_noise=3.75)), KAPPA_EV, "Q does not tell the phases apart"),
        (make_bulk(replace(MODEL, h=0.001)), KAPPA_EV, "are not a solid and its melt"),
        (make_bulk(), KAPPA_EV / 200, "leaves the linear window"),
    ],
)
def test_a_run_without_a_chance_does_not_begin(jobs, kappa_eV, said, file):
    with pytest.raises(QuorumError, match=f"no pinned run at 1000 K can pass: .*{said}"):
        forecast.check_before_pinning(file, jobs, kappa_eV, starts=False)


@pytest.mark.parametrize(
    ("name", "content"), [("pinned-1000.0K-0", '{"walls": []}'), ("any", "{}")]
)
def test_a_wrong_pressure_stops_a_new_run_but_not_a_stored_one(name, content, file):
    solid, liquid = make_bulk()
    jobs = [solid, changed(liquid, pzz_GPa=lambda p: p + 1)]
    forecast.check_before_pinning(file, jobs, KAPPA_EV, starts=False)
    with pytest.raises(QuorumError, match="pressure_GPa is .* in liquid-1000.0K"):
        forecast.check_before_pinning(file, jobs, KAPPA_EV, starts=True)
    (file.folder / name).mkdir(parents=True)
    (file.folder / name / "job.json").write_text(content)
    forecast.check_before_pinning(file, jobs, KAPPA_EV, starts=True)
    assert "cannot pass: pressure_GPa" in list_warnings(file, jobs)[0]


def test_what_may_still_turn_out_well_is_a_warning(file):
    forecast.check_before_pinning(file, make_bulk(n=20), KAPPA_EV, starts=True)
    assert "raise bulk_steps" in list_warnings(file, make_bulk(n=20))[0]
    assert "leaves the linear window" in list_warnings(file, make_bulk(), center=60.0)[0]
