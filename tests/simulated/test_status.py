"""`--status` asks the planner of the run, so the two agree on what is left."""

from quorum_md import Diagram
from quorum_md.base.files import STOPPED
from quorum_md.phases import analyse
from quorum_md.phases.execution import workflow
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram
from quorum_md.phases.output.report import shortfalls, status
from quorum_md.phases.planning import rules

from .elements import make_element
from .material import make_material
from .runner import SimulatedRunner, do_without_frames, write_run_file


def test_a_run_that_lacks_an_integration_is_not_finished(monkeypatch, tmp_path):
    runner = SimulatedRunner(make_material(7))

    def stop_before_the_jobs(evidence):
        outcome = rules.decide(evidence)
        if outcome and outcome[0].propose is rules.integrate_near_melting:
            runner.limit_s = 0
        return outcome

    with do_without_frames():
        path = write_run_file(runner.material, tmp_path)
        with monkeypatch.context() as patch:
            patch.setattr(workflow, "decide", stop_before_the_jobs)
            assert runner.run(path) == STOPPED
        stopped = read_fitted_diagram(path)
        assert "thermodynamic integrations have not run" in status(stopped)[-1]
        assert str(shortfalls(stopped)[0]).startswith("not finished")
        resumed = SimulatedRunner(runner.material)
        assert resumed.run(path) == 0 and resumed.ledger
        assert status(read_fitted_diagram(path))[-1].startswith("Nothing is left to run")


def stop_before_candidates(material, monkeypatch, folder):
    """Return the run file of a run that was stopped when its candidates were next."""
    runner = SimulatedRunner(material)

    def decide_and_stop(evidence):
        outcome = rules.decide(evidence)
        if outcome and outcome[0].propose is rules.estimate_candidates:
            runner.limit_s = 0
        return outcome

    path = write_run_file(material, folder)
    with monkeypatch.context() as patch:
        patch.setattr(workflow, "decide", decide_and_stop)
        assert runner.run(path) == STOPPED
    return path


def test_a_stopped_binary_is_not_ok_before_its_candidates_are_tried(monkeypatch, tmp_path):
    """Its candidate bcc is stable between the elements, so that the first diagram is wrong."""
    with do_without_frames():
        path = stop_before_candidates(make_material(0, is_brass=True), monkeypatch, tmp_path)
        analyse(path).save(tmp_path / "stopped.json")
    diagram = Diagram.load(tmp_path / "stopped.json")
    assert not any("bcc" in name for name in diagram.phases)
    low_K, high_K = diagram.temperatures_K
    lines = (line for k in range(9) for line in diagram.tie_lines(low_K + k * (high_K - low_K) / 9))
    results = [*diagram.transitions, *(end for line in lines for end in line.fractions)]
    assert len(results) > 4 and all("unfinished_run" in x.reason_kinds for x in results)


def test_a_melting_point_is_ok_once_its_candidates_are_tried(monkeypatch, tmp_path):
    element = make_element(0)
    with do_without_frames():
        path = stop_before_candidates(element, monkeypatch, tmp_path)
        assert analyse(path).transitions[0].reason_kinds == ["unfinished_run"]
        assert SimulatedRunner(element).run(path) == 0
        assert analyse(path).transitions[0].verdict == "ok"
