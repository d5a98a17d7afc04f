"""[potential] gives the same runs as the script that says the same, in `pin` and in `remd`."""

import numpy as np
import pytest

import remd_tools
from pin_tools import LJ, pin, write_run
from quorum_md.base.files import read_json, write_json
from quorum_md.lammps import plugin
from quorum_md.structures.read import read_frames

SOLID = "solid-0090.0K"
SHORT = {"bulk_steps": 100, "bulk_equilibration_steps": 10}


def solid_in(folder, code=0):
    said = pin(folder, "run", "run.toml", "--only", SOLID, code=code)
    return said if code else np.loadtxt(folder / "pin" / SOLID / "series.dat")


def test_pin_takes_a_model_and_masses(tmp_path):
    plugin.build()
    crystal = {"structure": "bcc", "formula": "Mo", "lattice_A": 3.17}
    tables = {"crystal": crystal, "box": {"repeats": [3, 3, 6]}, "run": SHORT}
    by_script = write_run(tmp_path / "script", potential={"elements": None}, **tables)
    commands = "pair_style quorum nbmotaw\npair_coeff * * Mo\nmass 1 50\ntimestep 0.002\n"
    commands += "neighbor 1.0 bin\n"
    (by_script / "in.lj").write_text(commands)
    expected = solid_in(by_script)
    for masses_Da in ([50], None):
        potential = {"script": None, "elements": None, "model": "nbmotaw", "timestep_fs": 2}
        potential["masses_Da"] = masses_Da
        found = solid_in(write_run(tmp_path / str(bool(masses_Da)), potential=potential, **tables))
        assert np.allclose(found, expected, 1e-4, 1e-3) == bool(masses_Da)


@pytest.mark.slow
@pytest.mark.parametrize("is_former", [False, True])
def test_pin_resumes_after_a_new_comment_and_not_after_a_new_number(tmp_path, is_former):
    """A job of 0.2.0 has only the digest of the files, until it has been resumed once."""
    write_run(tmp_path, potential={"script": "in.outer"}, run=SHORT)
    (tmp_path / "in.outer").write_text("include in.lj\n")
    first = solid_in(tmp_path)
    if is_former:
        content = read_json(path := tmp_path / "pin" / SOLID / "job.json", "")
        del content["force_field"]
        write_json(path, content)
        solid_in(tmp_path)
    write_run(tmp_path, potential={"script": "in.outer"}, run=SHORT | {"bulk_steps": 200})
    (tmp_path / "in.outer").write_text("# argon\ninclude   in.lj\n")
    (tmp_path / "in.lj").write_text(f"{LJ}\n# of Rahman\n")
    longer = solid_in(tmp_path)
    assert len(longer) == 20 and np.array_equal(longer[:10], first)
    (tmp_path / "in.lj").write_text(LJ.replace("shift yes", "shift no"))
    for options in ([], ["--check"]):  # the melt comes first, and must not begin
        assert "was run with potential" in pin(tmp_path, "run", "run.toml", *options, code=2)
    assert not [*tmp_path.glob("pin/liquid*")]


@pytest.mark.slow
@pytest.mark.parametrize("key", ["model", "script"])
def test_remd_takes_a_model_or_a_script(tmp_path, alloy_file, key):
    plugin.build()
    style = f"pair_style quorum {alloy_file}\npair_coeff * * Cu Ni\n"
    structure, moves = remd_tools.box("2 2 2"), remd_tools.THERMOSTATS["nvt"]
    structure = structure.replace("loop all", "loop all mom no")
    tables = {"exchange": {"attempts": 4}, "checkpoint": {"every": 2}, "output": {"trajectory": 2}}
    light = structure.replace("58.69", "9")
    former = remd_tools.write_run(tmp_path / "a", light, style + moves, **tables)
    potential = {key: str(alloy_file) if key == "model" else "in.pair", "masses_Da": [63.55, 9]}
    common = remd_tools.write_run(tmp_path / "b", structure, moves, potential=potential, **tables)
    (common / "in.pair").write_text(style)
    for folder in (former, common):
        remd_tools.remd(folder)
    found, expected = remd_tools.rows(common), remd_tools.rows(former)
    for name in {*found.dtype.names} - {x for x in found.dtype.names if x.endswith("_s")}:
        np.testing.assert_allclose(found[name], expected[name], 1e-5, 1e-5, err_msg=name)
    (trajectory,) = common.glob("*/trajectories/state-000.extxyz")
    assert {*read_frames(trajectory)[-1].get_masses()} == {63.55, 9}
    remd_tools.change(common, "63.55", "65")
    assert "[potential] changed" in remd_tools.remd(common, 2, "--resume", code=2)
    (common / "in.run").write_text(f"mass 1 50\n{moves}")
    assert "would replace masses_Da" in remd_tools.remd(common, 1, "--check", code=2)
