"""The run that confirms a tuning finds the same transition again. Its phases are made up."""

import sys
from pathlib import Path

import numpy as np
import pytest

from quorum_md.errors import QuorumError
from quorum_md.phases import run
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram
from quorum_md.tuning import workflow
from quorum_md.tuning.responses import Response, chosen_transition
from quorum_md.tuning.targets import Target

sys.path.append(str(Path(__file__).parents[1] / "phases"))
from made_up_phases import Alone, Model, diagram_of, use

CRYSTAL = 'fcc = { structure = "fcc", formula = "Cu" }\n'
MELT = 'melt = { melt = "Cu" }'


@pytest.fixture
def confirm(tmp_path, monkeypatch):
    """Run a diagram with the first models, and confirm a target with the second."""

    def confirmed(before, after, phases, state, target):
        use(monkeypatch, before)
        diagram_of(tmp_path, phases, state, "[goal]\nerror_K = 20")
        diagram = read_fitted_diagram(str(tmp_path / "phases.toml"))
        old = chosen_transition(target, "phases.toml", diagram)
        response = Response(target.name, "phases.toml", old, target.value, 0, np.empty(0), "", old)
        use(monkeypatch, after)
        monkeypatch.setattr(workflow, "run_as_child", lambda path, *_: run(str(path), Alone()))
        (model := tmp_path / "tuned.pt").write_text("made up")
        path = tmp_path / "new" / "phases.toml"
        return old, workflow.confirmed(diagram, [response], model, path, 1)[0]

    return confirmed


def melting(kelvin):
    melt = Model(lambda T, P, x: 1e-4 * (kelvin + 20 * P - T))
    return {"fcc": Model(lambda *_: 0.0), "melt": melt}


@pytest.mark.slow
def test_a_point_of_a_line_is_found_at_its_pressure_far_beyond_the_former_range(confirm):
    state = "temperatures_K = [900, 1200]\npressure_GPa = [0, 4]"
    target = Target("fcc->melt at 2 GPa", 1440.0)
    old, new = confirm(melting(1000), melting(1400), CRYSTAL + MELT, state, target)
    assert old.pressure_GPa == new.pressure_GPa == 2
    assert abs(new.mean - 1440) < 3 * new.sampling_error


def test_a_transition_that_the_tuned_model_lacks_is_an_error(confirm):
    arguments = CRYSTAL + MELT, "temperatures_K = [900, 1100]", Target("melting_point", 1400.0)
    with pytest.raises(QuorumError, match="lacks this transition near 1400 K"):
        confirm(melting(1000), melting(1000), *arguments)


@pytest.mark.slow
def test_a_eutectic_is_found_although_its_composition_has_changed(confirm):
    def models(silver_K):
        melt = Model(lambda T, P, x: 1e-4 * (1300 * (1 - x) + silver_K * x - T))
        return {"fcc": Model(lambda *_: 0.0), "silver": Model(lambda *_: 0.0), "melt": melt}

    phases = CRYSTAL + 'silver = { structure = "fcc", formula = "Ag" }\n'
    phases += 'melt = { melt = "CuAg", fractions = [0, 1] }'
    # x moves by 0.077, and scatters by 0.015 in default boxes
    state = "temperatures_K = [650, 1400]\n[run]\natoms = 1000"
    target = Target("eutectic", 750.0)
    old, new = confirm(models(1300), models(1100), phases, state, target)
    # an ideal melt: exp(−Δs (T_m − T)/kT) of both elements add up to 1
    assert abs(old.mean - 813.9) < 3 * old.sampling_error
    assert abs(new.mean - 746.4) < 3 * new.sampling_error
    assert new.fractions[1] > old.fractions[1] + 0.04
