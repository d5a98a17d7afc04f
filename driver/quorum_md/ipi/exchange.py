"""Replica exchange in place of i-PI's ``<smotion mode='remd'>``.

i-PI's systems are the thermodynamic states. Configurations move between them, while conditions,
thermostats, barostats, random numbers and files stay. Momenta are multiplied by √(T′/T), which is
correct for every thermostat that samples the canonical distribution. The momentum of a barostat
moves with its cell.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import compress
from typing import Annotated, Any

import numpy as np
from ipi.utils.depend import dstrip
from ipi.utils.io import open_backup
from ipi.utils.softexit import softexit
from ipi.utils.units import Constants, unit_to_user

from ..averages.exchange_condition import (
    EDGES,
    TILTS,
    CellMotion,
    LoadedSystem,
    Swaps,
    describe_stored_doubt,
    find_differences,
)
from ..averages.ladders import SCHEMES, Exchange, Mixing, statistics_table
from ..base.checks import at_least, expect, one_of
from ..base.files import write_atomically
from ..base.reasons import Reason
from ..base.values import either, match_name
from ..errors import QuorumError, warn
from ..runs.ipi.files import MOVING_CELL
from ..units import BOHR_A, DALTON_ELECTRON_MASSES
from . import patches
from .input import file_name, open_table
from .model import Models

# --------------------------------------------------------------------------------------------------
# A system of i-PI in the terms of `averages.exchange_condition`.


def describe_system(label: str, system: Any) -> LoadedSystem:
    """Describe an initialised system of i-PI, named *label*, for the comparison of replicas.

    The positions are the centroids of the ring polymers. Charges are left out, because in i-PI they
    belong to the force fields.
    """
    names = np.array([str(name) for name in system.beads.names])
    positions_A = dstrip(system.beads.q).mean(axis=0).reshape(-1, 3) * BOHR_A
    dynamics = patches.motions(system.motion, "Dynamics")
    is_fixed = np.ones(positions_A.size, dtype=bool)
    for motion in dynamics:
        is_fixed &= np.isin(np.arange(is_fixed.size), motion.fixatoms_dof) | (
            motion.enstype == "nvt-cc"
        )
    swaps = [
        Swaps(
            ~np.isin(np.arange(len(names)), patches.fixed_atoms(motion)),
            tuple(match_name(str(x), {*names.tolist()}) or str(x) for x in motion.names),
        )
        for motion in patches.motions(system.motion, "AtomSwap")
        if motion.nxc > 0
    ]
    # swaps permute the positions, so that without dynamics only their set is fixed
    order = np.arange(len(names)) if dynamics else np.lexsort(positions_A.round(3).T)
    return LoadedSystem(
        label,
        names[order],
        dstrip(system.beads.m)[order] / DALTON_ELECTRON_MASSES,
        positions_A[order],
        dstrip(system.cell.h) * BOHR_A,
        _describe_cell_motion(dynamics),
        is_fixed.reshape(-1, 3),
        tuple(Swaps(x.atoms[order], x.species) for x in swaps),
    )


def _describe_cell_motion(dynamics: list[Any]) -> CellMotion:
    """Describe which components of the cell the barostat of i-PI's motions *dynamics* changes.

    Without a barostat, none does. i-PI multiplies the cell from the left, so its rows scale
    together.
    """
    barostat = next((x.barostat for x in dynamics if x.enstype in MOVING_CELL), None)
    if barostat is None:
        return CellMotion()
    scaled_with = {tilt: tilt[0] for tilt in TILTS}
    if not hasattr(barostat, "hfix"):
        return CellMotion(frozenset(EDGES), "xyz", scaled_with)
    free = {name for name, place in (EDGES | TILTS).items() if barostat.hmask[place]}
    if {"xy", "yz"} <= free:  # the two shears together also change this tilt
        free.add("xz")
    return CellMotion(frozenset(free), "", scaled_with, bool(barostat.vol_constraint))


# --------------------------------------------------------------------------------------------------
# Replica exchange in place of i-PI's ``<smotion mode='remd'>``.

# --- Energies of exchanges ------------------------------------------------------------------------
# In a state of i-PI, a configuration of P beads has the probability
# exp(−(ΣV + Σbias + springs + enthalpy of the cell)/(P kT)), with sums over beads, and springs that
# stiffen with the temperature. If states differ only in the weights of their force components,
# nothing needs to be evaluated. If they have other components, copies of these are evaluated for
# the pairs that an attempt may exchange.


def barostat(system: Any) -> Any:
    """Return the barostat of a system at constant pressure or stress, or else None."""
    dynamics = patches.motions(system.motion, "Dynamics")
    return next((motion.barostat for motion in dynamics if motion.enstype in ("npt", "nst")), None)


def transfer_piston_momenta(moves: Iterable[tuple[Any, Any]]) -> None:
    """Transfer the momentum of the barostat for each pair (receiving system, source system).

    A momentum that stayed with its state would damp the cells, and couple the replicas.

    The momentum is scaled to the barostat mass and the temperature of the receiving system.
    """
    momenta = []
    for piston, source in (map(barostat, pair) for pair in moves):
        if hasattr(piston, "p") and type(piston) is type(source):
            ratio = piston.m[0] * piston.temp / (source.m[0] * source.temp)
            momenta.append((piston, dstrip(source.p) * np.sqrt(ratio)))
    for piston, momentum in momenta:
        piston.p = momentum


class Energies:
    """Energies of the configuration of each state in every state.

    They are sums over beads in Hartree, as E[holder, state]. The kinetic energy is included if the
    *momenta* are exchanged without scaling.
    """

    def __init__(self, systems: list[Any], momenta: bool) -> None:
        self._systems, self.momenta = systems, momenta
        self._components = [patches.components_of(s.forces, s.ensemble.bias) for s in systems]
        kinds = []  # force fields of the components of forces and bias, without their weights
        for s in systems:
            both = [*s.fcomp, *(s.ensemble.bcomp or [])]
            kinds.append((len(s.fcomp), [(c.ffield, c.nbeads, *c.mts_weights) for c in both]))
        # for each state, those that differ from it only in these weights
        self._groups = [np.flatnonzero([kind == other for other in kinds]) for kind in kinds]
        self.alike = len(self._groups[0]) == len(systems)
        self._copies: dict[int, tuple[Any, Any, list[Any]]] = {}

    def matrix(self, needed: np.ndarray) -> np.ndarray:
        """Compute the energy in Hartree of the configuration of each state in every state.

        Args:
            needed: (S, S) mask. Elements that need a new evaluation are infinite unless set here.

        Returns:
            (S, S) energies, indexed by the state that has the configuration and the target state.
        """
        energies = self._compute_potentials(needed) + self._springs()
        if barostat(self._systems[0]) is not None:
            energies += self._compute_cell_work()
        if self.momenta:
            momenta = [dstrip(s.nm.pnm) for s in self._systems]
            masses = [dstrip(s.nm.dynm3) for s in self._systems]
            energies += [[0.5 * (p**2 / m).sum() for m in masses] for p in momenta]
        return energies

    def _compute_potentials(self, needed: np.ndarray) -> np.ndarray:
        """Compute the potential energies and biases (S, S), summed over beads; see `matrix`."""
        n, n_beads = len(self._systems), self._systems[0].beads.nbeads
        weights = [  # with those of multiple time steps and of contracted beads
            np.array([c.weight * c.mts_weights.sum() * n_beads / c.nbeads for c in components])
            for components in self._components
        ]
        energies = np.full((n, n), np.inf)
        for holder, group in enumerate(self._groups):
            factors = np.array([weights[state] for state in group])
            energies[holder, group] = factors @ _energies(
                self._components[holder], factors.any(axis=0)
            )
        missing = needed & np.isinf(energies)
        holders = {state: np.flatnonzero(column).tolist() for state, column in enumerate(missing.T)}
        while any(holders.values()):  # all states evaluate one configuration at a time, together
            now = {state: waiting.pop() for state, waiting in holders.items() if waiting}
            for state, holder in now.items():
                if state not in self._copies:
                    self._copies[state] = patches.copy_forces(self._systems[state])
                beads, cell, components = self._copies[state]
                cell.h[:] = dstrip(self._systems[holder].cell.h)
                beads.q[:] = dstrip(self._systems[holder].beads.q)
                for component in compress(components, weights[state]):
                    component.queue()
            patches.launch(c for state in now for c in self._copies[state][2])
            for state, holder in now.items():
                of_components = _energies(self._copies[state][2], weights[state])
                energies[holder, state] = weights[state] @ of_components
        return energies

    def _springs(self) -> np.ndarray:
        """Compute the energy (S, S) of each ring polymer with the springs of each state."""
        systems = self._systems
        if any(len(s.nm.open_paths) for s in systems):  # i-PI allows Trotter's springs only
            omega2 = np.array([s.nm.omegan2 for s in systems])
            energies = np.array([s.nm.vspring for s in systems])
            return np.outer(energies / omega2, omega2)
        squares = [(dstrip(s.nm.qnm) ** 2 * dstrip(s.beads.m3)).sum(axis=1) for s in systems]
        constants = np.array([dstrip(s.nm.omegak2) for s in systems])
        return 0.5 * np.array(squares) @ constants.T

    def _compute_cell_work(self) -> np.ndarray:
        """Compute the work (S, S) of each cell against each pressure or stress, times the beads."""
        result = np.empty((len(self._systems),) * 2)
        for state, piston in enumerate(map(barostat, self._systems)):
            for holder, system in enumerate(self._systems):
                if hasattr(piston, "h0"):  # a stress acts on the strain of a reference cell
                    strain = np.dot(dstrip(system.cell.h), dstrip(piston.h0.ih))
                    strain = 0.5 * (strain.T @ strain - np.identity(3))
                    work = piston.h0.V * np.trace(dstrip(piston.stressext) @ strain)
                else:
                    work = piston.pext * system.cell.V
                result[holder, state] = work * system.beads.nbeads
        return result


def _energies(components: list[Any], used: Any) -> np.ndarray:
    """Return the energy in Hartree of each of i-PI's force components, summed over beads.

    *used* has a flag or weight for each. Where it is zero, the result is 0 without an evaluation.
    """
    return np.array([c.pot if yes else 0.0 for c, yes in zip(components, used, strict=True)])


# modes of i-PI's dynamics whose distributions are known here
ENSEMBLES = ("nvt", "nvt-cc", "npt", "nst")


def left_to_ipi(systems: list[Any]) -> str:
    """Return why i-PI's own ``remd`` must exchange *systems*; "" if this package can do it."""
    for system in systems:
        if np.any(np.asarray(system.ensemble.hweights) != 1):
            return "hamiltonian_weights other than 1 do not act on its forces; use <force weight=…>"
        for motion in patches.motions(system.motion, "Dynamics"):
            if motion.enstype not in (*ENSEMBLES, "nve"):
                return f"the law of mode='{motion.enstype}' is known to i-PI alone"
    return ""


CHECKED_FORMAT = 2  # marks the stored state of replicas that have passed `compare_systems`


def check_exchange(
    path: str, smotion: Any, systems: patches.Labelled, _stored: Mapping[str, Any] | None = None
) -> bool:
    """Check a replica exchange, and return whether this package will carry it out.

    A warning is given if it is left to i-PI.

    Args:
        smotion: i-PI's <smotion>; without a ``remd`` in it, the result is False.
        _stored: the state in the checkpoint, if the run has begun.

    Raises:
        QuorumError: the systems cannot exchange their configurations.
    """
    exchanges = patches.motions(smotion, "ReplicaExchange")
    if not exchanges:
        return False
    if len(exchanges) > 1 or len(systems) < 2:
        got = f"{len(exchanges)} <remd> for {len(systems)} <system>"
        raise QuorumError(f"{path}: [remd]: got {got}, expected 1 for 2 or more")
    if not np.isfinite(exchanges[0].stride):
        raise QuorumError(f"{path}: [remd] stride: got {exchanges[0].stride}, expected steps")
    if why := left_to_ipi([system for _, system in systems]):
        warn(f"{path}: [remd] is done by i-PI's own code, not by quorum-md: {why}")
    else:
        _check_layout(path, systems)
    is_checked = were_replicas_compared(_stored or {})
    for reason in compare_systems(systems, is_checked):
        if _stored is None or is_checked:
            raise QuorumError(f"{path}: [remd] {reason}")
        warn(f"{path}: [remd] {describe_stored_doubt(reason)}")
    if not why:
        _check_ladder(path, systems)
    return not why


def were_replicas_compared(stored: Mapping[str, Any]) -> bool:
    """Return whether a checkpoint's state records that its replicas passed `compare_systems`."""
    exchange = stored.get(ExchangeRun.name)
    return isinstance(exchange, dict) and exchange.get("format") == CHECKED_FORMAT


def compare_systems(systems: patches.Labelled, is_arranged_alike: bool = False) -> list[Reason]:
    """List the differences between systems that make an exchange of configurations invalid.

    Args:
        is_arranged_alike: the arrangements of the atoms were equal when the run began, and are
            not compared again.
    """
    loaded = [describe_system(label, system) for label, system in systems]
    return find_differences(loaded, is_arranged_alike=is_arranged_alike)


def _check_layout(path: str, systems: patches.Labelled) -> None:
    """Raise `QuorumError` unless the systems of the input *path* can exchange configurations.

    They must agree in all that `_describe_layout` lists, and pass `_check_motion`.
    """
    first = systems[0][0]
    reference = _describe_layout(systems[0][1])
    for label, system in systems:
        where = f"{path}: [system] {label}"
        _check_motion(where, system)
        for name, value in _describe_layout(system).items():
            if value != reference[name]:
                raise QuorumError(f"{where}: [remd] needs the same {name} as in {first}")


def _check_ladder(path: str, systems: patches.Labelled) -> None:
    """Warn of equal states, and of pressures that neither rise nor fall from state to state."""
    known: dict[Any, str] = {}
    for label, system in systems:
        state = (system.ensemble.temp, _others(system))
        same = known.setdefault(state, label)
        if same != label:
            warn(f"{path}: [remd] {same} and {label} are the same state; change or drop one")
    pressures = [system.ensemble.pext for _, system in systems]
    one_temperature = len({system.ensemble.temp for _, system in systems}) == 1
    if one_temperature and sorted(pressures) not in (pressures, pressures[::-1]):
        warn(
            f"{path}: [remd] neighbours exchange; write the systems in the order of their pressures"
        )


def _describe_layout(system: Any) -> dict[str, Any]:
    """Return what must agree in all systems: beads, atoms, names, masses and barostat modes.

    An exchange moves only numbers, such as positions. The keys are words for error messages.
    """
    dynamics = patches.motions(system.motion, "Dynamics")
    return {
        "beads": system.beads.nbeads,
        "atoms": system.beads.natoms,
        "names of atoms": list(system.beads.names),
        "masses": list(system.beads.m),
        "barostat": [motion.enstype for motion in dynamics if motion.enstype in ("npt", "nst")],
    }


def _check_motion(where: str, system: Any) -> None:
    """Raise `QuorumError` if exchanges would change the distribution that *system* samples.

    It must have only swaps and thermostatted dynamics of the modes `ENSEMBLES`, a single dynamics
    if there is a barostat, and no bosons. The message begins with *where*.
    """
    for motion in patches.motions(system.motion):
        kind = type(motion).__name__
        mode = getattr(motion, "enstype", kind)
        if kind != "AtomSwap" and not (kind == "Dynamics" and mode in ENSEMBLES):
            raise QuorumError(
                f"{where}: mode='{mode}' does not sample what remd exchanges; use atomswap or "
                f"dynamics of the modes {', '.join(ENSEMBLES)}"
            )
    dynamics = patches.motions(system.motion, "Dynamics")
    # i-PI's plain "Thermostat" does nothing
    if any(type(motion.thermostat).__name__ == "Thermostat" for motion in dynamics):
        raise QuorumError(f"{where}: [dynamics] has no thermostat; remd needs one")
    if len(dynamics) > 1 and barostat(system) is not None:
        raise QuorumError(f"{where}: has two dynamics, one of which moves the cell; keep one")
    bosons = system.nm.bosons
    if len(bosons[0] if isinstance(bosons, tuple) else bosons):
        raise QuorumError(f"{where}: bosons cannot be exchanged by remd; take them out")


def _others(system: Any) -> str:
    """Describe all conditions of a state except its temperature, as text for comparisons.

    These are the pressure, the stress, and the force fields and biases with their weights.
    """
    ensemble = system.ensemble
    components = [*system.fcomp, *(system.ensemble.bcomp or [])]
    weights = [(c.ffield, float(c.weight)) for c in components]
    return f"{ensemble.pext} {ensemble.stressext} {ensemble.bweights} {weights}"


def ladder(systems: list[Any]) -> list[int]:
    """Order the indices of the systems: by temperature if nothing else differs, else as given.

    Neighbours in this order exchange.
    """
    others = set(map(_others, systems))
    order = list(range(len(systems)))
    return order if len(others) > 1 else sorted(order, key=lambda i: systems[i].ensemble.temp)


@dataclass(eq=False)
class ExchangeRun:
    """The ``remd`` of an input, with the attributes of ``<?quorum-remd …?>``."""

    name = "exchange"  # key of its state in checkpoints
    # which states exchange, see `quorum_md.exchange.Exchange`
    scheme: Annotated[str, either(SCHEMES)] = "neighbors"
    per_attempt: int = 1  # how often the scheme is applied in one attempt
    filename: str = "remd"  # file of the permutations; with _statistics, that of the statistics
    stride: int = 100  # attempts between two updates of the statistics

    def __post_init__(self) -> None:
        """Raise `QuorumError` for an invalid option."""
        one_of("scheme", self.scheme, SCHEMES)
        at_least("per_attempt", self.per_attempt)
        at_least("stride", self.stride)
        bare = self.filename.strip() and "/" not in self.filename
        expect(bare, "filename", self.filename, "a name without a folder")

    def take_over(self, path: str, simulation: Any, models: Models, seed: int, stored: Any) -> bool:
        """Take over the exchange before i-PI binds its objects; False if there is none to take.

        Args:
            path: the input, for messages.
            models: force fields that may evaluate all systems in one batch.
            stored: the result of `state` from a checkpoint, or None.
        """
        exchanges = patches.motions(simulation.smotion, "ReplicaExchange")
        if not exchanges or left_to_ipi(simulation.syslist):
            return False
        (self._smotion,) = exchanges
        n = len(simulation.syslist)
        key = patches.stream_key(seed, 0, patches.EXCHANGES)
        self._exchange = Exchange(n, key, self.scheme, self.per_attempt)
        self._mixing = Mixing(n)
        self.begin = f"seed {seed}"
        if stored is not None:
            self._exchange.restore(stored["decisions"])
            if sorted(self._exchange.permutation) != list(range(n)):
                raise ValueError("a replica twice")
            self._mixing.restore(stored["mixing"])
            self.begin = f"continued after {self._exchange.number} attempts"
        elif not np.array_equal(self._smotion.repindex, np.arange(len(self._smotion.repindex))):
            raise QuorumError(
                f"{path}: [remd] repindex: plain i-PI has exchanged the temperatures; write a "
                "new input that starts from the last structures"
            )
        else:
            self._mixing.add(self._exchange.permutation)
        self._batched = patches.batch_systems(simulation, models)
        return True

    def after_binding(self, simulation: Any) -> str:
        """Replace i-PI's exchange step, open the output files, and return a line for the log."""
        order = ladder(simulation.syslist)
        self._systems = systems = [simulation.syslist[index] for index in order]
        names = [s.prefix or f"state{i}" for i, s in zip(order, systems, strict=True)]
        self._path = file_name(simulation, self.filename)
        header = (
            "# replica that is in each state from this step on, where that changes; replicas are "
            "numbered by the state in which they started\n"
            f"# step {' '.join(names)}\n"
        )
        self._file, fresh = open_table(self._path, header, simulation.step)
        if fresh:
            open_backup(f"{self._path}_statistics", "w").close()
            self._write_row(simulation.step, self._exchange.permutation)
        softexit.register_function(self._close)
        self._energies = Energies(systems, momenta=not self._smotion.rescalekin)
        self._smotion.step = self.step
        return (
            f" @quorum: remd of {len(names)} states ({', '.join(names)}) taken over, scheme "
            f"{self.scheme}, {self.begin}; files belong to states{self._batched}"
        )

    def step(self, step: int | None = None) -> None:
        """Attempt an exchange if one is due; i-PI calls this after all systems have moved.

        *step* is the number of the current step, counted from 0; None counts as 0.
        """
        now = step or 0
        stride = self._smotion.stride  # the stride need not be a whole number
        if stride <= 0 or (now + 1) // stride == now // stride:
            return
        before = self._exchange.permutation
        energies = self._energies.matrix(self._exchange.needed())
        temperatures = np.array([system.ensemble.temp for system in self._systems])
        reduced_energies = energies / (Constants.kb * self._systems[0].beads.nbeads * temperatures)
        self._move(self._exchange.decide(reduced_energies), temperatures)
        after = self._exchange.permutation
        self._mixing.add(after)
        if not np.array_equal(after, before):
            self._write_row(now + 1, after)
        if self._exchange.number % self.stride == 0:
            self._write_statistics()

    def _move(self, source: np.ndarray, kelvin: np.ndarray) -> None:
        """Move configurations: state k receives that of state ``source[k]``.

        Their forces go along if all states have the same potential. *kelvin* has the temperature of
        each state in any one unit; its ratios scale the momenta if ``rescalekin`` is set.
        """
        systems = {k: self._systems[k] for k, other in enumerate(source.tolist()) if other != k}
        before = {
            k: (
                float(s.ensemble.econs),
                patches.ForceState(s.forces, s.ensemble.bias),
                [dstrip(array).copy() for array in (s.cell.h, s.beads.q, s.nm.pnm, s.nm.dynm3)],
            )
            for k, s in systems.items()
        }
        transfer_piston_momenta((system, self._systems[source[k]]) for k, system in systems.items())
        for k, system in systems.items():
            _, forces, (cell, positions, momenta, masses) = before[source[k]]
            system.cell.h[:] = cell
            system.beads.q[:] = positions
            if self._smotion.rescalekin:  # masses of normal modes may depend on the temperature
                momenta = momenta * np.sqrt(dstrip(system.nm.dynm3) / masses)
                momenta *= np.sqrt(kelvin[k] / kelvin[source[k]])
            system.nm.pnm[:] = momenta
            if self._energies.alike:
                forces.restore(system.forces, system.ensemble.bias)
            else:  # request all forces first, so that they can be evaluated together
                system.forces.queue()
                system.ensemble.bias.queue()
        for system in systems.values():
            patches.launch(patches.components_of(system.forces, system.ensemble.bias))
        for k, system in systems.items():  # keep the conserved energy of each state
            system.ensemble.eens -= float(system.ensemble.econs) - before[k][0]

    def _write_row(self, step: int, permutation: np.ndarray) -> None:
        """Append *step* and the replica that is in each state to the file of permutations."""
        numbers = " ".join(f"{replica:4d}" for replica in permutation.tolist())
        self._file.write(f"{step:12d} {numbers}\n")
        self._file.flush()

    def _write_statistics(self) -> None:
        """Write the file ``…_statistics`` anew, with the acceptance and mixing of the ladder."""
        temperatures_K, pressures_GPa = [], []
        for system in self._systems:
            ensemble, pressure = system.ensemble, None
            if barostat(system) is not None:
                pext = float(ensemble.pext)
                if np.isnan(pext):  # a stress was given
                    pext = float(np.trace(ensemble.stressext)) / 3
                pressure = float(unit_to_user("pressure", "gigapascal", pext))
            temperatures_K.append(float(unit_to_user("temperature", "kelvin", ensemble.temp)))
            pressures_GPa.append(pressure)
        table = statistics_table(self._exchange, self._mixing, temperatures_K, pressures_GPa)
        write_atomically(f"{self._path}_statistics", table)

    def _close(self) -> None:
        """Close the file of permutations and write the last statistics, unless that is done."""
        if not self._file.closed:
            self._file.close()
            self._write_statistics()

    def state(self) -> dict[str, Any]:
        """Return the state of the exchange and its mixing statistics, for a checkpoint."""
        return {"decisions": self._exchange.state(), "mixing": self._mixing.state()}
