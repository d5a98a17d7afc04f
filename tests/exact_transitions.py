"""Models with a transition whose curves are known exactly, and runs of them with memory.

Each has a slow order variable, and a bath of harmonic modes that is drawn anew for every frame.
Member k scales the energy of the order by 1 + ε_k, and that of the bath by 1 + η_k.
"""

from dataclasses import dataclass, field, replace
from functools import cache

import numpy as np
from scipy.optimize import brentq, minimize_scalar
from scipy.special import gammaln, logsumexp, softmax

import lammps_like as like
from quorum_md.averages.members import marked
from quorum_md.base.tables import Column, Table
from quorum_md.runs.assembly import assemble
from quorum_md.runs.columns import ColumnRoles
from quorum_md.runs.run import Run
from quorum_md.units import EV_A3_GPA, thermal_energy_eV

ROLES = ColumnRoles("pe", "temp", "vol", ("q", "vol"), (), ("replica",), (), ())
K_EV = thermal_energy_eV(1.0)
STIFFNESS = 0.2  # of the volume, in eV/Å⁶


@dataclass(frozen=True)
class Model:
    """A model is in a state (T in K, P in GPa or None); `scale` is 1 + ε."""

    n_modes: int = 100
    scales: tuple = ((0.0, 0.0),)  # ε and η of each member
    noise: float = 0.0  # of the column q

    def with_members(self, n_members, of_order, of_bath, seed=0, linear=True):
        draws = np.random.default_rng(seed).normal(size=(n_members, 2)) * [of_order, of_bath]
        draws = marked(draws) if linear else draws - draws.mean(axis=0)
        return replace(self, scales=tuple(map(tuple, draws)))

    def position(self, name, what, states, scale=1.0):
        """The exact temperature or pressure of a feature, along the line of some states."""
        return _position(self, name, what, (states[0], states[-1]), scale)

    def shifts(self, name, what, states):
        """(K,) exact first order of the members' positions."""
        up, down = (self.position(name, what, states, 1 + h) for h in (2e-3, -2e-3))
        return np.array(self.scales)[:, 0] * (up - down) / 4e-3

    def runs(self, states, n_frames, seed, *, exchange=False, staircase=False, discard="auto"):
        """A run for each state. All begin in equilibrium at the first state, or, in a staircase,
        where the run before has ended."""
        rng = np.random.default_rng(seed)
        groups = [[state] for state in states] if staircase else [states]
        config, rows = self.start(states[0], len(groups[0]), rng), []
        for group in groups:
            config, own = self._sample(config, group, n_frames, rng, exchange)
            rows += [*own]
        return [
            assemble(self._run(state, own, exchange, rng), discard)
            for state, own in zip(states, rows, strict=True)
        ]

    def _sample(self, config, states, n_frames, rng, exchange):
        """The last configurations, and (S, n, 5) q, both energies, volume and replica."""
        beta = 1 / (K_EV * np.array([state[0] for state in states]))
        pressure = np.array([state[1] or 0.0 for state in states]) / EV_A3_GPA
        shape, replicas = (n_frames, len(states)), np.arange(len(states))
        strain = rng.normal(size=shape) / np.sqrt(beta * STIFFNESS) - pressure / STIFFNESS
        strain *= states[0][1] is not None
        bath = rng.gamma(self.n_modes / 2, size=shape) / beta
        step, rows = self.dynamics(tuple(states), rng), np.empty((*shape, 6))
        for t, row in enumerate(rows):
            config = step(config)
            q, energy, volume = self.measure(config)
            elastic = STIFFNESS / 2 * strain[t] ** 2
            row.T[:] = q, energy, bath[t], elastic, volume + strain[t], replicas
            if exchange:
                i, order = np.arange(t % 2, len(states) - 1, 2), np.arange(len(states))
                gain = np.diff(beta) * np.diff(row[:, 1:4].sum(axis=1))
                gain += np.diff(beta * pressure) * np.diff(row[:, 4])
                i = i[np.log(rng.random(len(i))) < gain[i]]
                order[i], order[i + 1] = i + 1, i
                config, replicas = config[order], replicas[order]
        return config, rows.swapaxes(0, 1)

    def _run(self, state, rows, exchange, rng):
        q, energy, bath, elastic, volume, replica = rows.T
        of_order, of_bath = np.array(self.scales).T
        driving = energy + bath + elastic - 500.0
        members = driving[:, None] + np.outer(energy, of_order) + np.outer(bath, of_bath)
        columns = [
            Column("pe", "electronvolt", driving),
            Column("q", "", q + self.noise * rng.normal(size=len(q))),
            Column("vol", "angstrom3", np.full(len(q), 800.0) if state[1] is None else volume),
            *([Column("replica", "", replica)] if exchange else []),
        ]
        return Run(
            Table(("exact",), columns, "add {}"),
            10 * np.arange(len(q)),
            members,
            state[0],
            ROLES,
            pressure_bar=None if state[1] is None else state[1] * 1e4,
            constant_volume=state[1] is None,
            n_atoms=self.n_sites,
            exchange="exact" if exchange else "",
        )


@cache
def _position(model, name, what, ends, scale):
    by_pressure = ends[0][0] == ends[1][0]
    low, high = sorted(state[by_pressure] for state in ends)

    def curve(x):
        return model.exact(name, (ends[0][0], x) if by_pressure else (x, ends[0][1]), scale)

    if not isinstance(what, str):
        return brentq(lambda x: curve(x) - what, low, high, xtol=1e-10)
    step = 1e-3 * (high - low)
    depth = {
        "peak": lambda x: -curve(x),
        "dip": curve,
        "steepest": lambda x: -abs(curve(x + step) - curve(x - step)),
    }[what]
    grid = np.linspace(low, high, 101)
    best = int(np.clip(np.argmin([*map(depth, grid)]), 1, 99))
    return minimize_scalar(depth, bounds=grid[[best - 1, best + 1]], options={"xatol": 1e-7}).x


@dataclass(frozen=True)
class MeanField(Model):
    """Sites with two states. The energy depends on the fraction q in the upper one, so that the
    number of these sites is a chain of births and deaths."""

    n_sites: int = 60
    moves: int = 60  # between two frames

    def _log_weights(self, state, scale=1.0):
        n, m = self.n_sites, np.arange(self.n_sites + 1)
        _, energy, volume = self.measure(m)
        enthalpy = scale * energy + (state[1] or 0.0) / EV_A3_GPA * volume
        entropy = self.entropy * m - gammaln(m + 1) - gammaln(n - m + 1)
        return entropy - enthalpy / (K_EV * state[0]), enthalpy

    def exact(self, name, state, scale=1.0):
        logarithms, enthalpy = self._log_weights(state, scale)
        q, _, volume = self.measure(np.arange(self.n_sites + 1))
        p, kT = softmax(logarithms), K_EV * state[0]
        if name == "q":
            return p @ q
        if name == "heat_capacity":
            others = (self.n_modes + (state[1] is not None)) / 2
            return p @ (enthalpy - p @ enthalpy) ** 2 / kT**2 + others
        mean = p @ volume - state[1] / EV_A3_GPA / STIFFNESS
        variance = p @ (volume - p @ volume) ** 2 + kT / STIFFNESS
        return {"vol": mean, "compressibility": variance / mean / kT / EV_A3_GPA}[name]

    def start(self, state, n, rng):
        return rng.choice(self.n_sites + 1, n, p=softmax(self._log_weights(state)[0]))

    def dynamics(self, states, rng):
        sums, every = np.array([_jumps(self, state) for state in states]), np.arange(len(states))
        return lambda m: (sums[every, m] < rng.random((len(m), 1))).sum(axis=1)


@cache
def _jumps(model, state):
    """Cumulated probabilities to go from one number of sites to each other between two frames."""
    gain = np.diff(model._log_weights(state)[0])
    up, down = (np.exp(np.minimum(sign * gain, 0)) / 2 for sign in (1, -1))
    one = np.diag(up, 1) + np.diag(down, -1)
    one += np.diag(1 - one.sum(axis=1))
    return np.linalg.matrix_power(one, model.moves).cumsum(axis=1)[:, :-1]


@dataclass(frozen=True)
class TwoStateLiquid(MeanField):
    """A regular solution of two kinds of sites, which are as frequent at 1000 K and 0 GPa. With a
    `coupling` above 2 the change is of first order."""

    coupling: float = 0.0  # in k × 1000 K
    entropy: float = 4.0  # of the upper state, in k

    def measure(self, m):
        q = m / self.n_sites
        energy = self.n_sites * 1000 * K_EV * (self.entropy * q + self.coupling * q * (1 - q))
        return q, energy, self.n_sites * (12.0 - 1.5 * q)


@dataclass(frozen=True)
class ThreeSpins(MeanField):
    """The Curie-Weiss model with couplings of three spins: a first-order transition near 1000 K,
    between a narrow phase and a broad one."""

    entropy: float = field(default=0.0, init=False)

    def measure(self, m):
        q = 2 * m / self.n_sites - 1
        return q, -self.n_sites * 672 * K_EV * q**3, self.n_sites * (12.0 - 0.5 * q)


@dataclass(frozen=True)
class Ising(Model):
    """The square lattice, whose critical point is at 1000 K; q is the energy of a bond over J."""

    edge: int = 8
    J_EV = 1000 * K_EV * np.arcsinh(1) / 2

    @property
    def n_sites(self):
        return self.edge**2

    def _log_z(self, coupling):
        """Kaufman, Phys. Rev. 76, 1232 (1949)."""
        n, sinh = self.edge, np.sinh(2 * coupling)
        gamma = np.arccosh(np.maximum(sinh + 1 / sinh - np.cos(np.pi * np.arange(2 * n) / n), 1))
        gamma[0] = 2 * coupling + np.log(np.tanh(coupling))
        terms = [np.prod(2 * f(n * gamma[k::2] / 2)) for f in (np.cosh, np.sinh) for k in (0, 1)]
        return n * n / 2 * np.log(2 * sinh) + logsumexp(np.zeros(4), b=terms)

    def exact(self, name, state, scale=1.0):
        coupling, h = scale * self.J_EV / (K_EV * state[0]), 1e-3
        low, middle, high = (self._log_z(coupling + k * h) for k in (-1, 0, 1))
        if name == "q":
            return -(high - low) / (2 * h) / (2 * self.n_sites)
        return coupling**2 * (high + low - 2 * middle) / h**2 + self.n_modes / 2

    def start(self, state, n, rng):
        return np.ones((n, self.edge, self.edge), dtype=int)

    def _field(self, spins):
        after, before = (np.roll(np.arange(self.edge), k) for k in (1, -1))
        return spins[:, after] + spins[:, before] + spins[:, :, after] + spins[:, :, before]

    def measure(self, spins):
        bonds = (spins * self._field(spins)).sum(axis=(1, 2)) / 2
        return -bonds / (2 * self.n_sites), -self.J_EV * bonds, np.full(len(spins), 800.0)

    def dynamics(self, states, rng):
        coupling = np.array([self.J_EV / (K_EV * state[0]) for state in states])[:, None, None]
        is_black = np.indices((self.edge, self.edge)).sum(axis=0) % 2 == 0

        def sweep(spins):  # heat bath
            noise = rng.logistic(size=spins.shape) / (2 * coupling)
            for sites in (is_black, ~is_black):
                spins = np.where(sites, np.where(self._field(spins) > noise, 1, -1), spins)
            return spins

        return sweep


def two_phases(model, of_cold, of_hot, n_frames, seed=0):
    """Runs that begin in the cold phase at some states, and then in the hot phase at others."""
    runs = []
    for k, (start_K, states) in enumerate([(500.0, of_cold), (3000.0, of_hot)]):
        start = start_K, states[0][1]
        runs += model.runs([start, *states], n_frames, 2 * seed + k, discard=0.1)[1:]
    return runs


def log_of(runs):
    """The text of a LAMMPS log that has these runs one after another."""
    parts, first = [], 0
    for run in runs:
        kelvin, bar = run.temperature_K, run.pressure_bar
        fix = f"nvt temp {kelvin} {kelvin} 0.1"
        if bar is not None:
            fix = f"npt temp {kelvin} {kelvin} 0.1 iso {bar} {bar} 1"
        names = {"PotEng": "pe", "Volume": "vol", "v_q": "q"}
        columns = {name: run.table.column(own).values for name, own in names.items()}
        columns |= {f"c_members[{k}]": x for k, x in enumerate(run.energies_eV.T, 1)}
        steps = range(first, first + len(run.steps))
        table = {name: dict(zip(steps, x, strict=True)) for name, x in columns.items()}
        rows = like.one(None, steps, table=table).replace("216 atoms", f"{run.n_atoms} atoms")
        parts.append(f"fix 1 all {fix}\nrun {len(steps) - 1}\n{rows}unfix 1\n")
        first += len(steps)
    script = like.SCRIPT.replace("temp pe vol", "pe vol v_q").replace("216", str(runs[0].n_atoms))
    return like.log(*parts, script=script, thermostat="")


def isobar(low_K, high_K, n, pressure_GPa=None):
    """States with equal ratios of their temperatures."""
    return [(round(float(x), 1), pressure_GPa) for x in np.geomspace(low_K, high_K, n)]


def isotherm(low_GPa, high_GPa, n, temperature_K=1000.0):
    """States with equal differences of their pressures."""
    return [(temperature_K, round(float(x), 3)) for x in np.linspace(low_GPa, high_GPa, n)]
