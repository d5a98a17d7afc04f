"""Ising's square lattice in chequerboard order: its exact free energy, and blocks from that.

A bond of like atoms costs `BOND_EV`, so that the order ends at 1000 K. The transfer matrix of a
strip gives the semi-grand potential; its width matters by less than 10⁻⁴ kT.
"""

from dataclasses import dataclass, replace
from functools import cache

import made_up_phases
import numpy as np
from made_up_phases import K, Model, correlated
from scipy.interpolate import RectBivariateSpline
from scipy.optimize import brentq

from quorum_md.lammps.stability import DISORDERS
from quorum_md.phases.sampling.chemistry.swaps import KAPPA_KT

BOND_EV = K * 1000 * np.arcsinh(1)
B2 = 'B2 = { structure = "cesiumchloride", formula = "CuAg", fractions = [0.42, 0.58] }'
_WIDTH, _MOST_MU = 10, 3.6  # the latter in bonds


@cache
def _tabulate():
    """Return ln of the lowering of the potential per site over kT, by kT and μ in bonds."""
    kTs, mus = np.linspace(0.45, 0.95, 9), np.linspace(-_MOST_MU, _MOST_MU, 41)
    kT, mu = (x.reshape(-1, 1) for x in np.meshgrid(kTs, mus, indexing="ij"))
    rows = np.arange(2**_WIDTH)[:, None] >> np.arange(_WIDTH) & 1
    n_like = (rows == np.roll(rows, 1, axis=1)).sum(axis=1)
    weights = np.exp((mu * (rows.sum(axis=1) - _WIDTH / 2) - n_like) / kT)
    vector, like = weights * (n_like == 0), np.exp(-1 / kT)[:, :, None, None]
    for _ in range(16):
        vector = vector / vector.sum(axis=1, keepdims=True)
        for site in range(_WIDTH):
            split = vector.reshape(len(kT), -1, 2, 2**site)
            vector = like * split + split[:, :, ::-1]
        vector = vector.reshape(weights.shape) * weights
    lowering = np.log(vector.sum(axis=1)) / _WIDTH
    return RectBivariateSpline(kTs, mus, np.log(lowering).reshape(9, 41), kx=5, ky=5)


def solve(kelvin, x, bond_eV=BOND_EV):
    """Return g above the perfect crystal and ∂g/∂x, in eV, and the antisites per site."""
    table, kT = _tabulate(), K * kelvin / bond_eV

    def lowering(mu):
        return float(np.exp(table.ev(kT, mu)))

    mu = brentq(
        lambda mu: kT * lowering(mu) * table.ev(kT, mu, dy=1) - x + 0.5,
        -_MOST_MU,
        _MOST_MU,
        xtol=1e-14,
    )
    return bond_eV * (mu * (x - 0.5) - kT * lowering(mu)), bond_eV * mu, lowering(mu)


def antisites_eV(kelvin, x, bond_eV=BOND_EV):
    return np.vectorize(lambda *state: solve(*state, bond_eV)[0])(kelvin, x)


@dataclass
class Ordered(Model):
    """`excess` is that of the perfect crystal, and linear in x. Members have other bonds."""

    bonds_eV: tuple = ()
    highest_K: float = np.inf  # at which it keeps its order
    of_antisites: str = ""  # the change of all states off the stoichiometry

    def with_antisites(self, bond_eV=BOND_EV):
        """Return a model whose `excess` is the whole of it."""
        return Model(lambda T, P, x: self.excess(T, P, x) + antisites_eV(T, x, bond_eV))


def draw_state(model, context, state, number, n_steps, plain=made_up_phases.state_block):
    """Draw a block of any phase. Those of an `Ordered` one get antisites off its stoichiometry."""
    if not isinstance(model, Ordered):
        return plain(model, context, state, number, n_steps)
    (T, P, x), n = state, context.store.phase.n_atoms
    if model.highest_K < T or (model.of_antisites and x != 0.5):
        return {"change": model.of_antisites or DISORDERS, "steps": 100}
    block = plain(model, context, state._replace(fraction=0), number, n_steps)
    generator, n_rows = context.generator("swaps", state, number), n_steps // 10
    block["mean_cell_A"] = context.store.phase.atoms.cell.array
    block["gaps_eV"] = 0.01 * correlated(generator, n_rows, len(model.bonds_eV))
    fractions = np.full(n_rows, x)
    if x != 0.5:
        g_eV, mu_eV, n_antisites = solve(T, x)
        below, above = (solve(T, x + step)[1] for step in (-1e-3, 1e-3))
        curvature = (above - below) / 2e-3 / (K * T)
        skew = (above - 2 * mu_eV + below) / 1e-6 / (K * T)
        stiffness = 2 * KAPPA_KT + curvature
        block["mu_eV"] = mu_eV + model.excess(T, P, 1) - model.excess(T, P, 0)
        block["mu_eV"] -= K * T * skew / (n * curvature) * KAPPA_KT / stiffness
        fractions = block["fraction"] = x + correlated(generator, n_rows) / (n * stiffness) ** 0.5
        rare = max(n_antisites - abs(x - 0.5), 0)
        pair = [rare + 2 * max(x - 0.5, 0), 1 - rare - 2 * max(0.5 - x, 0)]
        block["occupancies"] = np.tile(pair, (n_rows, 1))

        def enthalpy_eV(x):
            return (solve(T - 1, x)[0] * (T + 1) - solve(T + 1, x)[0] * (T - 1)) / 2

        slope_eV = (enthalpy_eV(x + 1e-3) - enthalpy_eV(x - 1e-3)) / 2e-3
        block["enthalpy_eV"] += n * (enthalpy_eV(x) + slope_eV * (fractions - x))
        mean = fractions.mean()
        block["gaps_eV"] += [n * (solve(T, mean, y)[0] - solve(T, mean)[0]) for y in model.bonds_eV]
    block["enthalpy_eV"] += n * fractions * (model.excess(0, P, 1) - model.excess(0, P, 0))
    return block


def use_ordered(monkeypatch, models):
    """Let `made_up_phases.use`, which must follow, draw the blocks of ordered phases too."""
    monkeypatch.setattr(made_up_phases, "state_block", draw_state)
    for model in (x for x in models.values() if isinstance(x, Ordered)):
        monkeypatch.setattr(model, "g", _make_perfect_g(replace(model)), raising=False)


def _make_perfect_g(model):
    return lambda phase, T, P, x: (
        model.excess(T, P, x) - 1.5 * K * T * np.log(T / 1e3) + 12 * P / made_up_phases.EV_A3_GPA
    )
