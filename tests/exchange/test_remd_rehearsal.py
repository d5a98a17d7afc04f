"""`quorum remd` judges its scripts by what they do to the loaded systems."""

import json
import sys
from dataclasses import replace

import numpy as np
import pytest

import forked
from quorum_md.base.files import read_json
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.exchange.check import try_states
from quorum_md.exchange.input import check_scripts, read_remd
from quorum_md.lammps import plugin
from quorum_md.runs.ensemble_checks import check_ensemble
from quorum_md.runs.read import read_records
from quorum_md.runs.sampling import Sampling
from remd_tools import box, change, environment, remd, rows, write_run

PAIR = "pair_style morse 3.3\npair_coeff * * 0.35 1.5 2.55\ntimestep 0.004\n"
BATH = "fix bath all langevin ${temperature} ${temperature} 0.1 ${seed}\n"
NVT = f"fix move all nve\n{BATH}"
FOLLOWING = NVT.replace("${temperature} ", "v_t ", 1)
P = "${pressure} ${pressure} 1"
SWAP = "fix mc all quorum/swap 10 5 ${chain_seed} ${temperature}"
ATOM_SWAP = "fix mc all atom/swap 10 5 ${chain_seed} ${temperature} types 1 2"
ALLOY = box("2 2 2")
# another arrangement in every replica
RANDOM = ALLOY.replace("type/ratio 2 0.5 4", "type/subset 2 16 ${seed}")
TERNARY = (
    ALLOY.replace("create_box 2", "create_box 3").replace("type/ratio 2 0.5 4", "{}")
    + "mass 3 107.87\n"
).replace("velocity", "# velocity")
EXPANDED = ALLOY.replace("fcc 3.6", "fcc $(3.6*(1+2e-5*v_temperature))")
TILTED = EXPANDED.replace("block 0 2 0 2 0 2", "prism -.1 1.9 -.1 1.9 -.1 1.9 1 0 0")
LONGER = ALLOY + "change_box all z scale $(1+0.01*v_replica) remap\n"
BOTTOM = "region low block INF INF INF INF INF 0.1\ngroup low region low\n"
BOTTOM += "group top subtract all low\nvelocity low set 0 0 0\n"
RATTLED = "displace_atoms {} random 0.1 0.1 0.1 ${{seed}} units box\n"
REGION = "region r block 0 3 0 3 0 1\n"
CHARGED = ALLOY.replace("metal", "metal\natom_style charge")


def write(folder, structure, script, pressure_GPa=None, **tables):
    states = {"temperatures_K": [600, 660], "pressure_GPa": pressure_GPa} | tables.pop("states", {})
    elements, pair = ["Cu", "Ni"], PAIR
    if "quorum/swap" in script:  # it needs a model
        plugin.build()
        elements = ["Nb", "Mo", "Ta"][: 2 + ("create_box 3" in structure)]
        pair = f"pair_style quorum nbmotaw\npair_coeff * * {' '.join(elements)}\n"
    lammps = {"elements": elements} | tables.pop("lammps", {})
    return write_run(folder, structure, pair + script, states=states, lammps=lammps, **tables)


def check(folder, *arguments, **tables):
    write(folder, *arguments, **tables)
    return try_states(check_scripts(read_remd(str(folder / "run.toml"))))


def ternary(second, third):
    words = f"type/subset 3 8 {third}\nset type 1 type/subset 2 12 {second}"
    return TERNARY.replace("{}", words)


# structure, script, pressure, and words of the refusal
UNEQUAL = {
    "composition": (ALLOY.replace("/ratio 2 0.5 4", "/fraction 2 .5 ${seed}"), NVT, None, "compos"),
    "masses": (ALLOY + "mass 1 $(60+v_replica)", NVT, None, "their masses (16 and 0 atoms"),
    "volume": (EXPANDED, NVT, None, "the edge x of the cell in Å (7.2864 and 7.29504)"),
    "fixed edges": (EXPANDED, f"fix move all nph z {P}\n{BATH}", 0, "the edge x of the cell"),
    "shape": (LONGER, f"fix move all nph iso {P}\n{BATH}", 0, "the ratio z/y"),
    "coupled": (LONGER, f"fix move all nph aniso {P} couple yz\n{BATH}", 0, "the ratio z/y"),
    "tilt": (TILTED, f"fix move all nph aniso {P} scalexy no\n{BATH}", 0, "the tilt xy"),
    "arrangement": (RANDOM, NVT, None, "the arrangement of atoms that do not swap"),
    "rattled": (RANDOM + RATTLED.format("all"), NVT, None, "the arrangement"),
    "no trials": (RANDOM, NVT + ATOM_SWAP.replace("10 5", "10 0"), None, "the arrangement"),
    "third type": (ternary(1, "${seed}"), f"{NVT}{SWAP} types 1 2", None, "the arrangement"),
    "pairs": (ternary(1, "${seed}"), f"{NVT}{SWAP} pairs 1 2 1.0", None, "the arrangement"),
    "layer": (RANDOM + BOTTOM, NVT + SWAP.replace("all", "top"), None, "the arrangement"),
    "region": (RANDOM, f"{NVT}region r block 0 1 0 2 0 2\n{SWAP} region r", None, "arrangement"),
    "resting": (
        ALLOY + BOTTOM + RATTLED.format("all"),
        NVT.replace("all", "top"),
        None,
        "the positions of 8 fixed atom(s)",
    ),
    "without force": (
        ALLOY + BOTTOM + RATTLED.format("all"),
        f"{NVT}fix hold low setforce NULL NULL 0",
        None,
        "the positions of 8 fixed atom(s)",
    ),
    "charges": (CHARGED + "set atom 1 charge $(v_replica)", NVT, None, "with `variables` in"),
}
UNSOUND = {
    "stress": (f"fix move all nph x 0 0 1 y 0 0 1 z {P}\n{BATH}", 0.4, "0 GPa on x, expected 0.4"),
    "shear": (
        f"change_box all triclinic\nfix move all nph aniso {P} xy 100 100 1\n{BATH}",
        0,
        "0.01 GPa on xy, expected 0 GPa",
    ),
    "unit": (f"fix move all nph iso 1 1 1\n{BATH}", 1, "0.0001 GPa on x, expected 1 GPa"),
    "no barostat": (NVT, 0, "has pressure_GPa, but no barostat"),
    "no pressure": (f"fix move all nph iso 0 0 1\n{BATH}", None, "pressure_GPa is missing"),
    "one temperature": ("fix move all nvt temp 600 600 1", None, "(660 K): the thermostat is at 6"),
    "formula": (
        "variable t equal 2*v_temperature\n" + FOLLOWING,
        None,
        "the thermostat is at 1200 K",
    ),
    "cold swaps": (NVT + SWAP.replace("${temperature}", "300"), None, "(quorum/swap) at 300 K"),
    "berendsen": (f"{NVT}fix b all temp/berendsen 9 9 0.1", None, "does not sample the canonical"),
    "no thermostat": ("fix move all nve", None, "constant energy"),
    "sgc": (f"{NVT}{SWAP} sgc 0 0.3", None, "changes the composition"),
    "vcsgc": (f"{NVT}{SWAP} vcsgc 9 .5 .5", None, "changes the composition"),
    "sgcmc": (NVT + "fix mc all sgcmc 1 0.1 ${temperature} 0.3", None, "changes the composition"),
    "semi-grand": (f"{NVT}{ATOM_SWAP} semi-grand yes mu 0 0", None, "changes the composition"),
    "gjf": ("fix bath all gjf ${temperature} ${temperature} 0.2 12345", None, "write ${seed}"),
    "old noise": (NVT.replace("${seed}", "${chain_seed}"), None, "noise after every checkpoint"),
    "one seed": (NVT + BATH.replace("bath", "b"), None, "has the random numbers of fix bath"),
    "one chain": (
        f"{NVT}{ATOM_SWAP}\n{ATOM_SWAP.replace('mc', 'b')}",
        None,
        "has the random numbers of fix mc",
    ),
    "hidden seed": ("variable s index 7\n" + NVT.replace("${seed}", "$s"), None, "write ${seed}"),
    "csvr": (NVT + "fix b all temp/csvr 300 300 0.1 ${seed}", None, "(temp/csvr) at 300 K"),
    "same trials": (NVT + SWAP.replace("${chain_seed}", "7"), None, "the same trials in several"),
    "new chain": (NVT + SWAP.replace("chain_seed", "seed"), None, "write ${chain_seed}"),
    "strain": (f"change_box all z scale 1.01 remap\n{NVT}", None, "changes the box again"),
    "reset box": (
        f"change_box all z final 0 7.3 remap units box\nfix move all nph z {P}\n{BATH}",
        0,
        "changes the box again",
    ),
    "with tethers": (
        f"velocity all create 600 1\nfix k all spring/self 1\nfix_modify k energy yes\n{NVT}",
        None,
        "changes the velocities again",
    ),
    "velocities": (f"velocity all create 600 1\n{NVT}", None, "changes the velocities again"),
    "in a branch": (f"if '1 == 1' then 'velocity all set 0 0 0'\n{NVT}", None, "the velocities"),
    "shift": (f"displace_atoms all move 0.1 0 0\n{NVT}", None, "changes the positions again"),
    "step": (f"reset_timestep 0\n{NVT}", None, "changes the step again"),
    "copies": (f"replicate 2 1 1\n{NVT}", None, "changes the number of atoms again"),
    "types": (f"set atom 1*16 type 1\nset atom 17*32 type 2\n{NVT}{SWAP}", None, "the types again"),
    "group by place": (f"{REGION}group g region r\n{NVT}", None, "of a group"),
    "group by type": (f"group cu type 1\n{NVT}{SWAP}", None, "changes the atoms of a group"),
}
SOUND = {
    "swaps": (RANDOM, NVT + SWAP, None),
    "hot swaps": (RANDOM, f"{NVT}if '${{replica}} > 0' then '{SWAP}'", None),
    "canonical": (RANDOM, f"{NVT}{ATOM_SWAP} semi-grand no", None),
    "labels": (RANDOM + "labelmap atom 1 Cu 2 Ni", f"{NVT}{SWAP} types Cu Ni", None),
    "two of three": (ternary("${seed}", 1), f"{NVT}{SWAP} types 1 2", None),
    "linked pairs": (ternary(1, "${seed}"), f"{NVT}{SWAP} pairs 1 2 1.0 2 3 1.0", None),
    "melts": (RANDOM + "displace_atoms all random 9 9 9 ${seed}", NVT, None),
    "free volume": (TILTED, f"fix move all nph iso {P}\n{BATH}", 1),
    "free edge": (LONGER, f"fix move all nph z {P}\n{BATH}", 1),
    "free cell": (TILTED + LONGER.splitlines()[-1], f"fix move all nph tri {P}\n{BATH}", 1),
    "layer": (ALLOY + BOTTOM + RATTLED.format("top"), NVT.replace("all", "top"), None),
    "stopped layer": (ALLOY + BOTTOM, "velocity low set 0 0 0\n" + NVT.replace("all", "top"), None),
    "fixed strain": (ALLOY, f"change_box all z final 0 7.3 remap units box\n{NVT}", None),
    "charges": (CHARGED, f"set type 1 charge 1\nset type 2 charge -1\n{NVT}{ATOM_SWAP}", None),
    "group by type": (ALLOY, f"group cu type 1\n{NVT}", None),
    "dynamic group": (
        ALLOY,
        f"{REGION}group g dynamic all region r\n{NVT}",
        None,
    ),
    "variable": (ALLOY, "variable t equal v_temperature\n" + FOLLOWING, None),
    "two baths": (ALLOY, NVT + BATH.replace("h", "").replace("${seed}", "$(v_seed+1:%.0f)"), None),
    "gjf": (ALLOY, "fix bath all gjf ${temperature} ${temperature} 0.2 ${seed}", None),
    "own log": (ALLOY, "log ${replica}.log\necho none\n" + NVT, None),
}


@pytest.mark.parametrize("name", UNEQUAL)
def test_replicas_that_differ_for_good_are_refused(tmp_path, name):
    *inputs, words = UNEQUAL[name]
    with pytest.raises(QuorumError, match=r"state 0 \(600 K\) and state 1 \(660 K\)") as error:
        check(tmp_path, *inputs)
    assert words in str(error.value)


@pytest.mark.parametrize("name", UNSOUND)
def test_scripts_that_miss_their_state_are_refused(tmp_path, name):
    *inputs, words = UNSOUND[name]
    with pytest.raises(QuorumError) as error:
        check(tmp_path, ALLOY, *inputs)
    assert words in str(error.value)


@pytest.mark.parametrize("name", SOUND)
def test_sound_scripts_pass(tmp_path, name):
    assert check(tmp_path, *SOUND[name]) == "systems: loaded, and fit for exchanges"
    assert {x.name for x in tmp_path.iterdir()} == {"in.run", "in.structure", "run.toml"}


def test_a_ladder_needs_one_charge_for_a_type_that_changes_places(tmp_path):
    structure = CHARGED + "set atom 1 charge ${q}\n"
    ladder = {"variables": {"q": [0.1, 0.2]}}
    with pytest.warns(QuorumWarning, match="expected a neutral box"):
        assert "fit for exchanges" in check(tmp_path, structure, NVT, states=ladder)
    with pytest.raises(QuorumError, match="differ in their charges"):
        check(
            tmp_path, structure.replace("ratio 2 0.5 4", "subset 2 16 ${seed}"), NVT, states=ladder
        )


def test_a_refused_run_makes_no_step_and_can_be_corrected(tmp_path):
    """On two ranks for each state, whose atoms must be gathered."""
    tables = {"lammps": {"ranks_per_replica": 2}, "exchange": {"attempts": 2}}
    write(tmp_path, RANDOM + BOTTOM, NVT.replace("all", "top"), **tables)
    assert "the arrangement of fixed atoms" in remd(tmp_path, 2, code=2)
    assert not (tmp_path / "remd" / "journal.bin").exists()
    write(tmp_path, ALLOY + BOTTOM, NVT.replace("all", "top"), **tables)
    assert "warning" not in remd(tmp_path, 2)


def test_a_script_that_needs_its_output_is_judged_too(tmp_path):
    write(tmp_path, RANDOM, NVT + "write_data ${replica}.data\ninclude in.${replica}\n")
    for state in range(2):
        (tmp_path / f"in.{state}").write_text(f"variable lines file {state}.data\n")
    assert "the arrangement" in remd(tmp_path, 1, code=2)


def kinds_of_doubts(folder):
    runs = read_records(folder / "remd" / "records.h5", discard=0)
    found = [run.reweight("potential") for run in runs]
    kinds = {x for result in found for x in result.reason_kinds}
    return kinds & {"unequal_replicas", "wrong_ensemble"}


def run_unchecked(folder):
    """Run without any judgement, and leave checkpoints of version 1."""
    program = (
        "import sys\n"
        "from quorum_md.cli import main\n"
        "from quorum_md.exchange import rehearsal, layout\n"
        "layout.judge = lambda *_, **__: rehearsal.Judgement()\n"
        "layout.LammpsStates.find_changes = lambda _: ''\n"
        "sys.exit(main(['remd', 'run.toml']))\n"
    )
    words = [sys.executable, "-c", program]
    forked.run(words, cwd=folder, env=environment(), check=True)
    for path in folder.glob("remd/checkpoints/*/manifest.json"):
        content = read_json(path, "")
        del content["judgement"]
        path.write_text(json.dumps(content | {"version": 1}))


STORED = {
    "arrangement": (RANDOM, NVT, None, "unequal_replicas"),
    "fixed edges": (*UNEQUAL["fixed edges"][:3], "unequal_replicas"),
    "strain": (ALLOY, *UNSOUND["strain"][:2], "wrong_ensemble"),
    "stress": (ALLOY, *UNSOUND["stress"][:2], "wrong_ensemble"),
    "sound cell": (TILTED, f"fix move all nph iso {P}\n{BATH}", 0, ""),
    "sound layer": (TILTED + BOTTOM, f"fix move top nph iso {P}\n{BATH}", 0, ""),
}


@pytest.mark.parametrize("name", STORED)
def test_a_stored_run_goes_on_with_its_doubts(tmp_path, name):
    *inputs, kind = STORED[name]
    write(tmp_path, *inputs)
    run_unchecked(tmp_path)
    # the logs show the cells and the barostats, even before the run is resumed
    assert kinds_of_doubts(tmp_path) == ({kind} if name in ("fixed edges", "stress") else set())
    for attempts in (20, 22, 24):  # it is finished; it is judged; its checkpoint has the judgement
        change(tmp_path, f"attempts = {max(attempts - 2, 20)}", f"attempts = {attempts}")
        assert ("this run goes on, but is" in remd(tmp_path, 1, "--resume")) == bool(kind)
        assert kinds_of_doubts(tmp_path) == {kind} - {""}
        assert len(rows(tmp_path)) == attempts


def test_a_failed_start_in_the_log_of_a_stored_run_does_not_count(tmp_path):
    failed, sound = tmp_path / "failed", tmp_path / "sound"
    for folder, name in ((failed, "stress"), (sound, "sound cell")):
        folder.mkdir()
        write(folder, *STORED[name][:3])
        run_unchecked(folder)
    for log in sound.glob("remd/logs/*"):
        earlier = (failed / "remd" / "logs" / log.name).read_text().partition("run 0 post no\n")
        log.write_text("".join(earlier[:2]) + log.read_text())
    assert not kinds_of_doubts(sound)


@pytest.mark.parametrize(("name", "edge"), [("fixed edges", "x"), ("sound cell", "")])
def test_columns_show_edges_that_travel_with_their_replicas(tmp_path, name, edge):
    tables = {"output": {"columns": ["lx", "lz"]}, "exchange": {"attempts": 40}}
    write(tmp_path, *STORED[name][:3], **tables)
    run_unchecked(tmp_path)
    for run in read_records(tmp_path / "remd" / "records.h5", discard=0):
        doubts = check_ensemble(replace(run, doubts=(), sampling=Sampling())).doubts
        found = [x for x in doubts if "the replicas differ" in str(x)]
        assert [f"the edge {edge} of the cell (7.2864 to" in str(x) for x in found] == [True] * len(
            edge
        )


def test_held_atoms_on_the_faces_of_a_breathing_box_keep_their_neighbours(tmp_path):
    """On a face, LAMMPS lost their pairs for one in seven sizes of the box."""
    structure = ALLOY.partition("velocity")[0] + BOTTOM
    script = f"fix move top nph x {P} y {P} ptemp 600\n{BATH.replace('all', 'top')}"
    script += "compute held low group/group low\n"
    tables = {"output": {"columns": ["c_held"]}, "exchange": {"attempts": 40, "steps": 3}}
    write(tmp_path, structure, script, 0, **tables)
    assert "warning" not in remd(tmp_path, 1)
    found = rows(tmp_path)
    assert (found["replicas"] != found["after"]).any(axis=1).sum() > 10
    assert found["columns"][:, :, 0] == pytest.approx(16 * -0.35, rel=0.01)  # 16 bonds at rest


def test_stored_charges_that_have_travelled_are_no_ladder(tmp_path):
    structure = CHARGED + "set atom 1 charge ${q}\nset atom 2 charge -${q}\n"
    write(tmp_path, structure, NVT, states={"variables": {"q": [0.1, 0.2]}})
    run_unchecked(tmp_path)
    assert "differ in their charges" in remd(tmp_path, 1, "--resume")
    assert kinds_of_doubts(tmp_path) == {"unequal_replicas"}


def test_every_checkpoint_is_compared(tmp_path):
    """The script acts only late, which no rehearsal shows."""
    late = "if '$(step) > 50' then 'velocity all scale 300'\n"
    write(tmp_path, ALLOY, late + NVT)
    assert "changes the velocities again" in remd(tmp_path, 2)
    assert kinds_of_doubts(tmp_path) == {"wrong_ensemble"}


def test_a_state_keeps_its_charges_over_swaps_and_restarts(tmp_path):
    charges = "set type 1 charge ${q}\nset type 2 charge -${q}\n"
    columns = "variable q1 atom q*(type==1)\ncompute q1 all reduce sum v_q1\nvariable q atom q^2\n"
    columns = columns.replace("variable q ", "variable q2 ") + "compute q2 all reduce sum v_q2\n"
    structure = RANDOM.replace("metal", "metal\natom_style charge") + charges
    tables = {"states": {"variables": {"q": [0.1, 0.2]}}, "output": {"columns": ["c_q1", "c_q2"]}}
    write(tmp_path, structure, f"{NVT}{ATOM_SWAP}\n{columns}", **tables)
    remd(tmp_path, 2)
    change(tmp_path, "attempts = 20", "attempts = 40")
    assert "warning" not in remd(tmp_path, 1, "--resume")
    found = rows(tmp_path)
    assert (found["replicas"] != found["after"])[20:].any()
    assert np.allclose(found["columns"][:, :, :2], [[1.6, 0.32], [3.2, 1.28]])
