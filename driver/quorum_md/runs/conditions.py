"""The conditions under which each observable is valid, and the traits of runs that break them.

Readers of logs, inputs and trajectories only state traits. All judgement of them is here.
"""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum, auto
from pathlib import Path

import numpy as np

from ..averages.reweighting import Reweighted
from ..base.arrays import Array
from ..base.electric import CHARGES
from ..base.reasons import Kind, Reason
from .departures import outside_data
from .dielectric import CONSTANT, TENSOR


class Trait(StrEnum):
    """A fact about a run or its trajectory. Records store the values."""

    FROZEN_CENTROIDS = auto()
    COLD_INNER_MODES = auto()  # of ring polymers: no thermostat reaches them
    MODE_TEMPERATURES = auto()  # modes have temperatures of their own, as under PIGLET
    GROWING_BIAS = auto()  # of metadynamics in i-PI, which was not taken off
    SHARED_KICKS = auto()  # fix langevin with `zero yes`
    OPEN_BOUNDARY = auto()  # a slab or a cluster
    MASSLESS_SITES = auto()  # they carry charges, as in TIP4P
    TRUNCATED_COULOMB = auto()  # a plain cutoff or a reaction field, in place of Ewald sums
    SWAPS = auto()  # Monte Carlo moves change the elements of atoms
    HELD_ATOMS = auto()  # some atoms may not move, at least along one axis
    CONSTRAINTS = auto()  # of i-PI's constrained dynamics
    INTEGRATED_TWICE = auto()  # LAMMPS has warned that several fixes move the same atoms
    NO_ENERGY = auto()  # the potential energy was not printed, and zeros stand for it
    SEVERAL_TYPES = auto()  # of atoms
    DISPLACED_FROM_SITES = auto()  # columns of displacements count from before the first vibration
    FIXED_SHAPE = auto()  # an isotropic barostat scales a box that is not made of cubes
    TIMED_FRAMES = auto()  # its frames have their time in fs in place of their step
    # of the trajectory that is used
    ONE_BEAD = auto()  # of several
    CENTROIDS = auto()  # of ring polymers with several beads
    SOME_ATOMS = auto()
    IONS = auto()  # its charges form no neutral molecules


_REASONS = {
    Trait.FROZEN_CENTROIDS: Reason(
        Kind.WRONG_ENSEMBLE,
        "nvt-cc holds the centroids fixed, so that this is no thermal average",
        "run with <dynamics mode='nvt'>",
        "invalid",
    ),
    Trait.COLD_INNER_MODES: Reason(
        Kind.WRONG_ENSEMBLE,
        "svr, or a pile_lambda of 0, leaves the modes inside ring polymers cold or hot",
        "use pile_l with a pile_lambda above 0",
    ),
    Trait.MODE_TEMPERATURES: Reason(
        Kind.WRONG_ENSEMBLE,
        "the thermostat gives modes temperatures of their own, but this estimator needs a "
        "canonical ensemble",
        "run with pile_g or pile_l",
        "invalid",
    ),
    Trait.INTEGRATED_TWICE: Reason(
        Kind.WRONG_ENSEMBLE,
        'LAMMPS warns that "atoms are time integrated more than once"',
        "`unfix` the earlier integrator, or give the integrators separate groups",
    ),
    Trait.GROWING_BIAS: Reason(
        Kind.CHANGING_BIAS,
        "the bias of metadynamics grows",
        "take off its rbias (CALC_RCT) from COLVAR",
    ),
    # One force on all atoms drives the optical modes at k = 0 without friction to match. With two
    # masses their temperature rises by the factor (m₁ + m₂)²/4m₁m₂, in any box.
    Trait.SHARED_KICKS: Reason(
        Kind.DISTURBED_DYNAMICS,
        "`zero yes` of fix langevin heats the vibrations in which light atoms move against heavy "
        "ones, which makes this too large",
        "run without it, or with temp/csvr",
    ),
    Trait.OPEN_BOUNDARY: Reason(
        Kind.WRONG_BOUNDARY,
        "the system is a slab or a cluster, but this formula is for the bulk",
        "run a box that is periodic in all directions, without vacuum",
        "invalid",
    ),
    Trait.TRUNCATED_COULOMB: Reason(
        Kind.WRONG_BOUNDARY,
        "Coulomb forces are cut off, but this formula is for conducting boundaries",
        "run with a coul/long style and kspace_style",
    ),
    Trait.MASSLESS_SITES: Reason(
        Kind.WRONG_POSITIONS,
        "this dipole has each charge on its atom, but a tip4p style moves that of oxygen",
        "take compute dipole/tip4p, or a function that moves it too",
        "invalid",
    ),
    Trait.ONE_BEAD: Reason(
        Kind.WRONG_POSITIONS,
        "the trajectory is of one bead, whose zero-point motion counts as a response",
        "give the files of all beads, or that of the centroid",
        "invalid",
    ),
    Trait.CENTROIDS: Reason(
        Kind.WRONG_POSITIONS,
        "the trajectory is of centroids, which spread less than atoms",
        "give that of one bead, or of all",
        "invalid",
    ),
    Trait.SOME_ATOMS: Reason(
        Kind.WRONG_POSITIONS,
        "the trajectory lacks some atoms, and so their part in this quantity",
        "dump all atoms",
    ),
}
_NOT_REWEIGHTED = Reason(
    Kind.NO_REWEIGHTING,
    "the thermostat gives modes temperatures of their own, so that frames cannot be reweighted",
    "take the model error from a run with pile_g or pile_l",
)

# the traits that each observable excludes
_ALWAYS_EXCLUDED = (
    Trait.FROZEN_CENTROIDS,
    Trait.GROWING_BIAS,
    Trait.COLD_INNER_MODES,
    Trait.INTEGRATED_TWICE,
)
_EXCLUDED_FOR_DIELECTRICS = (
    *(Trait.ONE_BEAD, Trait.SHARED_KICKS, Trait.SOME_ATOMS),
    *(Trait.OPEN_BOUNDARY, Trait.TRUNCATED_COULOMB),
)
_EXCLUDED_FOR_BULK = Trait.OPEN_BOUNDARY, Trait.MODE_TEMPERATURES
EXCLUDED: dict[str, tuple[Trait, ...]] = {
    **dict.fromkeys((CONSTANT, TENSOR), _EXCLUDED_FOR_DIELECTRICS),
    **dict.fromkeys(("infrared", "raman"), (Trait.SHARED_KICKS,)),
    **dict.fromkeys(("rdf", "coordination", "steinhardt"), (Trait.CENTROIDS,)),
    **dict.fromkeys(("bulk_modulus", "compressibility"), _EXCLUDED_FOR_BULK),
    **dict.fromkeys(("thermal_expansion", "elastic_constants"), _EXCLUDED_FOR_BULK),
    **dict.fromkeys(("heat_capacity", "kinetic_td", "spring"), (Trait.MODE_TEMPERATURES,)),
    **dict.fromkeys(("density", "lattice_parameter"), (Trait.SOME_ATOMS, Trait.OPEN_BOUNDARY)),
    "polarisation": (Trait.SOME_ATOMS,),
}


def broken_conditions(
    name: str, traits: frozenset[Trait], point_dipoles: Iterable[str], has_members: bool
) -> list[Reason]:
    """List the reasons why a run with these traits cannot give the named observable.

    Args:
        point_dipoles: Names of the dipoles that place each charge on its atom.
        has_members: True if the run has a committee, so that its frames are reweighted.
    """
    words = re.split(r"\s*[:,=(\[]\s*", name)
    excluded = [*_ALWAYS_EXCLUDED, *EXCLUDED.get(words[0], ())]
    if not {CHARGES, *point_dipoles}.isdisjoint(words):
        excluded.append(Trait.MASSLESS_SITES)
    reasons = [_REASONS[trait] for trait in excluded if trait in traits]
    if has_members and Trait.MODE_TEMPERATURES in traits - {*excluded}:
        reasons.append(_NOT_REWEIGHTED)
    return reasons


_MOST_CUBES = 40  # largest number of cubes that is tried along the shortest edge of a box


def is_made_of_cubes(cell_A: Array) -> bool:
    """Return whether the vectors of a cell, its rows (3, 3), lie on a simple cubic lattice."""
    products_A2 = cell_A @ cell_A.T
    if np.abs(products_A2 - np.diag(products_A2.diagonal())).max() > 1e-5 * products_A2.max():
        return False
    ratios = np.sqrt(products_A2.diagonal() / products_A2.diagonal().min())
    counts = np.outer(np.arange(1, _MOST_CUBES + 1), ratios)
    return bool(np.isclose(counts, np.rint(counts), rtol=3e-6, atol=0).all(axis=1).any())


_MAX_LIQUID_EPSILON = 200.0  # dielectric constant; N-methylformamide has 180


def conduction(name: str, result: Reweighted, traits: frozenset[Trait]) -> Reason | None:
    """Return a reason if a dielectric constant seems to be that of an ionic conductor.

    The signs are a dipole that does not converge, together with free ions or a value beyond that of
    any liquid. Other observables, by their `name`, give None.
    """
    drifts = any(reason.kind == Kind.SHORT_RUN for reason in result.reason_details)
    if not (drifts and name.partition(":")[0] in (CONSTANT, TENSOR)):
        return None
    if Trait.IONS not in traits and np.max(result.mean) < _MAX_LIQUID_EPSILON:
        return None
    fact = "the dipole drifts as that of free ions, and a conductor has no dielectric constant"
    return Reason(Kind.CONDUCTOR, fact, "a longer run helps only if no ion diffuses", "invalid")


# Largest volume per atom in Å³ of shipped models whose extrapolation check misses a vapour,
# by SHA-256. Liquid water has 10.0, and ice 10.9.
_MAX_VOLUMES_A3 = {"a5f507b136ab49a7c871b2cd0c31375bde2b374a7c9df433fff2fed2d22c5702": 14.0}


def vapour(models: Mapping[str, str], volume_per_atom_A3: float) -> Reason | None:
    """Return a reason if a shipped model for the bulk was run with a vapour or a surface.

    Args:
        models: File name of each model of the run, by its SHA-256.
        volume_per_atom_A3: Mean of the run; infinite for a slab or a cluster.
    """
    for digest, name in models.items():
        if volume_per_atom_A3 > _MAX_VOLUMES_A3.get(digest, np.inf):
            fact = f"the box has a vapour or a surface, but {Path(name).stem} is for the bulk"
            return outside_data(fact, 1.0, "take a model that was fitted to these")
    return None
