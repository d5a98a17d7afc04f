"""pycalphad computes our diagram from our TDB file."""

import re
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from made_up_binaries import NAMES, K, make_diagram
from scipy.optimize import minimize
from scipy.special import xlogy

from quorum_md import Diagram
from quorum_md.diagram.antisites import Antisites, AntisiteSeries
from quorum_md.diagram.bases import Constant
from quorum_md.diagram.correction import Term
from quorum_md.diagram.domain import SampledRange
from quorum_md.diagram.equilibria import Equilibria
from quorum_md.diagram.free_energy import ElementFractions
from quorum_md.diagram.output.calphad import make_tdb_names
from quorum_md.diagram.output.sublattices import fit_above_bounds
from quorum_md.diagram.surface import FRACTION, Surface, make_states

sys.path.append(str(Path(__file__).parents[2] / "examples" / "12-validation"))
from tdb_check import Comparison

EV_J_MOL = 96485.332
QUICK = ("peritectic",)


def compare(diagram, path):
    equilibria = diagram.equilibria
    return Comparison(diagram, path, equilibria.domain.elements, equilibria.binary.span)


@pytest.mark.parametrize(
    "name", [pytest.param(x, marks=() if x in QUICK else pytest.mark.slow) for x in NAMES]
)
def test_pycalphad_finds_the_invariant_points_and_no_other_phase(name, tmp_path):
    diagram = make_diagram(name)
    diagram.to_tdb(tmp_path / "g.tdb")
    comparison = compare(diagram, tmp_path / "g.tdb")
    assert diagram.transitions
    for point in diagram.transitions:
        assert abs(comparison.locate(point) - point.mean) < 0.5 * point.sampling_error, point
    assert not [*comparison.find_differences()]


def test_the_comparison_notices_a_phantom_phase(tmp_path):
    diagram = make_diagram("peritectic")
    path = tmp_path / "g.tdb"
    diagram.to_tdb(path)
    path.write_text(path.read_text().replace("G(BCC,AG;0) 700 ", "G(BCC,AG;0) 700 -30000 "))
    comparison = compare(diagram, path)
    assert any("also has" in x for x in comparison.find_differences(3))
    assert np.isnan(comparison.locate(next(x for x in diagram.transitions if len(x.phases) == 3)))


def test_the_database_has_the_free_energies_their_range_and_their_misfit(tmp_path):
    diagram = make_diagram("peritectic")
    diagram.to_tdb(tmp_path / "g.tdb")
    text = (tmp_path / "g.tdb").read_text(encoding="ascii")
    assert max(map(len, text.splitlines())) <= 78
    assert "$ peritectic: liquid + bcc -> fcc (x = " in text
    kelvin = 1200.0
    values = {
        key: eval(" ".join(terms.split()), {"T": kelvin, "LN": np.log})
        for key, terms in re.findall(r"PARAMETER G\((\S+)\) 700\s([^;]+);", text)
    }
    x = np.linspace(0, 0.4, 9)
    found = x * values["BCC,AG;0"] + (1 - x) * values["BCC,CU;0"]
    found += 8.314463 * kelvin * (xlogy(x, x) + xlogy(1 - x, 1 - x))
    for order in range(9):
        found += x * (1 - x) * (2 * x - 1) ** order * values.get(f"BCC,AG,CU;{order}", 0)
    own = diagram.free_energy("bcc", kelvin, fraction=x) * EV_J_MOL
    misfit = re.search(
        r"bcc: largest misfit (\S+) J/mol; computed for x\(Ag\) = 0 to (0.\d+)", text
    )
    assert float(misfit[2]) == diagram.equilibria.phase("bcc").held_states[:, FRACTION].max()
    is_sampled = diagram.equilibria.phase("bcc").is_known(make_states(kelvin, 0, x))
    assert is_sampled[:5].all()
    assert np.abs(found - own.mean)[is_sampled].max() < 1.1 * float(misfit[1])
    assert (np.abs(found - own.mean) < own.sampling_error).all()


def test_names_are_different_and_in_ascii():
    names = "a-b", "a_b", "3C", "γ", "γ′", "α2", "Ni3Al"
    expected = ["A_B", "A_B_", "PHASE_3C", "GAMMA", "GAMMA_PRIME", "ALPHA2", "NI3AL"]
    assert make_tdb_names(names) == expected


def test_the_fit_above_bounds_is_the_constrained_minimum():
    generator = np.random.default_rng(0)
    rows, bound_rows = generator.normal(size=(2, 12, 4))
    values = generator.normal(size=12)
    bounds = bound_rows @ np.ones(4) - generator.uniform(size=12)
    constraint = {"type": "ineq", "fun": lambda c: bound_rows @ c - bounds}
    exact = minimize(
        lambda c: np.square(rows @ c - values).sum(), np.ones(4), constraints=constraint, tol=1e-12
    )
    assert np.abs(constraint["fun"](exact.x)).min() < 1e-8
    assert fit_above_bounds(rows, values, bound_rows, bounds) == pytest.approx(exact.x, abs=1e-5)


def give_range(line, fractions, pair_eV):
    """Return a compound with a range: antisites with this pair energy, which also interact."""
    antisites = Antisites(line.fractions[0], pair_eV, -2 * K)
    series = AntisiteSeries(antisites, Constant(), 2)
    coefficients_eV = np.array([0.5, 0.0, 0.15, -0.05, 0.1])
    term = Term(
        "runs", f"antisites of {line.name}", Surface(series, coefficients_eV, 0.01 * np.eye(5))
    )
    composition = ElementFractions(("Cu", "Ag"), ())
    return replace(
        line,
        analytic=replace(line.analytic, composition=composition, antisites=antisites),
        own_terms=(*line.own_terms, term),
        fractions=fractions,
        sampled=SampledRange(FRACTION, np.array(fractions), line.sampled.limits_K[[0, 0]]),
        held_states=make_states(line.held_states[:, :1], 0, fractions).reshape(-1, 3),
        solutes=(),
    )


@pytest.mark.slow
@pytest.mark.parametrize("pair_eV", [1.4, 2.0])
def test_ordered_phases_with_unequal_sublattices_and_few_antisites(pair_eV, tmp_path):
    data = make_diagram("compounds").equilibria.data
    ranges = {"Cu3Ag": (0.15, 0.35), "CuAg": (0.35, 0.62)}
    phases = (
        give_range(x, ranges[x.name], pair_eV) if x.name in ranges else x for x in data.phases
    )
    diagram = Diagram(Equilibria(replace(data, phases=tuple(phases))))
    diagram.to_tdb(tmp_path / "g.tdb")
    assert "PHASE CU3AG % 2 0.75 0.25 !" in (tmp_path / "g.tdb").read_text()
    comparison = compare(diagram, tmp_path / "g.tdb")
    assert {*ranges} <= {name for point in diagram.transitions for name in point.phases}
    for point in diagram.transitions:
        assert abs(comparison.locate(point) - point.mean) < 0.5 * point.sampling_error, point
    assert not [*comparison.find_differences()]
