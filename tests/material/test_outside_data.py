"""Interface pinning reads the extrapolation alarm, with both engines, and only in production."""

import numpy as np
import pytest
from ase.build import bulk

from alarm_tools import range_of, with_range
from pin_tools import pin, write_run
from quorum_md.base.files import read_json, write_json
from quorum_md.lammps import plugin
from quorum_md.pinning.jobs import departures_in, read_job
from quorum_md.runs.departures import Departure, Outside, line_of, of_ipi_properties
from quorum_md.runs.lammps.log import read_log

FINDING = "atom 3 (Mo) has too few neighbours"


@pytest.mark.parametrize("engine", ["lammps", "i-pi"])
def test_a_hot_job_is_invalid_and_a_cool_one_is_not(tmp_path, engine):
    plugin.build()
    data = [bulk("Mo", a=a, cubic=True) * 3 for a in (3.14, 3.17, 3.2)]
    for atoms in data:
        atoms.rattle(0.03)
    with_range("nbmotaw", tmp_path / "cold.pt", range_of("nbmotaw", data).text())
    write_run(
        tmp_path,
        crystal={"structure": "bcc", "formula": "Mo", "lattice_A": 3.17},
        box={"repeats": [3, 3, 6]},
        state={"temperatures_K": [20, 2600], "pressure_GPa": 0},
        potential={"engine": engine, "model": "cold.pt", "timestep_fs": 4}
        | dict.fromkeys(("script", "elements")),
        run={"bulk_steps": 400, "bulk_equilibration_steps": 50, "block_steps": 200},
    )
    for name, kinds in (("solid-0020.0K", []), ("solid-2600.0K", ["outside_data"])):
        said = pin(tmp_path, "run", "run.toml", "--only", name)
        assert said.count(f"warning: {name}") == len(kinds)
        reasons = read_job(tmp_path / "pin" / name).list_extrapolations()
        assert [(x.kind, x.level) for x in reasons] == [(kind, "invalid") for kind in kinds]
    if engine == "lammps":  # a checkpoint of 0.2.0 lists no alarms, but the log has them
        path = tmp_path / "pin" / name / "checkpoint.json"
        content = read_json(path, "")
        del content["outside_data"], content["format"], content["version"]
        write_json(path, content)
        assert read_job(path.parent).list_extrapolations() == reasons


@pytest.mark.parametrize(
    ("stages", "steps"),
    [("melt! produce produce", []), ("melt produce produce!", [1100]),
     ("melt produce! melt produce", []), ("melt!", [])],
)  # fmt: skip
def test_only_the_last_production_of_a_former_log_counts(tmp_path, stages, steps):
    lines = []
    for k, stage in enumerate(stages.split()):
        lines += [f"# stage {stage.rstrip('!')}", "   Step  Temp", f"  {1000 * k}  300"]
        if stage.endswith("!"):
            lines.append(line_of(1000 * k + 100, FINDING))
    (tmp_path / "log.lammps").write_text("\n".join(lines))
    assert [x.step for x in departures_in(tmp_path, {})] == steps


def test_files_of_released_versions_keep_their_alarms(tmp_path):
    """The lines are those of 0.2.0, word for word; its warning is not a second alarm."""
    outside = f"quorum: the run is outside the data of the model at step 100: {FINDING}"
    warning = (
        f"WARNING: pair_style quorum: the run left the data of the model at step 100: {FINDING}"
    )
    inside = "quorum: the run is inside the data of the model since step 200"
    log = ["LAMMPS (22 Jul 2025)", "   Step  Temp", "  0  300", f"  {outside}", warning]
    log += ["  100  300", f"  {inside}", "  1200  300", ""]
    (tmp_path / "log.lammps").write_text("\n".join(log))
    (table,) = read_log(tmp_path / "log.lammps")
    (tmp_path / "simulation.out").write_text(f"0 300\n# {outside}\n100 300\n200 300\n")
    of_ipi = of_ipi_properties(tmp_path / "simulation.out", 0)
    assert table.departures == of_ipi == (Departure(100, 200, FINDING),)
    assert line_of(100, FINDING) == outside
    assert str(of_ipi[0].sentence).startswith(
        "the run extrapolated beyond the training data at step"
    )


@pytest.mark.parametrize(
    ("end_step", "kinds"), [(1000, []), (1200, ["briefly_outside_data"]), (1300, ["outside_data"])]
)
def test_the_rule(end_step, kinds):
    outside = Outside.at([Departure(500, end_step, FINDING)], np.arange(1000, 2000, 10))
    assert [(x.kind, x.level) for x in outside.reasons("it")] == [(x, "invalid") for x in kinds]
