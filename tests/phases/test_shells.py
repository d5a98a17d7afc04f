"""The finite-size term from the main peak of a melt's structure factor."""

import numpy as np
import pytest
from scipy.integrate import trapezoid

from quorum_md.lammps.box import Frame
from quorum_md.phases.blocks.reference import FLUID_STRENGTH, fluid_sigma_A
from quorum_md.phases.fit import shells
from quorum_md.phases.sampling.pairs.fit import PairTables, make_fine_grid_A, tabulate
from quorum_md.phases.sampling.pairs.kernel import PairDynamics


def compute_factors(lengths):
    """Return S(k) of hard spheres near freezing, by Percus and Yevick, around its main peak."""
    packing = 0.48
    x = np.linspace(0, 1, 200)
    direct = 6 * packing * (1 + packing / 2) ** 2 * x - (1 + 2 * packing) ** 2 * (
        1 + packing * x**3 / 2
    )
    waves = np.sinc(np.outer(lengths, x) * np.cbrt(6 * packing / np.pi) / np.pi)
    inverse = 1 - 24 * packing / (1 - packing) ** 4 * trapezoid(waves * direct * x**2, x)
    return inverse ** -np.exp(-(((lengths - 7) / 4) ** 4))


@pytest.mark.parametrize("n_atoms", [200, 310])
def test_the_term_is_the_sum_over_the_waves_less_their_integral(monkeypatch, n_atoms):
    cell = np.cbrt(n_atoms) * np.diag([1 / 1.06, 1, 1.06])
    numbers = np.indices((31, 31, 31)).reshape(3, -1).T - 15
    lengths = 2 * np.pi * np.linalg.norm(numbers @ np.linalg.inv(cell), axis=1)
    grid = np.linspace(0, 14, 2000)
    integral = n_atoms / (2 * np.pi**2) * trapezoid(grid**2 * np.log(compute_factors(grid)), grid)
    exact_kT = -(np.log(compute_factors(lengths)).sum() - integral) / 2
    noise = np.random.default_rng(0).gamma(10, 0.1, len(lengths))
    monkeypatch.setattr(
        shells, "_measure_structure_factors", lambda _: (lengths, noise * compute_factors(lengths))
    )
    frames = [Frame(2.3 * cell, None, np.ones(n_atoms))]
    from_gas_kT = n_atoms * shells.compute_shell_term_kT(frames, is_from_gas=True)
    assert -from_gas_kT == pytest.approx(exact_kT, rel=0.2)
    term_kT = n_atoms * shells.compute_shell_term_kT(frames)
    of_fluid_kT = shells.sum_images_kT(shells.FLUID_POLE, cell)
    assert of_fluid_kT - term_kT == pytest.approx(exact_kT, rel=0.2) and abs(exact_kT) > 0.1


def test_the_reference_fluid_has_its_stated_pole():
    distances = make_fine_grid_A(2.4)
    squares = (distances / fluid_sigma_A(1.0)) ** 2
    table = tabulate(
        distances, -np.log(-np.expm1(-squares)), -2 * squares / distances / np.expm1(squares)
    )
    tables = PairTables(2.4, table[None], np.zeros((1, 1), int), np.ones(1))
    generator = np.random.default_rng(0)
    frame = Frame(np.diag([6.0, 7.0, 8.0]), generator.random((336, 3)), np.ones(336, int))
    dynamics = PairDynamics(frame, tables, generator)
    frames = []
    for _ in range(50):
        dynamics.run(np.tile([FLUID_STRENGTH, 0], (100, 1)), 0.015, 0.06)
        frames.append(frame._replace(scaled=dynamics.positions_A / frame.cell_A.diagonal()))
    assert abs(shells.fit_pole(frames[10:]) - shells.FLUID_POLE) < 0.05


@pytest.mark.parametrize(("power", "openness"), [(1.0, 0.0), (0.3, 1.0)])
def test_only_a_melt_without_a_high_peak_is_open(monkeypatch, power, openness):
    """The peak is that of hard spheres near freezing, or as low as that of silicon."""
    lengths = np.linspace(3, 10, 200)
    factors = compute_factors(lengths) ** power
    monkeypatch.setattr(shells, "_measure_structure_factors", lambda _: (lengths, factors))
    assert shells.measure_openness([]) == openness
