"""The input of `quorum pin`: errors are reported with table and key, before anything runs."""

import warnings

import numpy as np
import pytest

from pin_tools import LJ, PLUMED, read, write_run
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.order_parameters.pinned import named
from quorum_md.pinning.crystal import build_box
from quorum_md.pinning.jobs import Planned, planned_jobs
from quorum_md.pinning.prepare import cost, prepare_input, stages

WRONG = [
    ({"crystal": {"structur": "fcc"}}, r'\[crystal\]: structur: .*did you mean "structure"'),
    ({"crystal": {"structure": "fccc"}}, r'structure: "fccc" is not a known lattice'),
    ({"crystal": {"structure": None}}, r"\[crystal\]: structure: got .*expected one of"),
    ({"crystal": {"lattice_A": 0.545}}, r"lattice_A: got atoms at 0.39 Å.*in Å"),
    ({"crystal": {"interface": "1o0"}}, r'interface: got "1o0", expected Miller'),
    ({"crystal": {"interface": "10-20"}}, r'interface: got "10-20"'),
    ({"crystal": {"formula": "Kr"}}, r"\[potential\]: elements: got Ar, but the crystal has Kr"),
    ({"crystal": {"composition": {"Ar": 0.5, "Kr": 0.2}}}, r"composition: got .*that add up to 1"),
    ({"state": {"temperatures_K": "search"}}, r'temperatures_K: got "search"'),
    ({"state": {"temperatures_K": "find"}}, r"guess_K: got 0"),
    ({"state": {"temperatures_K": [90.0, -1.0]}}, r"temperatures_K: got \[90.0, -1.0\]"),
    ({"state": {"temperatures_K": [90.0, 90.01]}}, r"\[90.0, 90.01\], expected .* all different"),
    ({"state": {"pressure_bar": 1.0}}, r'did you mean "pressure_GPa"'),
    ({"potential": {"script": None}}, r"got none of the keys model and script"),
    ({"potential": {"engine": "lamps"}}, r'engine: got "lamps"; did you mean "lammps"'),
    ({"potential": {"engine": "i-pi", "script": None}}, r"got none of the keys model and script"),
    ({"potential": {"units": "lj"}}, r'units: got "lj"'),
    ({"potential": {"atom_style": "full"}}, r'atom_style: got "full"; expected one of atomic, cha'),
    ({"potential": {"script": "in.lk"}}, r"script: in.lk: cannot be read"),
    ({"run": {"production_steps": 0}}, r"production_steps: this key is missing"),
    ({"run": {"interval_steps": 50}}, r"interval_steps: got 50, expected at most a tenth"),
    (
        {"run": {"thermostat": "nose"}},
        r'thermostat: got "nose"; expected one of langevin, nose-hoover',
    ),
    ({"run": {"seeds": [1, 1]}}, r"seeds: got \[1, 1\]"),
    ({"pin": {"kappa_eV": -1.0}}, r"kappa_eV: got -1"),
    ({"pin": {"kappa": 1.0}}, r'kappa: .*did you mean "kappa_eV"'),
    ({"order_parameter": {"value": "cv.mean"}}, r"value: got .*expected a file in plumed"),
    (
        {"order_parameter": {"backend": "plumed"}},
        r'backend: got "plumed", expected a file in plumed',
    ),
    ({"order_parameter": {"plumed": "no.dat", "backend": "kernel"}}, r'backend: got "kernel"'),
    ({"order_parameter": {"plumed": "no.dat"}}, r"no.dat: cannot be read"),
    ({"order_parameter": {"rhok": [3, 3, 0]}}, r"rhok 3 3 0: got .* tell the phases apart"),
    ({"liquid": {"fractions": [0.5]}}, r"fractions: got a melt of other composition of one"),
    (
        {"liquid": {"fractions": [0.3333, 0.3334]}},
        r"fractions: got \[0.3333, 0.3334\], expected diff",
    ),
    (
        {"liquid": {"fractions": [0.3, 0.4], "temperatures_K": [[90.0]]}},
        r"\[liquid\]: temperatures_K: got .*, expected a list for each of the 2 fractions",
    ),
    (
        {"liquid": {"fractions": [0.3], "temperatures_K": [[90.0, 90.01]]}},
        r"temperatures_K: got \[90.0, 90.01\], expected .* all different",
    ),
    ({"liquid": {"fractions": [0.3], "temperatures_K": [90.0]}}, r"temperatures_K: got \[90.0\]"),
    ({"pin": {"control_kappas": [2.0, 2.0]}}, r"control_kappas: got \[2.0, 2.0\], expected differ"),
    ({"run": {"melt_K": -5.0}}, r"melt_K: got -5"),
    ({"state": {"tolerance_K": -1.0}}, r"tolerance_K: got -1"),
    ({"order_parameter": {"rhok": [8, 0, 2]}}, r"rhok: got a wave along z, \[8, 0, 2\]"),
    (
        {
            "crystal": {
                "structure": "zincblende",
                "formula": "GaAs",
                "composition": {"Ga": 0.6, "As": 0.4},
            },
            "potential": {"elements": ["Ga", "As"]},
        },
        r"composition: got it for a cell of GaAs",
    ),
    ({"output": {"time_limit": "1 h"}}, r'time_limit: got "1 h"'),
    ({"box": {"repeats": [3, 3]}}, r"repeats: got \[3, 3\]"),
    ({"box": {"repeats": [99999, 99999, 3]}}, r"\[box\]: got 1.2e\+11 atoms, expected at most"),
    ({"crystal": {"formula": "Ar99999999999"}}, r'formula: got "Ar99999999999"'),
]


TYPED = [
    {"crystal": {"formula": "ar", "structure": "FCC"}},
    {"crystal": {"structure": None, "Structure": "fcc"}},
    {"potential": {"elements": "AR"}},
    {"state": {"temperatures_K": "90 K"}},
    {"state": {"temperatures_K": 90}},
    {"run": {"thermostat": "Langevin", "seeds": "1"}},
]


@pytest.mark.parametrize("tables", TYPED, ids=str)
def test_the_same_input_as_people_type_it(tables, tmp_path):
    plain = read(tmp_path).settings
    assert read(tmp_path, **tables).settings == plain


@pytest.mark.parametrize(("tables", "said"), WRONG, ids=lambda one: str(one)[:40])
def test_wrong_inputs(tables, said, tmp_path):
    with pytest.raises(QuorumError, match=said) as error:
        prepare_input(read(tmp_path, **tables))
    assert "\n" not in str(error.value) and not (tmp_path / "pin").exists()


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (LJ + "fix 1 all nve\n", "line 7: `fix` is done by quorum pin"),
        ("units lj\n" + LJ, "line 1: `units` is done by quorum pin"),
        (LJ + 'if "1 > 0" then "fix 1 all nve"\n', "line 7: `fix` is done by quorum pin"),
        (LJ + "include more.inc\n", "more.inc, line 2: `run` is done by quorum pin"),
        (LJ + 'if "1 > 0" then "newton off"\n', "line 7: `newton` must come before the box"),
        (LJ.replace("pair_style", "# pair_style"), "has no `pair_style`"),
        (LJ.replace("timestep", "# timestep"), "has no `timestep`"),
    ],
)
def test_wrong_scripts(text, said, tmp_path):
    file = read(tmp_path)
    (tmp_path / "in.lj").write_text(text)
    (tmp_path / "more.inc").write_text("# nothing\nrun 0\n")
    with pytest.raises(QuorumError, match=said):
        prepare_input(file)


def test_a_wrong_unit_of_length_is_refused(tmp_path):
    """A PLUMED input without UNITS is in nm, so lengths meant as Å are ten times too long."""
    write_run(tmp_path)
    good = PLUMED.replace("1-500", "1-384")
    (tmp_path / "plumed.dat").write_text(good)
    order = {"plumed": "plumed.dat", "value": "cv.mean"}
    ready = prepare_input(read(tmp_path, order_parameter=order))
    assert ready.values[0] > 0.5 and ready.values[1] < 0.3
    for text in (
        good.replace("D_0=4.0860 D_MAX=5.1075", "D_0=0.4086 D_MAX=0.51075"),  # of nm, read as Å
        good.replace("LENGTH=A", "LENGTH=um"),  # no atom is within a tenth of a cut-off
    ):
        (tmp_path / "plumed.dat").write_text(text)
        with pytest.raises(QuorumError, match="LENGTH|half the distance of an atom|cutoffs"):
            prepare_input(read(tmp_path, order_parameter=order))


@pytest.mark.parametrize(("factor", "said"), [(0.6, "1.[46]"), (1.5, "0.[67]"), (1.05, "")])
def test_cutoffs_of_another_crystal(tmp_path, factor, said):
    """An input for copper is used for argon: the message gives the lengths that would fit."""
    write_run(tmp_path)
    switch = f"D_0={factor * 4.086:.4f} D_MAX={factor * 5.1075:.4f}"
    text = PLUMED.replace("1-500", "1-384").replace("D_0=4.0860 D_MAX=5.1075", switch)
    (tmp_path / "plumed.dat").write_text(text)
    file = read(tmp_path, order_parameter={"plumed": "plumed.dat", "value": "cv.mean"})
    with warnings.catch_warnings():
        warnings.simplefilter("error", QuorumWarning)
        if said:  # an error where the phases cannot be told apart
            words = f"another crystal: with all lengths times {said} crystal"
            with pytest.raises((QuorumError, QuorumWarning), match=words):
                prepare_input(file)
        else:
            prepare_input(file)


@pytest.mark.parametrize(
    ("structure", "lattice_A", "action", "first"),
    [("fcc", 5.45, "Q6", 3.85), ("fcc", 5.45, "Q4", 3.85), ("bcc", 4.3, "Q6", 4.0)],
)
def test_the_right_first_shell_is_no_other_crystal(tmp_path, structure, lattice_A, action, first):
    write_run(tmp_path)
    switch = f"SWITCH={{CUBIC D_0={1.08 * first:.3f} D_MAX={1.3 * first:.3f}}}"
    text = f"UNITS LENGTH=A ENERGY=eV\ncv: {action} SPECIES=@mdatoms {switch} MEAN\n"
    (tmp_path / "plumed.dat").write_text(text)
    crystal = {"structure": structure, "lattice_A": lattice_A}
    order = {"plumed": "plumed.dat", "value": "cv.mean"}
    with warnings.catch_warnings():
        warnings.simplefilter("error", QuorumWarning)
        prepare_input(read(tmp_path, crystal=crystal, order_parameter=order))


def test_all_atoms_of_an_element_or_none(tmp_path):
    """A list of another box's atoms is refused; all atoms of one of two elements are allowed."""
    write_run(tmp_path, box={"repeats": [3, 3, 4]})
    path, order = tmp_path / "plumed.dat", {"plumed": "plumed.dat", "value": "cv.mean"}
    path.write_text(PLUMED.replace("1-500", "1-100"))
    with pytest.raises(QuorumError, match=r"counts 100 of 144 Ar, .* write SPECIES=1-144, or"):
        prepare_input(read(tmp_path, order_parameter=order, box={"repeats": [3, 3, 4]}))
    salt = {"structure": "rocksalt", "formula": "ArKr", "lattice_A": 7.7}
    file = read(
        tmp_path, crystal=salt, order_parameter=order, box={"repeats": [2, 2, 3]},
        potential={"elements": ["Ar", "Kr"]},
    )  # fmt: skip
    symbols = build_box(file).atoms.symbols
    argon = ",".join(str(k + 1) for k, one in enumerate(symbols) if one == "Ar")
    path.write_text(PLUMED.replace("1-500", argon).replace("4.0860", "6").replace("5.1075", "7"))
    prepare_input(file)


def test_values_of_plumed_inputs(tmp_path):
    path = tmp_path / "plumed.dat"
    path.write_text(PLUMED)
    assert named(path).value == "cv.mean"  # the only one
    with pytest.raises(QuorumError, match=r'got "cv.meen"; did you mean "cv.mean"'):
        named(path, "cv.meen")
    path.write_text(PLUMED + "PRINT ARG=cv.mean FILE=COLVAR\n")
    assert "COLVAR" not in named(path).biased(0.5, 0.25)  # all jobs would write it
    path.write_text(PLUMED + "v: VOLUME\nres: RESTRAINT ARG=v AT=0.5 KAPPA=1\n")
    with pytest.raises(QuorumError, match="line 4: is a bias; remove RESTRAINT"):
        named(path, "cv.mean")
    path.write_text(PLUMED.replace("ENERGY=eV", "ENERGY=kj/mol"))
    text = named(path).biased(0.5, 0.25)
    kappa = float(text.split("KAPPA=")[1].split()[0])
    assert kappa == pytest.approx(0.5 * 96.485, rel=1e-4) and "AT=0.25" in text


def test_gradient_of_a_plumed_value(tmp_path):
    """By the bias of the native backend, against finite differences."""
    path = tmp_path / "plumed.dat"
    path.write_text(PLUMED.replace("1-500", "1-384"))
    variable = named(path)
    atoms = build_box(read(tmp_path)).atoms
    atoms.rattle(0.3, seed=1)
    _, gradient = variable.evaluate(atoms)
    direction = np.random.default_rng(2).normal(size=(len(atoms), 3))
    found = []
    for step in (1e-4, -1e-4):
        moved = atoms.copy()
        moved.positions += step * direction
        found.append(variable.evaluate(moved)[0])
    assert (found[0] - found[1]) / 2e-4 == pytest.approx((gradient * direction).sum(), rel=1e-5)


def test_without_the_plugin(tmp_path, monkeypatch):
    """A missing plugin is reported before the first step, also by --plan."""
    write_run(tmp_path)
    (tmp_path / "plumed.dat").write_text(PLUMED.replace("1-500", "1-384"))
    order = {"plumed": "plumed.dat", "value": "cv.mean"}
    ready = prepare_input(read(tmp_path, order_parameter=order))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv("LAMMPS_PLUGIN_PATH", raising=False)  # an earlier run may have set it
    with pytest.raises(QuorumError, match="is not built; run `quorum lammps build`"):
        cost(ready, None)


def test_jobs_and_stages(tmp_path):
    """What a run consists of, and that all stages are whole intervals."""
    file = read(
        tmp_path,
        state={"temperatures_K": [90.0, 100.5]},
        run={"seeds": [1, 7], "production_steps": 333},
        pin={"control_kappas": [2.0]},
    )
    bulk, pinned = planned_jobs(file)[:4], planned_jobs(file)[4:]
    assert [job.name for job in bulk] == [
        "liquid-0090.0K", "solid-0090.0K", "liquid-0100.5K", "solid-0100.5K",
    ]  # fmt: skip
    assert [job.name for job in pinned[:3]] == [
        "pinned-0090.0K-0", "pinned-0090.0K-1", "pinned-0090.0K-0-kappa2x",
    ]  # fmt: skip
    assert len(pinned) == 6
    ready = prepare_input(file)
    for job in (Planned("solid", 90.0), Planned("liquid", 90.0), pinned[0]):
        plan = stages(ready, job, 0.1, 5.0)
        assert all(one.steps % 10 == 0 and one.steps > 0 for one in plan)
        assert [one.recorded for one in plan] == [False] * (len(plan) - 1) + [True]
        assert plan[-1].temperature_K == 90.0
    assert plan[-1].box == plan[-2].box == "z" and plan[-1].kappa_eV == 0.1
    assert plan[1].n_held == ready.box.n_held and plan[-1].n_held == 0


def test_find_begins_around_the_guess(tmp_path):
    file = read(tmp_path, state={"temperatures_K": "find", "guess_K": 100.0, "spread": 0.02})
    assert file.settings.state.first_K == (98.0, 102.0)
