"""The alarm of pair_style quorum, against that of Python, and what reads its lines."""

import json
import re
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.data import covalent_radii

from alarm_tools import ELEMENTS, alloy, range_of, with_free_atom, with_range
from lammps_tools import environment, run_lammps, write_data
from quorum_md.analysis.free_energy import free_energies_of
from quorum_md.base.native import source_folder
from quorum_md.cli import main
from quorum_md.models import alarm as models_alarm
from quorum_md.models import load_potential
from quorum_md.models.data_range import DataRange, ElementRange
from quorum_md.runs.lammps.script import SCALED
from quorum_md.runs.records import read_records, write_records
from remd_tools import remd, write_run

SETUP = """
clear
units {units}
read_data {data}
pair_style {style}
pair_coeff * * {sub} Nb Mo Ta W
neighbor 1.0 bin
thermo 100
"""
LINE = r"quorum: the run is outside the data of the model at step (\d+): (.*)"


def setup(data, style, units="metal"):
    return SETUP.format(data=data, style=style, units=units, sub="quorum" * ("hybrid" in style))


def warnings_of(run):
    return [
        line for line in run.output.splitlines() if "extrapolated beyond the training data" in line
    ]


@pytest.fixture(scope="module")
def cold(tmp_path_factory):
    """nbmotaw as if its data were slightly shaken crystals."""
    text = range_of("nbmotaw", [alloy(seed=seed) for seed in range(4)]).text()
    return with_range("nbmotaw", tmp_path_factory.mktemp("cold") / "cold.pt", text)


def test_constants_are_those_of_python():
    text = (source_folder() / "model" / "alarm.h").read_text()
    names = "EVERY LOOKS SHARE OUTSIDE FAR CONTACT STRETCH LEAST_DENSITIES CONDENSED_NEIGHBOURS"
    for name, value in {x: getattr(models_alarm, x) for x in names.split()}.items():
        written = re.search(rf"{name}(?:\[\])? = ({{.*?}}|[^,;]*)", text)[1].strip("{}")
        assert [float(x) for x in written.split(",")] == np.ravel(value).tolist(), name
    radii = re.search(r"RADII_A = {(.*?)}", text, re.DOTALL)[1].split(",")
    assert [float(x) for x in radii] == covalent_radii.tolist()


def test_findings_are_those_of_python_on_two_ranks(cold, tmp_path):
    """Each look is a run of its own, so that the log has all findings."""
    later = with_range("nbmotaw", tmp_path / "later.pt", "format 2")
    rows = {42: ElementRange(0, 0, 0, 3.5, 1.0)}  # the others have the limits without data
    dense = with_range("nbmotaw", tmp_path / "dense.pt", DataRange(5.0, rows).text())
    pair = alloy()
    pair.positions[1] = pair.positions[0] + [0.7, 0.7, 0.6]
    cases = [  # structure, model, style, units, displacement in Å before each look, looks
        (alloy(), cold, "quorum {}", "metal", 0.07, 14),
        (alloy(), cold, "quorum {}", "real", 0.07, 14),
        (alloy(), cold, "quorum {} members off", "metal", 0.12, 14),
        (alloy(lattice_A=3.0), dense, "quorum {}", "metal", 0.0, 6),
        (with_free_atom(), cold, "quorum {} kernel off", "metal", 0.01, 1),
        (with_free_atom((4, 4, 4)), later, "hybrid/overlay quorum {}", "metal", 0.01, 1),
        (pair, "nbmotaw", "quorum {}", "metal", 0.01, 1),
    ]
    script = ""
    for k, (atoms, model, style, units, step_A, n_looks) in enumerate(cases):
        write_data(tmp_path / f"{k}.data", atoms, ELEMENTS)
        script += f"log {k}.log\n{setup(f'{k}.data', style.format(model), units)}"
        for n in range(1, n_looks + 1):
            script += f"""displace_atoms all random {step_A} {step_A} {step_A} {n} units box
                reset_timestep {100 * n - 1}
                run 1 post no
                write_dump all custom {k}.dump id element x y z modify append yes sort id &
                    element Nb Mo Ta W format float %.15g
            """
    run = run_lammps(script, tmp_path, 2)

    kinds, firsts, starts = set(), [], []
    for k, (_, model, style, *_) in enumerate(cases):
        potential, history, expected = load_potential(model), models_alarm.History(), []
        alarm = models_alarm.alarm_of("m", potential.data_range, "warn")
        for n, atoms in enumerate(ase.io.read(tmp_path / f"{k}.dump", ":"), 1):
            members_eV = potential.evaluate(atoms)[0].atom_member_energies_eV
            look = alarm.look(atoms, None if "members off" in style else members_eV)
            if history.is_outside(look):
                _, atom, rest = look.finding.replace("Å", "Angstrom").split(" ", 2)
                expected.append((str(100 * n), f"atom {int(atom) + 1} {rest}"))
                kinds.add(rest.split()[3])
        assert re.findall(LINE, (tmp_path / f"{k}.log").read_text()) == expected, k
        firsts.append(f"WARNING: pair_style quorum: {models_alarm.left_at(*expected[0])}")
        starts.append(int(expected[0][0]))
    assert min(starts[:4]) >= 500 and starts[4:] == [100] * 3  # by their share, and by one atom
    assert kinds == {"large", "few", "many", "close"}
    assert [line.rpartition(" (")[0] for line in warnings_of(run)] == firsts


def test_trial_moves_minimisation_and_other_models_raise_no_alarm(tmp_path, lj_file):
    write_data(tmp_path / "slab.data", with_free_atom()[:-1], ELEMENTS)
    write_data(tmp_path / "free.data", with_free_atom(), ELEMENTS)
    trials = [  # into the vacuum, and on top of other atoms
        "widom 100 8 1 7 300",
        "gcmc 100 8 0 1 7 300 -1000 0.1 min 15",
        "atom/swap 100 4 7 300 types 1 2",
        "quorum/swap 100 4 7 300",
    ]
    script = "".join(
        f"{setup('slab.data', 'quorum nbmotaw outside stop')}reset_timestep 99\n"
        f"fix mc all {fix}\nrun 10\n"
        for fix in trials
    )
    script += setup("free.data", "quorum nbmotaw outside stop")
    script += (
        "run 0\nmin_style sd\nmin_modify dmax 0.001\nminimize 0 0 110 1000\nprint reached=$(step)\n"
    )
    script += setup("free.data", "quorum nbmotaw outside ignore") + "run 100\n"
    script += setup("free.data", f"quorum {lj_file}").replace("Nb Mo Ta W", "Ar Ar Ar Ar")
    run = run_lammps(script + "run 100\n", tmp_path)
    assert "reached=110" in run.output and not warnings_of(run)


def test_stop_writes_all_atoms_of_two_ranks_beside_a_file_of_that_name(tmp_path):
    atoms = with_free_atom((3, 3, 3))
    atoms.set_cell(atoms.cell + [[0, 0, 0], [0.5, 0, 0], [0, 0, 0]])
    write_data(tmp_path / "free.data", atoms, ELEMENTS)
    (tmp_path / "outside-100.extxyz").write_text("mine")
    script = "processors 2 1 1\n" + setup("free.data", "quorum nbmotaw outside stop")[7:]
    run = run_lammps(script + "run 200\n", tmp_path, 2, check=False)
    (error,) = run.errors
    assert (
        f"extrapolated beyond the training data at step 100: atom 54 ({atoms[53].symbol}) has"
        in error
    )
    assert run.code and "(the frame is in outside-100-2.extxyz)" in error
    frame = ase.io.read(tmp_path / "outside-100-2.extxyz")
    np.testing.assert_allclose(frame.positions, atoms.positions, atol=1e-7)
    np.testing.assert_allclose(frame.cell, atoms.cell, atol=1e-9)
    assert list(frame.symbols) == list(atoms.symbols) and frame.pbc.all()
    assert frame.arrays["id"][frame.arrays["outside"]].tolist() == [54]
    assert (tmp_path / "outside-100.extxyz").read_text() == "mine"


def test_reweight_tells_whether_the_averaged_frames_were_outside(tmp_path, capsys, monkeypatch):
    """An atom is pulled out of a slab from step 110 to 210, and put back; later for good."""
    monkeypatch.chdir(tmp_path)
    write_data(tmp_path / "slab.data", with_free_atom()[:-1], ELEMENTS)
    script = f"""log log.lammps{setup("slab.data", "quorum nbmotaw")}
        group one id 14
        group rest subtract all one
        velocity rest create 600 1
        fix bath rest nvt temp 600 600 0.1
        variable z atom 5.36+12*((step>110)*(step<210)+(step>1610))
        fix pull one set 10 1 atom 14 z v_z
        compute members all pair quorum
        thermo_style custom step pe c_members[*]
        thermo_modify format float %.15g
        thermo 10
        run 1300
        run 300
        thermo_modify warn ignore
        run 200
        run 300 pre no
    """
    assert len(warnings_of(run_lammps(script, tmp_path))) == 1

    def reweight(*options):
        main(["reweight", "log.lammps", "--json", "r.json", *options])
        report = json.loads(Path("r.json").read_text())
        stretches = [(x["step"], x["end_step"]) for x in report["inputs"]["outside_data"]]
        return stretches, report, " ".join(capsys.readouterr().out.split())

    stretches, report, text = reweight("--runs", "1,2", "--discard", "0", "--record", "r.h5")
    assert stretches == [(200, 300)] and "run longer" not in text
    assert (
        "invalid PotEng: the run extrapolated beyond the training data at step 200: atom 14 ("
        in text
    )
    assert report["inputs"]["outside_data"][0]["atom"] == 14
    assert {x["verdict"] for x in report["observables"]} == {"invalid"}
    assert read_records("r.h5", discard=0)[0].reweight("PotEng").verdict == "invalid"
    stretches, _, text = reweight("--runs", "1,2", "--discard", "30")
    assert not stretches and "invalid PotEng: the run extrapolated" not in text
    assert "from step 200 (atom 14" in text
    stretches, _, text = reweight("--runs", "2")
    assert not stretches and "run 1, which is not averaged, extrapolated beyond" in text
    assert reweight("--runs", "4", "--discard", "0.8")[0] == [(1900, 2101)]


@pytest.mark.slow
def test_records_of_a_replica_exchange_know_the_state_that_left(cold, tmp_path, monkeypatch):
    for name, value in environment().items():
        monkeypatch.setenv(name, value)
    write_run(
        tmp_path,
        "units metal\nread_data box.data\nvelocity all create ${temperature} ${seed}",
        f"pair_style quorum {cold}\npair_coeff * * Nb Mo Ta W\n"
        "fix move all nvt temp ${temperature} ${temperature} 0.05",
        states={"temperatures_K": [50, 2500]},
        lammps={"elements": ELEMENTS},
        exchange={"attempts": 30, "steps": 30},
        checkpoint={"every": 30},
    )
    write_data(tmp_path / "box.data", alloy(rattle_A=0.0), ELEMENTS)
    said = remd(tmp_path)
    assert (
        said.count(
            "warning: state 1 (2500 K): the run extrapolated beyond the training data at step"
        )
        == 1
    )
    assert "warning: state 1 (2500 K): the run extrapolated" in remd(tmp_path, 1, "--status")
    cool, hot = read_records(next(tmp_path.glob("*/records.h5")), discard=0)
    assert not cool.departures and hot.reweight("potential").reason_kinds[0] == "outside_data"
    for run, is_outside in ((cool, False), (hot, True)):
        write_records(tmp_path / "state.h5", [run])
        energies = free_energies_of([tmp_path / "state.h5"])
        assert ("outside_data" in energies.reason_kinds) == is_outside


def test_the_log_has_the_scale_of_a_member(tmp_path):
    main(["import", "nbmotaw3", "--member", "0", "--scale", "0.4", "-o", str(tmp_path / "one.pt")])
    write_data(tmp_path / "free.data", with_free_atom(), ELEMENTS)
    run_lammps(f"log own.log\n{setup('free.data', 'quorum one.pt')}run 0\n", tmp_path)
    assert f"  {SCALED} 0.4\n" in (tmp_path / "own.log").read_text()


@pytest.mark.slow
def test_files_with_several_models_and_atoms_of_other_styles(cold, tmp_path):
    one, safe, two = (tmp_path / f"{name}.pt" for name in ("one", "safe", "two"))
    main(["import", "nbmotaw", "--member", "0", "-o", str(one)])
    main(["baseline", "nbmotaw", str(one), "--sigma", "1", "-o", str(safe)])
    main(["import", str(cold), "nbmotaw", "-o", str(two)])
    atoms = with_free_atom()
    atoms.symbols[atoms.symbols == "W"], atoms.symbols[15] = "Ta", "W"
    write_data(tmp_path / "free.data", atoms, ELEMENTS)
    step = "reset_timestep 99\nrun 1\n"
    script = (
        setup("free.data", f"quorum {safe}") + step + setup("free.data", f"quorum {two}") + step
    )
    hybrid = setup("free.data", "hybrid quorum nbmotaw zero 3").replace("Ta W", "Ta NULL")
    run = run_lammps(f"{script}{hybrid}pair_coeff * 4 zero\n{step}", tmp_path)
    least = [re.search(r"atom 16 \(W\) .* at least ([\d.]+)", x)[1] for x in warnings_of(run)]
    assert least == ["0.0618", f"{load_potential(cold).data_range.elements[74].least_density:.3g}"]
