"""The remedies in the guide's table of refusals end these refusals, in real runs."""

import pytest
from ase.build import bulk

from pin_tools import PLUMED, pin, write_run
from quorum_md.pinning import analyse
from quorum_md.pinning.surroundings import write_input
from toml_tools import to_toml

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


NIAL = "pair_style eam/alloy/opt\npair_coeff * * NiAlH_jea.eam.alloy Ni Al\ntimestep 0.005\n"


def run_compound(folder, kelvin, repeats, liquid=None, **run):
    """Pin B2 NiAl, and return the report."""
    folder.mkdir()
    (folder / "in.p").write_text(f"{NIAL}neighbor 1.0 bin\n")
    counter = write_input(bulk("NiAl", "cesiumchloride", 2.93), folder)
    tables = {
        "potential": {"script": "in.p"},
        "phases": {"B2": {"structure": "cesiumchloride", "formula": "NiAl", "lattice_A": 2.9}},
        "box": {"repeats": repeats},
        "state": {"temperatures_K": [kelvin]},
        "liquid": liquid or {},
        "order_parameter": COUNT | {"plumed": counter.name},
        "run": RUN | run,
    }
    (folder / "run.toml").write_text(to_toml(tables))
    pin(folder, "run", "run.toml")
    return analyse(folder / "pin")


def test_a_higher_temperature_keeps_a_melt_from_freezing(tmp_path):
    lengths = {"production_steps": 300, "bulk_steps": 5000}
    settings = {"repeats": [3, 3, 10], "liquid": {"fractions": [0.6]}, **lengths}
    for kelvin, has_frozen in (900.0, True), (1250.0, False):
        report = run_compound(tmp_path / f"{kelvin:g}", kelvin, **settings)
        (melt,) = (x for x in report.branches if x.liquid_fraction)
        said = " ".join(melt.points[0].refused)
        assert ("is not all liquid" in said or "is crystalline" in said) == has_frozen


def test_a_longer_box_has_less_lateral_stress(tmp_path):
    """The stress of the interfaces falls as one over the length, and passes the default limit."""
    for length, is_refused in (10, True), (30, False):
        folder = tmp_path / str(length)
        n_steps = 150_000 // length
        (point,) = run_compound(folder, 1200.0, [4, 4, length], production_steps=n_steps).points
        assert not any(x.kind == "stress" for x in point.runs[0].refused)
        (point,) = analyse(folder / "pin", stress_GPa=0.14).points
        assert any(x.kind == "stress" for x in point.runs[0].refused) == is_refused
