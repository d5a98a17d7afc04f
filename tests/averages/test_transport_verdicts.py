"""The verdict on transport coefficients: runs that are too short, repeated, or of another flux."""

import json
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest
from scipy.signal import lfilter
from test_transport import KAPPA, axes, liquid_mixture, relaxing, table

import hangs
from lammps_tools import BIN
from quorum_md.analysis.transport import (
    CONDUCTIVITY,
    VISCOSITY,
    measure,
    runs_at_constant_energy,
    transport_of,
)
from quorum_md.analysis.transport.heat_flux import species_in
from quorum_md.base.files import with_digests
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs.departures import Departure

COMPUTES = """compute ke all ke/atom
compute pe all pe/atom
compute w all stress/atom NULL virial
compute flux all heat/flux ke pe w
"""
CURRENT, POWER = relaxing(np.random.default_rng(0), [5], [1], 3000)


def conductivity(*runs, **options):
    return measure(runs, CONDUCTIVITY, None, None, **options)


def write_log(path, commands="", columns=None, computes=COMPUTES, start=0):
    """A run of 100 atoms with the settings of `table`, and by default the heat flux `CURRENT`."""
    run = table(columns or axes(CURRENT))
    run.values[:, 0] += start
    head = f"LAMMPS (22 Jul 2025)\nunits metal\ntimestep 0.002\nfix 1 all nve\n{computes}{commands}"
    head += f"\nrun 1\n{' '.join(run.names)}"
    foot = "Loop time of 1 on 1 procs for 1 steps with 100 atoms"
    np.savetxt(path, run.values, "%.8g", header=head, footer=foot, comments="")
    return path


# --- Verdicts from the rows -----------------------------------------------------------------------


def test_long_runs_are_ok_and_short_ones_are_not():
    """Values that are ok lie within their errors, for runs of 3 to 1000 relaxation times."""
    verdicts, z = {}, []
    for time in (1, 3, 50, 300):
        for seed in range(12):
            current, power = relaxing(np.random.default_rng(seed), [time], [1], 1000)
            measured = conductivity(table(axes(current)))
            verdicts.setdefault(time, []).append(measured.verdict)
            assert bool(measured.doubts) == (measured.verdict != "ok")
            value, error = measured.values[0]
            if measured.verdict == "ok":
                z.append((value - KAPPA * power) / error)
            elif time == 50:
                assert measured.doubts[0].kind == "short_run"
            elif time == 3:  # by chance, in one of 200 such runs
                assert seed == 6 and error > value / 3 and len(measured.doubts) == 1
    assert verdicts[3].count("ok") == 11 and "ok" not in verdicts[50] + verdicts[300]
    assert verdicts[50].count("doubtful") >= 9 and verdicts[300].count("invalid") >= 9
    assert 0.6 < np.sqrt(np.mean(np.square(z))) < 1.5


@pytest.mark.parametrize(("every", "verdict"), [(2, "ok"), (15, "doubtful")])
def test_rare_rows(every, verdict):
    """With a row in three relaxation times, the sum over rows is 1.66 times the integral."""
    current, power = relaxing(np.random.default_rng(1), [5], [1], 60_000)
    measured = conductivity(table(axes(current[::every]), step=10 * every))
    value, error = measured.values[0]
    assert measured.verdict == verdict
    assert (abs(value - KAPPA * power) < 3 * error) == (verdict == "ok")
    assert all("print them more often" in str(doubt) for doubt in measured.doubts)


NOISE = np.random.default_rng(2).standard_normal((2, 3000))
ENERGIES = {"PotEng": -50 + NOISE[0], "TotEng": -40 + 0.02 * NOISE[1]}
OUTSIDE = Departure(500, 900, "atom 3 (Ar) has a neighbour at 1 Å")


@pytest.mark.parametrize(
    ("run", "verdict", "reason"),
    [
        (table(axes(CURRENT) | {"Temp": np.linspace(300, 310, 3000)}), "ok", ""),
        (table(axes(CURRENT) | {"Temp": np.linspace(300, 330, 3000)}), "doubtful", "300 to 330 K"),
        (table(axes(CURRENT) | ENERGIES), "ok", ""),
        (table(axes(CURRENT) | ENERGIES | {"TotEng": NOISE.sum(axis=0)}), "doubtful", "TotEng"),
        (table(axes(CURRENT + [0, 0.7, 0])), "invalid", "velocity all zero linear"),
        (replace(table(axes(CURRENT)), departures=(OUTSIDE,)), "invalid", "atom 3 (Ar)"),
    ],
    ids=["steady", "drift", "constant energy", "hidden thermostat", "moving box", "alarm"],
)
def test_faults_of_a_run(run, verdict, reason):
    measured = conductivity(run)
    assert measured.verdict == verdict and reason in "".join(map(str, measured.doubts[:1]))


@pytest.mark.parametrize(("period", "expected"), [(5, []), (15, ["short_run"])])
def test_a_solid_must_have_vibrated_often(period, expected):
    """The current looks the same in both runs. `period` is that of the temperature, in rows."""
    kelvins = (
        300
        + 10 * np.cos(2 * np.pi * np.arange(3000) / period)
        + 0.1 * lfilter([1, -1], [1, -1.6, 0.8], NOISE[0])
    )
    measured = conductivity(table(axes(CURRENT) | {"Temp": kelvins}))
    assert [x.kind for x in measured.doubts] == expected


def test_a_stress_that_stays_gives_no_viscosity():
    stress = dict(zip(("Pxy", "Pxz", "Pyz"), (CURRENT + [2, 0, 0]).T, strict=True))
    measured = measure([table(stress)], VISCOSITY, None, None)
    assert measured.verdict == "invalid" and "system is a liquid" in str(measured.doubts[0])


# --- Several runs ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "parts",
    [
        [(0, 3000), (0, 3000)],
        [(0, 1000), (0, 3000), (0, 2000)],  # jobs with one seed, of which some were killed
        [(0, 3000), (1000, 2000)],
        [(0, 3000), (0, 3000), (0, 3000)],
    ],
)
def test_a_run_counts_once(tmp_path, parts):
    logs = [
        write_log(tmp_path / f"log.{k}", columns=axes(CURRENT[a:b]))
        for k, (a, b) in enumerate(parts)
    ]
    once = transport_of([write_log(tmp_path / "log")])[CONDUCTIVITY]
    for given in (logs, logs[::-1], [*logs, logs[0]]):
        with pytest.warns(QuorumWarning, match="left out, as it is the same run as"):
            result = transport_of(given)[CONDUCTIVITY]
        assert (result.mean, result.sampling_error) == (once.mean, once.sampling_error)
        assert result.verdict == "ok" and result.origin.runs == once.origin.runs


def test_a_restart_from_an_earlier_step():
    first, longer, second = (
        table(axes(CURRENT[rows]), path=f"log.{k}")
        for k, rows in enumerate((slice(1500), slice(2000), slice(1500, None)))
    )
    overlapping, apart = conductivity(longer, second), conductivity(first, second)
    assert overlapping.values == apart.values and not apart.notes
    assert "its last rows are left out" in overlapping.notes[0]


def member_log(folder, k, model="", columns=None):
    """A log with a current of its own, by default from the model file of member k."""
    model = model or f"member-{k}.pt"
    current, _ = relaxing(np.random.default_rng(10 + k), [5], [1], 3000)
    digest = model.encode().hex().ljust(64, "0")
    commands = f"pair_style quorum {model}\n{with_digests({digest: model})}\npair_coeff * * W"
    computes = COMPUTES.replace("stress/atom", "centroid/stress/atom")
    columns = axes(current) | (columns or {})
    return write_log(folder / f"log.{k}.{model}", commands, columns, computes)


def test_the_origin_names_the_committee(tmp_path):
    mean, members = member_log(tmp_path, 9, "all.pt"), [[member_log(tmp_path, k)] for k in range(3)]
    for result in (*transport_of([mean], members).values(), transport_of([mean])[CONDUCTIVITY]):
        assert [*result.origin.models.values()] == ["all.pt"] and result.verdict == "ok"
    for logs in ([], members[0]):  # files of members are not those of a committee
        result = transport_of(logs, members)[CONDUCTIVITY]
        assert not result.origin.models and len(result.origin.runs) == 3
    ours, theirs = (
        transport_of([log], members)[CONDUCTIVITY]
        for log in (mean, member_log(tmp_path, 8, "other.pt"))
    )
    with pytest.raises(QuorumError, match="expected one committee"):
        ours - theirs


def test_members_differ_in_their_potential_alone(tmp_path):
    first, second = (member_log(tmp_path, k) for k in range(2))
    with pytest.raises(QuorumError, match="has another potential than .* after --member"):
        transport_of([first, second])
    with pytest.raises(QuorumError, match="is the same run as"):
        transport_of([], [[first], [second], [first]])
    others = {
        "has the model file of": member_log(tmp_path, 2, "member-0.pt"),
        "at 300 to 450 K": member_log(tmp_path, 3, columns={"Temp": np.full(3000, 450.0)}),
    }
    for reason, other in others.items():
        with pytest.warns(QuorumWarning, match=reason):
            result = transport_of([], [[first], [other]])[CONDUCTIVITY]
        assert result.verdict == "doubtful" and reason in result.reasons[0]


def test_the_verdict_of_a_member_reaches_the_report(tmp_path, capsys):
    wrong = write_log(tmp_path / "wrong", computes=COMPUTES.replace(" virial", ""))
    logs = member_log(tmp_path, 0), "--member", member_log(tmp_path, 1), "--member", wrong
    assert main(["transport", *map(str, logs), "--json", str(tmp_path / "k.json")]) == 0
    report = json.loads((tmp_path / "k.json").read_text())[CONDUCTIVITY]
    printed = capsys.readouterr()
    assert report["verdict"] == "invalid" and report["reasons"][0] in printed.err
    assert printed.out.count(", invalid") == 4


@pytest.mark.parametrize(
    "command",
    [
        "fix 2 all langevin 300 300 1 5",
        "fix 2 all temp/csld 300 300 1 5",
        "fix 2 all langevin/drude 300 1 5 1 1 6",
        "fix 2 all atom/swap 10 1 5 300 types 1 2",
        "pair_style hybrid/overlay lj/cut 7 dpd/tstat 300 300 7 5",
    ],
)
def test_runs_with_a_thermostat_are_named(tmp_path, command):
    driven = write_log(tmp_path / "driven", command, start=30_000)
    with pytest.raises(
        QuorumError, match=r"no 100 rows at constant energy \((fix 2|pair_style dpd)"
    ):
        transport_of([driven])
    both = write_log(tmp_path / "both")
    both.write_text(both.read_text() + driven.read_text())
    with pytest.warns(QuorumWarning, match="run 2 .* not at constant energy"):
        assert transport_of([both])[CONDUCTIVITY].verdict == "ok"


# --- The definition of the flux -------------------------------------------------------------------

BONDS, ANGLES = "bond_style harmonic", "bond_style harmonic\nangle_style harmonic"


@pytest.mark.parametrize(
    ("old", "new", "commands", "verdict", "reason"),
    [
        ("virial", "pair", "", "ok", ""),
        ("virial", "pair bond", BONDS, "ok", ""),
        ("stress/atom", "centroid/stress/atom", ANGLES, "ok", ""),
        (" virial", "", "", "invalid", "kinetic stress"),
        ("virial", "ke pair", "", "invalid", "kinetic stress"),
        ("stress/atom NULL virial", "centroid/stress/atom NULL", "", "invalid", "kinetic stress"),
        ("virial", "pair", BONDS, "invalid", "leaves out bond"),
        ("virial", "pair", "kspace_style pppm 1e-4", "invalid", "leaves out kspace"),
        ("virial", "pair bond", f"{BONDS}\nfix s all shake 1e-4 9 0 b 1", "invalid", "out fix"),
        ("pe/atom", "pe/atom pair", BONDS, "invalid", "compute pe leaves out bond"),
        ("", "", ANGLES, "doubtful", "centroid/stress/atom"),
        ("", "", "pair_style eam/alloy/opt", "ok", ""),
        ("", "", "pair_style hybrid/overlay eam zbl 1 2\npair_coeff * * zbl 9 9", "ok", ""),
        ("", "", "pair_style tersoff", "doubtful", "approximate flux for tersoff"),
        ("", "", "pair_style hybrid sw eam\npair_coeff * * sw Si.sw Si", "doubtful", "for sw"),
        ("stress/atom", "centroid/stress/atom", "pair_style deepmd x.pb", "ok", ""),
        ("flux all", "flux fluid", "", "doubtful", "group fluid"),
        ("w all", "w fluid", "", "doubtful", "compute w is of the group"),
        ("", "", "pair_style zero 5\nfix e all external pf/callback 1 1", "doubtful", "external"),
    ],
)
def test_computes_of_the_flux(tmp_path, old, new, commands, verdict, reason):
    log = write_log(tmp_path / "log", commands, computes=COMPUTES.replace(old, new))
    measured = conductivity(*runs_at_constant_energy([log]))
    assert measured.verdict == verdict and reason in "".join(map(str, measured.doubts))


def of_formula(path, formula, factor=1.0, **columns):
    """A log that prints the flux as variables; # in `formula` stands for the axis."""
    commands = [f"variable q{k} equal {formula.replace('#', str(k))}" for k in (1, 2, 3)]
    commands += ["variable area equal lx*ly", "variable unit equal 4*0.5"]
    return write_log(path, "\n".join(commands), axes(factor * CURRENT, "v_q{}") | columns)


@pytest.mark.parametrize(
    ("formula", "factor", "columns"),
    [
        ("c_flux[#]/vol*1.602e11", 1.602e8, {}),
        ('"v_unit * c_flux[#] / (v_area * lz)"', 2e-3, {}),
        ("c_flux[#]/(v_area*3.35)", 1 / 167.5, {"Lz": np.full(3000, 20.0)}),  # a sheet
        ("c_flux[#]/(PI*2^2*lz)", 1 / (80 * np.pi), {"Lz": np.full(3000, 20.0)}),  # a tube
    ],
)
def test_factors_are_undone(tmp_path, formula, factor, columns):
    with pytest.warns(QuorumWarning, match="refers to the volume of the box, 1000 Å³"):
        result = transport_of([of_formula(tmp_path / "log", formula, factor, **columns)])
    exact, _ = conductivity(table(axes(CURRENT))).values[0]
    assert result[CONDUCTIVITY].mean == pytest.approx(exact, rel=1e-4)


@pytest.mark.parametrize(
    "formula",
    [
        "c_flux[#]/(v_area*3.35)",  # without any edge among the columns
        "(c_flux[#]-c_flux[4])/vol",
        "c_flux[#]^2",
        "c_flux[#]+1",
        "c_flux[#]/temp",
        "c_flux[#]/0",
        "c_flux[#]/v_q1",
        "c_flux[#]/count(all)",
        "c_flux[1]/vol",
    ],
)
def test_other_formulas_are_refused(tmp_path, formula):
    with pytest.raises(QuorumError, match=r"no thermal conductivity, as .*v_q1.* print c_flux\[\*"):
        transport_of([of_formula(tmp_path / "log", formula)])


# --- Species --------------------------------------------------------------------------------------

ALLOY = "pair_style eam/alloy\npair_coeff * * AlCu.eam.alloy Al Cu\n"
BOX = "create_box 2 box\ncreate_atoms 1 box\n  create_atoms CPU = 0.001 seconds\n"
TWO = f"{BOX}set group top type 2\n"
DATA = """a data file

2 atoms
2 atom types
0 9 xlo xhi
0 9 ylo yhi
0 9 zlo zhi

Masses

1 27
2 63.5

Atoms # atomic

1 2 0 0 0
2 {} 3 3 3
"""


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (BOX + ALLOY, (1, True)),
        (f"{BOX}pair_coeff 1 1 0.01 3.4\npair_coeff 2 2 0.02 3.6", (1, True)),
        (f"{BOX}set group all type 2\n{ALLOY}", (1, True)),
        (f"{TWO}set type 1 type 2\n{ALLOY}", (1, True)),
        (f"{BOX}set type 1 type/ratio 2 0.0 5\n{ALLOY}", (1, True)),
        (f"{TWO}clear\nunits metal\nfix 1 all nve\n{BOX}{ALLOY}", (1, True)),
        (TWO + ALLOY.replace("Al Cu", "Cu Cu"), (1, True)),
        (f"{TWO}pair_coeff * * 0.01 3.4\nmass * 40", (1, True)),
        (f"read_data pure.data\n  read_data CPU = 0.1 seconds\n{ALLOY}", (1, True)),
        (f"{TWO}{ALLOY}{BONDS}", (1, True)),
        (TWO + ALLOY, (2, True)),
        (f"{BOX}set type 1 type/ratio 2 0.5 5\n{ALLOY}", (2, True)),
        (f"create_box 2 box\ncreate_atoms 1 box basis 2 2\n{ALLOY}", (2, True)),
        (f"{TWO}pair_coeff * * 0.01 3.4\nmass 1 40\nmass 2 84", (2, True)),
        (f"{TWO}pair_coeff 1 1 1 2\npair_coeff 2 2 1 3\nkspace_style pppm 1e-4", (2, True)),
        ("read_data mixed.data", (2, True)),
        (f"read_data missing.data\n{ALLOY}", (2, False)),
        (f"read_restart saved\n{ALLOY}", (2, False)),
        (f"{TWO}delete_atoms group some\n{ALLOY}", (2, False)),
    ],
)
def test_species_are_types_with_atoms(tmp_path, commands, expected):
    (tmp_path / "pure.data").write_text(DATA.format(2))
    (tmp_path / "mixed.data").write_text(DATA.format(1))
    (run,) = runs_at_constant_energy([write_log(tmp_path / "log", commands, axes(CURRENT[:100]))])
    assert species_in(run) == expected


def test_a_liquid_of_unknown_species(tmp_path, capsys):
    columns, _, power = liquid_mixture(np.random.default_rng(0), 8000, 0.0)
    pure = transport_of([write_log(tmp_path / "pure", BOX + ALLOY, columns)])[CONDUCTIVITY]
    assert pure.verdict == "ok" and abs(pure.mean - KAPPA * power) < 3 * pure.sampling_error
    log = str(write_log(tmp_path / "log", f"read_data missing.data\n{ALLOY}", columns))
    assert main(["transport", log]) == 0
    printed = capsys.readouterr()
    assert "K), doubtful" in printed.out and "--species 1 for a pure liquid" in printed.err
    assert main(["transport", log, "--species", "1"]) == 0
    assert str(pure) in capsys.readouterr().out
    for count, message in (("2", "2 kinds of atoms diffuse"), ("0", "--species")):
        assert main(["transport", log, "--species", count]) == 2
        assert message in capsys.readouterr().err


ARGON = f"""units metal
lattice fcc 5.75
region box block 0 3 0 3 0 3
create_box 2 box
create_atoms 1 box
mass 1 39.948
mass 2 83.8
pair_style lj/cut 7.0
pair_coeff 1 1 0.0104 3.40
pair_coeff 2 2 0.014 3.65
pair_modify shift yes
timestep 0.01
velocity all create 300 11 mom yes
fix 1 all nvt temp 200 110 1.0
run 3000
unfix 1
fix 1 all nve
{COMPUTES}
compute whole all stress/atom NULL
compute wrong all heat/flux ke pe whole
variable Jx equal c_flux[1]/(lx*ly*lz)
variable Jy equal c_flux[2]/(lx*ly*lz)
variable Jz equal c_flux[3]/(lx*ly*lz)
thermo_style custom step temp pe etotal vol c_wrong[*] c_flux[*] v_Jx v_Jy v_Jz
thermo 4
run 30000
"""


@pytest.mark.slow
def test_liquid_argon(tmp_path):
    """A run of this length gave 0.105 ± 0.016 W/(m K); with the kinetic stress it is half more."""
    (tmp_path / "in.argon").write_text(ARGON)
    command = [BIN / "lmp", "-in", "in.argon", "-screen", "none"]
    hangs.run(command, cwd=tmp_path, check=True, timeout=120)
    runs = runs_at_constant_energy([tmp_path / "log.lammps"])
    right, by_formula, wrong = (
        measure(runs, CONDUCTIVITY, x, None) for x in (None, "v_J", "c_wrong")
    )
    value, error = right.values[0]
    assert right.verdict == "ok" and 0.06 < value < 0.17
    assert abs(value - 0.105) < 3 * np.hypot(error, 0.016)
    assert by_formula.values[0][0] == pytest.approx(value, rel=1e-4) and not by_formula.notes
    assert wrong.verdict == "invalid" and wrong.values[0][0] > 1.15 * value


SILICON = f"""units metal
lattice diamond 5.44
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
mass 1 28.0855
pair_style tersoff
pair_coeff * * {{potential}} Si
timestep 0.002
velocity all create 1000 {{seed}} mom yes
fix 1 all nvt temp 500 500 0.2
run 2000
unfix 1
fix 1 all nve
{COMPUTES}
thermo_style custom step temp pe etotal vol c_flux[*]
thermo 2
run 2500
"""


@pytest.mark.slow
def test_five_ps_of_a_crystal_are_not_ok(tmp_path):
    """Runs of 200 ps give 4 W/(m K). Short ones give down to a tenth, with as small an error."""
    potential = Path(find_spec("lammps").origin).parent / "share/lammps/potentials/Si.tersoff"
    measured = []
    for seed in range(1, 7):
        (tmp_path / "in.si").write_text(SILICON.format(potential=potential, seed=seed))
        command = [BIN / "lmp", "-in", "in.si", "-screen", "none"]
        hangs.run(command, cwd=tmp_path, check=True, timeout=120)
        measured.append(conductivity(*runs_at_constant_energy([tmp_path / "log.lammps"])))
    assert sum(x.verdict == "ok" for x in measured) <= 1
    assert any("more than a third" in str(doubt) for x in measured for doubt in x.doubts)
