"""The remedies in the guide's table of refusals end these refusals, in real runs of argon."""

import pytest

from pin_tools import PLUMED, pin, write_run
from quorum_md.pinning import analyse

pytestmark = pytest.mark.slow
COUNT = {"plumed": "plumed.dat", "value": "cv.morethan"}
RUN = {"production_steps": 3000, "bulk_steps": 1500, "melt_steps": 600, "interval_steps": 10}
RUN |= {"thermostat_steps": 100, "barostat_steps": 300, "attempts": 1}


def list_refusals(folder, kelvin=96.0, length=8, window=0.01, order=COUNT, **run):
    tables = {"state": {"temperatures_K": [kelvin]}, "box": {"repeats": [4, 4, length]}}
    write_run(folder, pin={"window": window}, order_parameter=order, run=RUN | run, **tables)
    counter = "MORE_THAN={RATIONAL R_0=0.45 NN=12 MM=24}"
    text = PLUMED.replace("1-500", "@mdatoms").replace("MEAN", counter)
    (folder / "plumed.dat").write_text(text)
    pin(folder, "run", "run.toml")
    (point,) = analyse(folder / "pin").points
    return {refusal.kind for refusal in point.runs[0].refused}


@pytest.mark.parametrize(
    ("kind", "settings", "remedy"),
    [
        ("melted", {"kelvin": 112.0, "window": 0.08, "length": 12}, {"kelvin": 97.0}),
        ("registry", {"kelvin": 80.0, "order": {}, "production_steps": 8000}, {"order": COUNT}),
        ("window", {"length": 5, "window": 0.065, "production_steps": 8000}, {"length": 14}),
        ("short", {"window": 0.03, "production_steps": 1000}, {"production_steps": 16000}),
    ],
    ids=["nearer", "count", "longer-box", "longer-run"],
)
def test_a_remedy_ends_its_refusal(tmp_path, kind, settings, remedy):
    assert kind in list_refusals(tmp_path / "before", **settings)
    assert kind not in list_refusals(tmp_path / "after", **settings | remedy)
