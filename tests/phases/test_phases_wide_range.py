"""A diagram like that of Ga-As: a stiff compound, and an element that melts far below it."""

from dataclasses import replace

import made_up_ordered
import numpy as np
import pytest
from made_up_ordered import B2, Ordered, use_ordered
from made_up_phases import K, diagram_of, use_in_memory
from scipy.special import logit, xlogy
from test_phases_binary import molten, regular
from test_phases_ordered import MELT, PURE, measure_antisites

from quorum_md.diagram.antisites import Antisites
from quorum_md.lammps.stability import DOES_NOT_FLOW

ANTISITE_EV = 1.3  # of either kind; a pair costs 80 kT at 377 K
COMPOUND = Ordered(lambda T, P, x: regular(0.0).excess(T, P, x) - 0.4)


def solve_ideal(kelvin, x):
    """Return g, ∂g/∂x and the number per site of antisites that do not interact."""
    y = 2 * np.abs(x - 0.5)
    g_eV = (ANTISITE_EV * y + K * kelvin * (xlogy(y, y) + xlogy(1 - y, 1 - y))) / 2
    return g_eV, np.sign(x - 0.5) * (ANTISITE_EV + K * kelvin * logit(y)), y / 2


def test_costly_antisites_have_their_exact_free_energy_from_cold_to_hot(tmp_path, monkeypatch):
    monkeypatch.setattr(made_up_ordered, "solve", solve_ideal)
    use_ordered(monkeypatch, {"B2": COMPOUND})
    use_in_memory(monkeypatch, {"B2": COMPOUND})
    diagram = diagram_of(
        tmp_path, B2.replace("}", ", atoms = 2000 }"), "temperatures_K = [150, 900]"
    )
    kelvins = np.array([160, 300, 500, 880])
    fractions = np.array([0.44, 0.53, 0.47, 0.56])
    found_eV, errors_eV = measure_antisites(diagram, kelvins, fractions)
    exact_eV = solve_ideal(kelvins, fractions)[0] + 0.6 * (fractions - 0.5)
    assert np.abs((found_eV - exact_eV) / errors_eV).max() < 3 and errors_eV.max() < 3e-4
    assert diagram.gibbs("B2", 300, fraction=0.5).verdict == "ok"


def test_the_antisites_of_earlier_diagram_files_keep_the_limit_of_their_fit():
    assert Antisites(0.5, 2.6, 0.0).compute_pair_energy_eV(200) == pytest.approx(80 * K * 200)


def test_a_degenerate_eutectic_needs_only_the_pure_melt_and_has_its_line(tmp_path, monkeypatch):
    melt = replace(
        molten(0.0, 300, 1300),
        change=lambda T, P, x: DOES_NOT_FLOW if x > 0 and T < 600 else "",
    )
    line = replace(regular(0.0), excess=COMPOUND.excess)
    use_in_memory(monkeypatch, {"Cu": regular(0.0), "Ag": regular(0.0), "B2": line, "melt": melt})
    phases = PURE + MELT + B2.replace(", fractions = [0.42, 0.58]", "")
    diagram = diagram_of(tmp_path, phases, "temperatures_K = [280, 700]")
    (point,) = diagram.transitions
    assert abs(point.mean - 300) < 3 * point.sampling_error and point.verdict == "ok"
    assert not diagram.unknown_fields
    axes = diagram.plot()
    lines = [x.get_xydata() for x in axes.lines]
    eutectic = [[0, point.mean], [0.5, point.mean]]
    assert sum(len(x) == 2 and np.allclose(x, eutectic) for x in lines) == 1
    bar = [[0, point.mean + sign * point.sampling_error] for sign in (-1, 1)]
    assert any(len(x) == 2 and np.allclose(x, bar) for x in lines)
