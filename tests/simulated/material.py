"""Random binaries with exact Gibbs energies, and the ways in which their runs fail.

Energies are per atom and in kelvin (G/k). They leave out the harmonic term that all phases share.
The distributions of the parameters are estimates, and are not fitted to assessed systems. This
module does not import quorum_md, so that its diagrams are independent of the product.

The order of the random draws defines the population. A new parameter needs a generator of its own.
"""

from __future__ import annotations

import copy
import hashlib
from collections.abc import Collection, Sequence
from functools import cached_property
from itertools import islice, pairwise
from typing import Any, NamedTuple

import numpy as np
from scipy.optimize import isotonic_regression
from scipy.special import xlogy

MELT = "melt"
LATTICES = "fcc", "bcc", "hcp"
COMPOUNDS = {"A3B": 1 / 4, "A2B": 1 / 3, "AB": 1 / 2, "AB2": 2 / 3, "AB3": 3 / 4}
HAZARD_STEPS = 1500  # a hazard is the expected number of changes in this many steps
ROW_STEP = 0.005  # in ln T, between two rows of an exact diagram
_DILUTE = np.geomspace(1e-8, 0.03, 90)
_GRID = np.unique(np.r_[0, 1, np.linspace(0, 1, 1201)[37:-37], _DILUTE, 1 - _DILUTE].round(12))
_MEMBER_SPREAD_KT = 0.01  # of the free energy of a phase
LIKELY_HAZARD = 0.7
_UNLIKE_SHARE = 0.15  # of the systems, whose melting points differ by a factor of 3 to 5
_PREMELTING_END = 1.25  # in melting points


class Field(NamedTuple):
    """A range of x in which one phase is stable."""

    name: str
    low: float
    high: float


class Change(NamedTuple):
    """A temperature at which the row of stable phases changes."""

    temperature_K: float
    below: list[Field]
    above: list[Field]


def list_seeds(is_reserved: bool = False) -> list[int]:
    """Return the population in the order of a hash. A quarter of it is reserved."""
    digests = sorted(hashlib.sha256(f"binary-{k}".encode()).digest() for k in range(4000))
    return [int.from_bytes(x[4:7]) for x in digests if (x[-1] % 4 == 0) == is_reserved]


def make_material(
    number: int, is_brass: bool = False, n_members: int = 0, is_reserved: bool = False
) -> Material:
    """Return a system of the population, or of its part that can be made to resemble brass."""
    seeds = (x for x in list_seeds(is_reserved) if not is_brass or Material(x).may_be_brass)
    return Material(next(islice(seeds, number, None)), is_brass, n_members)


def compute_mixing(x: Any) -> Any:
    """Return the free energy of ideal mixing in kT."""
    return xlogy(x, x) + xlogy(1 - x, 1 - x)


def compute_premelting(ratio: Any) -> Any:
    """Return G/kTm for a heat capacity of k (T/Tm)⁶ at T/Tm, which ends at `_PREMELTING_END`.

    It leaves the melting point and its entropy as they are.
    """
    inner = np.minimum(ratio, _PREMELTING_END)
    slope = (1 - inner**6) / 6
    return (1 - inner**7) / 42 + (inner - 1) / 6 + slope * (ratio - inner)


def interpolate(ends: Any, x: Any) -> Any:
    """Interpolate linearly between the values of the two elements."""
    return ends[0] + (ends[1] - ends[0]) * x


def list_names(fields: Sequence[Field]) -> list[str]:
    return [field.name for field in fields]


class Material:
    """A melt, three lattices with all compositions, and up to three line compounds."""

    def __init__(self, seed: int, is_brass: bool = False, n_members: int = 0) -> None:
        self.seed = seed
        self.is_brass = is_brass
        self.n_members = n_members
        self.hidden = ""  # a compound that the search misses, and that only its runs reveal
        self._member: int | None = None  # None for the mean of the committee
        self.compounds: dict[str, tuple[float, float]] = {}  # enthalpy in K, and entropy in k
        generator = np.random.default_rng(seed)
        self._draw_elements(generator)
        self._draw_mixtures(generator)
        self.names = [MELT, *LATTICES, *self.compounds]
        self._draw_failures(generator)
        if is_brass:
            self._stabilise_bcc()

    def _draw_elements(self, generator: np.random.Generator) -> None:
        uniform = generator.uniform
        self.scale_K = np.exp(uniform(np.log(800), np.log(2400)))
        log_ratio = np.clip(generator.normal(0, 0.5), -1.3, 1.3)
        own = np.random.default_rng([self.seed, 2])
        if own.uniform() < _UNLIKE_SHARE:
            log_ratio = np.sign(log_ratio) * own.uniform(1.1, 1.6)
        self._premelting_k = own.uniform(0.0, 1.5, 2)  # further heat capacity at the melting point
        self.melting_K = self.scale_K * np.exp(log_ratio * np.array([-0.5, 0.5]))
        self.guess_K = self.melting_K * np.exp(generator.normal(0, 0.25, 2))  # by the bulk modulus
        grounds = generator.choice(LATTICES, 2, p=[0.5, 0.25, 0.25]).tolist()
        self.observed = [{ground} for ground in grounds]
        self._anharmonicity_k = uniform(0.05, 0.3, 2)
        self._fusion_entropy_k = uniform(0.9, 1.35, 2)
        self._fusion_capacity_k = uniform(0.0, 0.5, 2)
        # for each element, the enthalpy and entropy of a lattice above those of the ground state
        self._offsets = {name: np.zeros((2, 2)) for name in LATTICES}
        for side, ground in enumerate(grounds):
            for name in (x for x in LATTICES if x != ground):
                if ground == "bcc":
                    offset = uniform(0.2, 0.8), uniform(-0.15, 0.05)
                elif name != "bcc":
                    offset = uniform(0.03, 0.35), uniform(-0.08, 0.02)
                elif uniform() < 0.25:  # bcc is stable when hot, as in titanium
                    offset = uniform(0.15, 0.35) * np.array([uniform(0.6, 0.95), 1])
                    self.observed[side].add("bcc")
                else:
                    offset = uniform(0.25, 0.9) * np.array([1, uniform(0.3, 0.8)])
                self._offsets[name][side] = offset[0] * self.melting_K[side], offset[1]

    def _draw_mixtures(self, generator: np.random.Generator) -> None:
        uniform = generator.uniform
        normal = generator.normal
        family = generator.choice(["ideal", "repulsive", "attractive"], p=[0.45, 0.2, 0.35])
        interaction = {
            "ideal": normal(0.2, 0.8),
            "repulsive": uniform(1.5, 4.0),
            "attractive": -uniform(1.5, 9.0),
        }[family]
        self._misfit = generator.exponential(1.2) + 0.35 * max(-interaction, 0)
        self._skew = uniform(-0.7, 0.7)
        self._decay_K = self.scale_K * uniform(4, 12)
        size = 0.15 + 0.12 * abs(interaction)
        # Redlich–Kister coefficients and strain energies, in units of `scale_K`
        self._series = {MELT: np.array([interaction, normal(0, size), normal(0, size / 2)])}
        self._strains = {MELT: 0.0}
        for name in LATTICES:
            self._series[name] = self._series[MELT] + normal(0, [0.25, 0.12, 0.05])
            self._strains[name] = self._misfit * uniform(0.8, 1.2) * (0.8 if name == "bcc" else 1)
        # short-range order of the melt, which no short polynomial describes
        depth = min(interaction, 0) * uniform(0, 0.08)
        self._associate = depth, uniform(0.3, 0.7), uniform(0.15, 0.3)
        n_compounds = generator.integers(1, 4) * (family == "attractive")
        for name in generator.choice([*COMPOUNDS], n_compounds, replace=False).tolist():
            x = COMPOUNDS[name]
            melting_K = interpolate(self.melting_K, x) * (uniform(0.72, 1.05) - 0.025 * interaction)
            fusion_k = uniform(1.0, 1.4) - 0.7 * compute_mixing(x)
            low, middle, high = self._compute_solution_K(MELT, melting_K + np.arange(-1, 2), x)
            entropy_k = (low - high) / 2 - fusion_k
            self.compounds[name] = middle + entropy_k * melting_K, entropy_k

    def _draw_failures(self, generator: np.random.Generator) -> None:
        # driving forces at which a change takes about one block
        self._superheating_kT = generator.uniform(0.15, 0.3)
        self._supercooling_kT = generator.uniform(0.25, 0.65)
        self._shearing_kT = np.exp(generator.uniform(np.log(0.04), np.log(0.4)))
        self._glass_K = self.melting_K * generator.uniform(0.36, 0.5)
        self._boiling_K = self.melting_K * np.exp(generator.uniform(np.log(2.5), np.log(6), 2))

    @property
    def symbols(self) -> list[str]:
        """The elements of the run file, which only lend their names."""
        return ["Cu", "Ag"]

    @property
    def may_be_brass(self) -> bool:
        """True for a nearly ideal mixture of elements that are never bcc."""
        return abs(self._series[MELT][0]) < 1.5 and not any("bcc" in x for x in self.observed)

    def hide_compound(self) -> None:
        """Let the search find a distortion in place of the first compound that melts, if any."""
        self.hidden = next((name for name, *_ in self.melting_ends if name in self.compounds), "")

    def _stabilise_bcc(self) -> None:
        """Let disordered bcc be stable by 0.05 kT at the solidus of x = 0.5, as in Cu–Zn."""
        for kelvin in self.scale_K * np.geomspace(1.6, 0.3, 60):
            fields = self.find_fields(kelvin, without=["bcc"])
            if not measure_molten_share(fields, 0.5):
                break
        height_K = self.compute_g_K("bcc", kelvin, 0.5) - self.compute_hull_K(kelvin, 0.5, ["bcc"])
        self._series["bcc"][0] -= 4 * (height_K + 0.05 * kelvin) / self._scale_excess_K(kelvin)

    def _scale_excess_K(self, kelvin: Any) -> Any:
        return self.scale_K * np.exp((self.scale_K - kelvin) / self._decay_K)

    def _compute_solution_K(self, name: str, kelvin: Any, x: Any) -> Any:
        asymmetry = 1 - 2 * x
        excess = np.polyval(self._series[name][::-1], asymmetry)
        excess = excess + self._strains[name] / (1 + self._skew * asymmetry / 2)
        if name == MELT:
            own = zip(self.melting_K, self._fusion_entropy_k, self._fusion_capacity_k, strict=True)
            ends_K = [
                (melting_K - kelvin)
                * (entropy + capacity * (kelvin - melting_K) / (kelvin + melting_K))
                for melting_K, entropy, capacity in own
            ]
            depth, place, width = self._associate
            order = 2 * depth / (1 + ((x - place) / width) ** 2)
            excess = excess + order / (1 + kelvin / self.scale_K)
        else:
            ends_K = [enthalpy - kelvin * entropy for enthalpy, entropy in self._offsets[name]]
            own = zip(ends_K, self._premelting_k, self.melting_K, strict=True)
            ends_K = [
                end_K + k * at_K * compute_premelting(kelvin / at_K) for end_K, k, at_K in own
            ]
        excess_K = x * (1 - x) * excess * self._scale_excess_K(kelvin)
        return interpolate(ends_K, x) + excess_K + kelvin * compute_mixing(x)

    def compute_g_K(self, name: str, kelvin: Any, x: Any) -> Any:
        """Return G/k of a phase."""
        if name in self.compounds:
            enthalpy_K, entropy_k = self.compounds[name]
            own_K = enthalpy_K - kelvin * entropy_k
        else:
            own_K = self._compute_solution_K(name, kelvin, x)
        if self._member is not None:
            own_K = own_K + self.compute_shifts_K(name, kelvin, x)[..., self._member]
        bend = interpolate(0.5 * self._anharmonicity_k / self.melting_K, x)
        return own_K - bend * kelvin**2 / (1 + kelvin / self._decay_K)

    @cached_property
    def _shift_coefficients(self) -> dict[str, Any]:
        shape = self.n_members, len(self.names), 4
        drawn = np.random.default_rng([self.seed, 1]).normal(0, _MEMBER_SPREAD_KT, shape)
        return dict(zip(self.names, np.moveaxis(drawn - drawn.mean(axis=0), 0, -1), strict=True))

    def compute_shifts_K(self, name: str, kelvin: Any, x: Any) -> Any:
        """Return G/k of the members minus that of their mean, with the shape (…, members).

        Members differ in the enthalpies of the elements, the heat of mixing, and the entropy.
        """
        terms = np.broadcast_arrays(1 - x, x, 4 * x * (1 - x), 0.5 * kelvin / self.scale_K)
        return self.scale_K * np.stack(terms, axis=-1) @ self._shift_coefficients[name]

    @cached_property
    def members(self) -> list[Material]:
        """The material as each member of its committee describes it."""
        members = [copy.copy(self) for _ in range(self.n_members)]
        for number, member in enumerate(members):
            member._member = number
            for name in ("rows", "changes", "melting_ends"):  # those of the mean
                vars(member).pop(name, None)
        return members

    def compute_slowness(self, kelvin: float, x: float) -> float:
        """Return the relaxation time of the melt, over that at a usual melting point."""
        return float(0.6 + 11 * min(interpolate(self._glass_K, x) / kelvin, 2) ** 4)

    def compute_swap_loss_kT(self, name: str, kelvin: float) -> float:
        """Return the work that a swap dissipates because the atoms differ in size."""
        return (0.55 if name == MELT else 0.75) * self._misfit * self.scale_K / kelvin

    def compute_swap_rate(self, name: str, kelvin: float, x: float, n_atoms: int) -> float:
        """Return Bennett's sum of one frame."""
        acceptance = np.exp(-self.compute_swap_loss_kT(name, kelvin)) * (name not in COMPOUNDS)
        return 0.7 * n_atoms * (x * (1 - x)) ** 0.7 * acceptance

    def list_hazards(self, name: str, kelvin: float, x: float) -> dict[str, float]:
        """Return the expected number of each change of a phase in `HAZARD_STEPS` steps."""

        def compute_drive_kT(other: str, at: float = x) -> float:
            return (
                self.compute_g_K(name, kelvin, at) - self.compute_g_K(other, kelvin, at)
            ) / kelvin

        if name == MELT:
            near = [other for other in self.compounds if abs(COMPOUNDS[other] - x) < 0.06]
            drives_kT = [compute_drive_kT(other, COMPOUNDS[other]) / 2 for other in near]
            ratios = {
                "freezes": max(*drives_kT, *map(compute_drive_kT, LATTICES))
                / self._supercooling_kT,
                "glass": (interpolate(self._glass_K, x) / kelvin) ** 3,
                "boils": kelvin / interpolate(self._boiling_K, x),
            }
        else:
            limit_kT = self._superheating_kT * (1.5 if name in COMPOUNDS else 1)
            ratios = {"melts": compute_drive_kT(MELT) / limit_kT}
        if name in LATTICES:
            others = ("fcc", "hcp") if name == "bcc" else ("bcc",)
            ratios["transforms"] = max(map(compute_drive_kT, others)) / self._shearing_kT
        if 0 < x < 1 and name not in COMPOUNDS:  # a small box separates only deep in a spinodal
            step = 0.1 * min(x, 1 - x)
            beside_K = self.compute_g_K(name, kelvin, x + step * np.arange(-1, 2))
            curvature_kT = beside_K @ [1, -2, 1] / step**2 / kelvin
            ratios["separates"] = -curvature_kT * x * (1 - x) / 0.35
        return {change: min(ratio, 3) ** 12 for change, ratio in ratios.items() if ratio > 0}

    def find_fields(self, kelvin: float, without: Collection[str] = ()) -> list[Field]:
        """Return the stable phases at a temperature, with rising x."""
        names = [name for name in self.names if name not in without]
        table_K = np.full((len(names), len(_GRID)), np.inf)
        for row_K, name in zip(table_K, names, strict=True):
            at = np.abs(_GRID - COMPOUNDS[name]).argmin() if name in COMPOUNDS else slice(None)
            row_K[at] = self.compute_g_K(name, kelvin, _GRID[at])
        slopes_K = np.diff(table_K.min(axis=0)) / np.diff(_GRID)
        corners = isotonic_regression(slopes_K, weights=np.diff(_GRID)).blocks
        owners = table_K.argmin(axis=0)[corners]
        cuts = np.flatnonzero((np.diff(corners) > 1) | (np.diff(owners) != 0))
        ends = zip([0, *(cuts + 1)], [*cuts, -1], strict=True)
        return [Field(names[owners[a]], _GRID[corners[a]], _GRID[corners[b]]) for a, b in ends]

    def compute_hull_K(self, kelvin: float, x: float, without: Collection[str] = ()) -> float:
        """Return G/k of the stable phase or mixture."""
        points = [
            (at, self.compute_g_K(name, kelvin, at))
            for name, low, high in self.find_fields(kelvin, without)
            for at in (low, np.clip(x, low, high), high)
        ]
        return float(np.interp(x, *zip(*points, strict=True)))

    @cached_property
    def rows(self) -> dict[float, list[Field]]:
        """The fields by temperature, from below the solidus to above the liquidus."""
        rows = {}
        for sign in (1, -1):
            n_beyond = 0
            for kelvin in self.scale_K * np.exp(ROW_STEP * sign * np.arange(400)):
                rows[kelvin] = self.find_fields(kelvin)
                n_beyond += all((field.name == MELT) == (sign > 0) for field in rows[kelvin])
                if n_beyond == 12:
                    break
        return dict(sorted(rows.items()))

    @cached_property
    def changes(self) -> list[Change]:
        """All changes of the stable phases within the `rows`."""

        def bisect(
            low_K: float, below: list[Field], high_K: float, above: list[Field]
        ) -> list[Change]:
            if list_names(below) == list_names(above):
                return []
            middle_K = (low_K + high_K) / 2
            if high_K - low_K < 2e-4 * low_K:
                return [Change(middle_K, below, above)]
            middle = self.find_fields(middle_K)
            return bisect(low_K, below, middle_K, middle) + bisect(middle_K, middle, high_K, above)

        return [x for low, high in pairwise(self.rows.items()) for x in bisect(*low, *high)]

    @cached_property
    def melting_ends(self) -> list[tuple[str, float, float]]:
        """The phase, temperature and x at both ends of the tie lines of the melt with a crystal."""
        return [
            end
            for kelvin, row in self.rows.items()
            for left, right in pairwise(row)
            if (left.name == MELT) != (right.name == MELT)
            for end in ((left.name, kelvin, left.high), (right.name, kelvin, right.low))
        ]

    def list_obstacles(self) -> list[str]:
        """Return what keeps any planner from sampling some part of the melting."""
        found = set()
        for name, kelvin, x in self.melting_ends[::3]:
            hazards = self.list_hazards(name, kelvin, x)
            found |= {change for change, hazard in hazards.items() if hazard > LIKELY_HAZARD}
            is_alloy = name in LATTICES and 0.01 < x < 0.99
            if is_alloy and self.compute_swap_rate(name, kelvin, x, 250) < 0.04:
                found.add("no swaps")
        pure = [(part * self.melting_K[x], x) for x in (0, 1) for part in np.arange(0.4, 1.2, 0.1)]
        for name in {end[0] for end in self.melting_ends} & {*LATTICES}:
            if all(sum(self.list_hazards(name, *x).values()) > LIKELY_HAZARD for x in pure):
                found.add("no pure end")
        return sorted(found)


def measure_molten_share(fields: Sequence[Field], x: Any) -> Any:
    """Return the share of the melt at some compositions, by the lever rule."""
    ends = [end for field in fields for end in (field.low, field.high)]
    return np.interp(x, ends, np.repeat([field.name == MELT for field in fields], 2))
