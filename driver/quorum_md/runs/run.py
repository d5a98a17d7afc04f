"""The class `Run`: frames and member energies of one simulation, and their averages.

``run.reweight("volume")`` is an average in the unit ``run.observable("volume").unit``, and
``run.reweight("heat_capacity")`` or ``"bulk_modulus"`` a quantity that follows from fluctuations.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from ..averages import ensemble
from ..averages.ensemble import ExchangeFrames, FrameWeights
from ..averages.origin import Origin
from ..averages.reweighting import Reweighted, add_distances, function_of_average, reweight
from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..base.reasons import (
    OF_MEMBERS,
    Kind,
    Reason,
    doubted,
    overruled,
)
from ..base.tables import Column, Table, check_finite, fluctuates
from ..base.unit_symbols import symbol
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from ..migrations.runs import convert_run
from ..units import BAR_GPA, ENERGY_EV, energy_unit_eV, thermal_energy_eV
from .bias import Bias as Bias  # stored pickles name it in this module
from .columns import ColumnRoles, Observable, is_one_of, split_components
from .conditions import Trait, broken_conditions, conduction
from .departures import Departure, reason_of
from .fluctuations import MODULI, Fluctuation, converted, fluctuation_named
from .momenta import Momenta, describe_momenta
from .relaxation import Relaxation
from .sampling import Sampling
from .softening import judge_softening
from .steps import DumpSteps, Stages
from .swaps import SwapHistory
from .thermostat import doubt_unseen_thermostat

if TYPE_CHECKING:
    from ..structures.beside import DumpFacts
    from ..structures.masses import Masses


REPLICA = "replica"  # column with the replica that each frame of a replica exchange is from
HEAT_CAPACITY = "heat_capacity"  # an observable without a column
ALLOWED_KT = 0.1  # error of the driving energy, in kT, that does not change averages visibly
_MAX_RESIDUAL = 1e-3  # relative residual below which a column is linear in the potential energy
_DIAGNOSTIC_PREFIX = "c_motion"  # displacements whose names begin so are not averaged by default
_EDGES = ("Lx", "Ly", "Lz", "cell_h", "cell_abcABC")
# the names that each program has for a column, with its field of `ColumnRoles`
_COMMON_NAMES = {
    **dict.fromkeys(("pe", "PotEng", "potential", "energy", "potential_energy"), "driving"),
    **dict.fromkeys(("vol", "Volume", "volume"), "volume"),
    **dict.fromkeys(("temp", "Temp", "temperature"), "temperature"),
}
_PAIR_NAMES = ("rdf", "coordination")  # sums over all atoms of an element
_CELL_NAMES = ("volume", "density", "lattice_parameter", "cell", "unit_cell", "a", "b", "c", "c/a")


@dataclass(frozen=True)
class Run(Restorable):
    """Frames of one simulation with the energies of its committee. Unknown settings are None."""

    table: Table  # a row for each frame
    steps: Integers  # (n,)
    energies_eV: Array  # (n, K) member energies; (n, 1) without a committee, 0 if not printed
    temperature_K: float
    roles: ColumnRoles  # meaning of the columns
    reference: str | int | Array = "mean"  # driving potential: "mean", a member, or (n,) eV
    reference_name: str = "mean"  # its name in reports
    checked: bool = False  # the driving energy was compared with the run's potential energy
    committee_paths: tuple[str, ...] = ()  # files of the member energies
    pressure_bar: float | None = None  # None at constant volume, too
    constant_volume: bool | None = None
    n_discarded: int = 0  # frames left out at the start
    n_beads: int = 1  # more than 1 for a path integral
    n_atoms: int | None = None
    notes: tuple[str, ...] = ()  # assumptions, and what was left out
    weights: FrameWeights | None = None  # set if frames are pooled, or a bias is removed
    bias_eV: Array | None = None  # (n,) energy of the removed bias
    carried: bool = False  # reweighted from other temperatures, which is invalid for momenta
    timestep_fs: float | None = None
    damped: bool = False  # a thermostat acts on each atom, and so slows its motion
    exchange: str = ""  # name of the replica exchange of which the run is a state
    biases: tuple[Bias, ...] = ()  # biases that acted and were not removed
    trajectories: tuple[str, ...] = ()  # files with the positions of these frames, one per bead
    potentials: tuple[str, ...] = ()  # names of the members, if these have any
    doubts: tuple[Reason, ...] = ()  # signs that it did not sample the ensemble that it states
    departures: tuple[Departure, ...] = ()  # intervals in which its model extrapolated
    digests: tuple[str, ...] = ()  # hashes that identify the source runs; see `assemble`
    # step at which the run began, before frames were discarded; its trajectory may begin earlier
    first_step: int | None = None
    damping_time_fs: float | None = None  # time of the thermostat of a `damped` run
    starts: tuple[int, ...] = ()  # steps at which a `run` of LAMMPS computed the forces anew
    traits: frozenset[Trait] = frozenset()
    # Number of fixed degrees of freedom for which the printed temperature includes ½kT of kinetic
    # energy each, as in i-PI; NaN if the number is not known.
    n_held: float = 0.0
    swap_trials: float = np.inf  # attempted swaps per step, if the input states them
    relaxation: Relaxation | None = None  # slow motions, judged from all rows
    # finds the masses of its atoms, which takes further files and is seldom needed
    masses: Callable[[], Masses] | None = field(default=None, compare=False)
    stages: Stages = field(default_factory=Stages)  # of a log that repeats its steps
    swapping: tuple[str, ...] = ()  # elements or types that may swap, if the input names them
    swaps: SwapHistory | None = field(default=None, compare=False)  # None if not counted
    moving_part: float = 1.0  # mobile fraction of the degrees of freedom in its temperature column
    # finds the units, elements and group of a dump in its log, if that has set up the system
    dump_facts: Callable[[str], DumpFacts] | None = field(default=None, compare=False)
    dump_steps: DumpSteps = field(default_factory=DumpSteps)
    momenta: Momenta | None = None  # None if nothing shows whether its atoms are free
    sampling: Sampling = Sampling()
    removed_biases: tuple[Bias, ...] = ()  # biases that were taken off, wholly or in part
    bias_columns: tuple[str, ...] = ()  # columns with the energies of these
    energy_problem: str = ""  # why only the differences of `energies_eV` are right, or ""
    window: int | None = None  # its number among states that differ in biases alone
    member: int | None = None  # the member of another run's committee that is said to drive it
    own_runs: tuple[int, ...] = ()  # members whose averages are taken from other runs
    named_trajectories: tuple[str, ...] = ()  # files of positions that only its log or input names

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Restore a pickled run, converting the fields of an earlier layout."""
        super().__setstate__(convert_run(state))

    def __repr__(self) -> str:
        """Name the file, the numbers of frames and members, and the temperature."""
        n_frames, n_members = self.energies_eV.shape
        sizes = f"{n_frames} frames" + (f" of {n_members} members" if n_members > 1 else "")
        return f"<Run {os.path.basename(self.table.path)}: {sizes} at {self.temperature_K:g} K>"

    @property
    def rows(self) -> NDArray[np.intp]:
        """Rows of the table that are used: all of them."""
        return np.arange(len(self.steps))

    @property
    def frame_weights(self) -> FrameWeights | None:
        """Weights of the frames, with their replicas; None without weights and exchanges."""
        exchanges = exchanges_of_runs([self]) if self.weights is None else ()
        if not exchanges:
            return self.weights
        return replace(ensemble.known_weights(np.ones(len(self.steps))), exchanges=exchanges)

    def require_energy(self, purpose: str) -> None:
        """Raise `QuorumError` without a potential energy; `purpose` names what needs it."""
        if self.energy_problem:
            raise QuorumError(f"{self.table.path}: for {purpose}, {self.energy_problem}")
        if Trait.NO_ENERGY in self.traits:
            keyword = "pe" if self.roles.driving == "PotEng" else self.roles.driving
            raise QuorumError(
                f"{self.table.path}: has no potential energy, which {purpose} needs; "
                f"{self.table.how_to_add.format(keyword)}"
            )

    @property
    def fingerprints(self) -> Array:
        """Numbers (n, m) that identify the frames, which are the energies or else all columns."""
        if Trait.NO_ENERGY in self.traits:
            return np.nan_to_num(np.column_stack([x.values for x in self.table.columns]))
        return self.energies_eV

    def _get_whole_energies_eV(self, purpose: str) -> Array:
        """Return the member energies (n, K) for `purpose`, which names what needs them.

        Raises `QuorumError` if the potential energy is not known, or lacks a bias that acted.
        """
        self.require_energy(purpose)
        for bias in (x for x in self.biases if not x.in_energies):
            take_off = f"take it off with --bias {bias.option}, or " if bias.column else ""
            has_swaps = Trait.SWAPS in self.traits and not bias.column
            raise QuorumError(
                f"{self.table.path}: {bias.name} acted, but {purpose} needs its energy; "
                f"{take_off}run without it"
                + (", and swap at a fixed composition if it is semi-grand" if has_swaps else "")
            )
        return self.energies_eV

    @property
    def replicas(self) -> Integers:
        """Replica number (n,) of each frame; 0 if the run does not state it."""
        column = self.table.get(REPLICA)
        is_known = column and column.values.ndim == 1 and np.all(np.abs(column.values) < 2**31)
        return column.values.astype(np.int64) if column and is_known else np.zeros_like(self.steps)

    @property
    def stride(self) -> int:
        """Most common number of steps between two frames."""
        return most_common_stride(self.steps)

    @property
    def pressure_GPa(self) -> float | None:
        """The pressure, without the rounding errors of its conversion."""
        return None if self.pressure_bar is None else float(f"{self.pressure_bar * BAR_GPA:.12g}")

    @property
    def kT_eV(self) -> float:
        """Thermal energy at the temperature of the run."""
        return thermal_energy_eV(self.temperature_K)

    def with_note(self, note: str) -> Run:
        """Return a copy of the run with one more note."""
        return replace(self, notes=(*self.notes, note))

    def with_column(self, column: Column) -> Run:
        """Return a copy of the run with one more column, which has a value for each frame."""
        return replace(self, table=replace(self.table, columns=[*self.table.columns, column]))

    def part(self, frames: slice | NDArray[np.intp]) -> Run:
        """Select frames by a slice or by row indices; raises `QuorumError` for pooled runs."""
        every = np.arange(len(self.steps))
        if np.array_equal(every[frames], every):
            return self
        reference, weights, bias_eV = self.reference, self.weights, self.bias_eV
        part = replace(
            self,
            table=self.table.take(frames),
            steps=self.steps[frames],
            energies_eV=self.energies_eV[frames],
            reference=reference[frames] if isinstance(reference, np.ndarray) else reference,
            bias_eV=None if bias_eV is None else bias_eV[frames],
        )
        if weights is None:
            return part
        if len(weights.lengths) > 1:
            raise QuorumError(f"{self.table.path}: weights of pooled runs belong to all of them")
        weights = ensemble.known_weights(weights.values[frames])
        return replace(part, weights=replace(weights, exchanges=exchanges_of_runs([part])))

    def average(
        self, observable: Observable, *, method: str = "auto", order: int = 1
    ) -> Reweighted:
        """Average an observable; `method` and `order` are as in `averages.reweight`."""
        if fluctuation := self.fluctuation(observable.name):
            fluctuation = fluctuation.over(observable.divisor)
            result = fluctuation.average(self, self.committee_run(), method, order)
        else:
            result = self._estimate(reweight, observable, method, order)
        return self._finish_result(self._reject_running_average(result, observable), observable)

    def fluctuation(self, name: str) -> Fluctuation | None:
        """Return the fluctuation formula of this name; None if unknown or if a column has it."""
        return None if self.table.has(name) else fluctuation_named(name)

    def committee_run(self) -> ensemble.CommitteeRun:
        """Bundle the member energies, driving potential and frame weights for `averages`."""
        run = ensemble.ensemble(self.energies_eV, self.kT_eV, self.reference, self.frame_weights)
        return replace(run, own_runs=self.own_runs)

    def function(
        self,
        function: Callable[[Any], Any],
        observable: Observable,
        *,
        method: str = "auto",
        order: int = 1,
    ) -> tuple[Observable, Reweighted]:
        """Return an observable and a result for f(⟨a⟩); see `averages.function_of_average`."""
        if self.fluctuation(observable.name):
            raise QuorumError(
                f"--function: cannot be applied to {observable.name}; use `quorum combine`"
            )
        average = partial(function_of_average, function)
        result, values = self._estimate(average, observable, method, order)
        result = self._reject_running_average(result, observable)
        name = name_function(function, observable.name)
        unit = str(getattr(function, "unit", ""))
        observable = replace(observable, name=name, unit=unit, values=values, axes=())
        return observable, self._finish_result(result, observable)

    def _reject_running_average(self, result: Reweighted, observable: Observable) -> Reweighted:
        """Make an average invalid if its column is a function of earlier frames."""
        if not is_one_of(observable.name, self.roles.accumulated):
            return result
        reason = Reason(
            Kind.RUNNING_AVERAGE,
            f"{observable.name} holds earlier steps, as a running average does, so that its rows "
            "are no samples",
            "print the quantity of each step, and average that",
            level="invalid",
        )
        return overruled(result, reason)

    def origin(self, name: str, unit: str) -> Origin:
        """Return the provenance (models and runs) of a result with this name and unit."""
        return Origin(name, unit, self.table.models, self.potentials, self.digests)

    def _finish_result(self, result: Reweighted, observable: Observable) -> Reweighted:
        """Give an average its origin, and add what is wrong with the whole run to its verdict."""
        unit = symbol(observable.unit, paired=observable.committee == "paired")
        axes = tuple(vars(axis) for axis in observable.axes)
        origin = replace(self.origin(observable.name, unit), parts=observable.names, axes=axes)
        result = replace(result, origin=origin)
        if self.n_atoms and result.n_members > 1:
            committee = self.committee_run()
            result = add_distances(result, committee, self.n_atoms, self.potentials)
            result = judge_softening(self, committee, result)
        if outside := reason_of(self.departures, self.steps):
            return overruled(result, outside)  # all other reasons would advise to run longer
        if observable.fault:
            return overruled(result, observable.fault)
        name, relaxation = observable.name, self.relaxation
        own = (x for x in observable.doubts if result.n_members > 1 or x.kind not in OF_MEMBERS)
        doubts = [*self.doubts_on(name), *own]
        doubts += doubt_unseen_thermostat(self, observable, result)
        if not (relaxation and relaxation.is_solid):
            doubts += filter(None, [conduction(name, result, self.traits)])
        if faults := [reason for reason in doubts if reason.level == "invalid"]:
            return overruled(result, faults[0])
        if relaxation and not is_one_of(name, self.roles.accumulated):
            is_of_cell = Trait.SWAPS in self.traits and self.is_of_bulk(observable, energy=False)
            result = relaxation.judged(result, is_of_cell)
        return doubted(result, *doubts)

    def doubts_on(self, name: str) -> list[Reason]:
        """List the reasons against the named observable that follow from the run's set-up."""
        has_members = self.energies_eV.shape[1] > 1
        dipoles = self.roles.point_dipoles
        # a column covers all atoms, even if the trajectory lacks some
        traits = self.traits - {Trait.SOME_ATOMS} if self.table.has(name) else self.traits
        doubts = [
            *self.doubts,
            *broken_conditions(name, traits, dipoles, has_members),
        ]
        is_weighted = has_members or self.weights is not None
        if is_weighted and is_one_of(name, self.roles.block_averages):
            fact = f"{name} is a mean over several steps, but the weights are those of the last one"
            advice = "print the quantity of each step, and average that"
            doubts.append(Reason(Kind.NO_REWEIGHTING, fact, advice))
        return doubts

    def is_of_bulk(self, observable: Observable, *, energy: bool = True) -> bool:
        """Return whether an observable is a function of the cell or, with `energy`, the energy."""
        name, values, roles = observable.name, observable.values, self.roles
        if name.partition(":")[0] in _CELL_NAMES or is_one_of(name, (roles.volume, *_EDGES)):
            return not observable.committee
        if self.fluctuation(name) or observable.doubts:
            return False
        if observable.committee:  # a column gets members if it holds the potential energy
            column = self.table.get(name)
            return bool(energy and column and not column.committee)
        columns = [x.values for x in map(self.table.get, (roles.volume, *_EDGES)) if x]
        if values.ndim > 1 or not columns:
            return False
        terms = np.column_stack(columns)
        if not np.isfinite(terms).all():
            return False
        terms, values = terms - terms.mean(axis=0), values - values.mean()
        rest = values - terms @ np.linalg.lstsq(terms, values, rcond=None)[0]
        return bool(rest.std() < 0.05 * values.std())

    def _estimate(self, average: Any, observable: Observable, method: str, order: int) -> Any:
        """Check an observable's values, and pass them to `average`, a function like `reweight`."""
        name, values = f"column {observable.name}", observable.values
        members = self.energies_eV.shape[1:] if observable.committee == "paired" else ()
        is_of_all = self.is_of_bulk(observable) or observable.name.partition(":")[0] in _PAIR_NAMES
        try:
            # `reweight` checks the values too, but does not know the name of their column
            ensemble.finite(name, values, len(self.steps), *members, "…")
            if observable.committee == "independent":
                expect(values.shape[1] > 1, name, values.shape[1], "at least 2 members")
            return average(
                values,
                self.energies_eV,
                kT_eV=self.kT_eV,
                reference=self.reference,
                method=method,
                weights=self.frame_weights,
                order=order,
                committee=observable.committee,
                n_atoms=self.n_atoms if is_of_all else None,
                own_runs=self.own_runs,
                liquid_volumes=self._get_liquid_volumes(),
            )
        except QuorumError as error:
            raise QuorumError(f"{self.table.path}: {error}") from error

    def _get_liquid_volumes(self) -> Array | None:
        """Return the volumes (n,) if the run shows a liquid and has all of them; else None."""
        volume = self.table.get(self.roles.volume)
        is_liquid = self.relaxation and self.relaxation.is_liquid
        return volume.values if is_liquid and volume and np.isfinite(volume.values).all() else None

    def names(self) -> list[str]:
        """List the columns to average by default, which fluctuate and do not copy the energy."""
        roles = self.roles
        counters = tuple(column.name for column in self.table.columns if self._counts(column))
        others = roles.momenta + roles.forces + roles.with_driving + roles.with_members
        others = tuple(name for name in others if name not in roles.inherited)  # the user's own
        others += counters + roles.no_observable + roles.accumulated
        others += roles.momenta if self.carried else ()
        others += tuple(name for name in roles.displacements if name.startswith(_DIAGNOSTIC_PREFIX))
        if Trait.MODE_TEMPERATURES in self.traits:  # only one kinetic energy is right then
            others = (*(x for x in others if x != "kinetic_cv"), "kinetic_td", "spring")
        names = []
        for column in self.table.columns:
            shape = column.values.shape
            is_property = column.committee and np.prod(shape[2:]) <= 1000
            if column.committee == "paired":
                is_property = is_property and shape[1] == self.energies_eV.shape[1]
            features = len(shape) > 1 and not (column.unit or is_property)
            if features or not np.isfinite(column.values).all():
                continue  # averaged only if it is asked for
            driving = column.name == roles.driving
            if column.name in self.bias_columns or (driving and self.energy_problem):
                continue
            if driving or not is_one_of(column.name, others):
                names += [
                    part.name
                    for part in split_components(column)
                    if fluctuates(part) and (driving or not self.share(part))
                ]
        return list(dict.fromkeys(names))

    def _counts(self, column: Column) -> bool:
        """Return whether a column is a running count, such as the number of attempted swaps."""
        values = column.values
        if values.ndim > 1 or not (np.isfinite(values) & (values == np.rint(values))).all():
            return False
        changes = np.diff(values)[np.diff(self.steps) > 0]
        # a restart may begin to count anew
        return int((changes > 0).sum()) > 10 * int((changes < 0).sum())

    def left_out(self) -> list[str]:
        """List the columns that are not averaged by default, other than step and time."""
        chosen = {name for part in self.names() for name in (part, part.rpartition("[")[0])}
        columns = dict.fromkeys(column.name for column in self.table.columns)
        return [n for n in columns if n not in chosen and n.lower() not in ("step", "time")]

    def expand(self, name: str) -> list[str]:
        """List the fluctuating components of a vector column, or else the name itself."""
        # a program may write a vector as columns name[1], name[2]
        components = [c.name for c in self.table.columns if c.name.startswith(f"{name}[")]
        if self.fluctuation(name) or (components and not self.table.has(name)):
            return components or [name]
        column = self._column(name)
        parts = split_components(column)
        if parts[0] is column:
            return [name]
        return [part.name for part in parts if fluctuates(part)] or [parts[0].name]

    def observable(self, name: str, energy_unit: str | None = None) -> Observable:
        """Return a column as an observable, in its own unit or, for an energy, in `energy_unit`.

        The potential energy is replaced by that of each member, also if it is part of the column.
        """
        if fluctuation := self.fluctuation(name):
            note = f"{name}: {fluctuation.meaning}"
            if name == HEAT_CAPACITY:
                note += f"; {describe_momenta(self.momenta)}"
            about = "paired", note, fluctuation.axes
            details: tuple[str, ...] = (note,) if name in MODULI else ()
            return Observable(name, fluctuation.unit, self.energies_eV, *about, details=details)
        column = self._column(name)
        check_finite(self.table.path, self.steps, column.values, f"a value of {name}")
        if self.energy_problem and not is_one_of(column.name, self.roles.with_members):
            if column.name == self.roles.driving or self.share(column):
                self.require_energy(name)
        if self.carried and is_one_of(column.name, self.roles.momenta):
            raise QuorumError(
                f"{self.table.path}: {name} depends on momenta, which cannot be reweighted to "
                f"{self.temperature_K:g} K; average it over a run at that temperature alone"
            )
        if column.committee:
            return Observable(column.name, column.unit, column.values, column.committee, "")
        if not fluctuates(column):  # its values differ by rounding only
            column = replace(column, values=np.broadcast_to(column.values[:1], column.values.shape))
        unit, own_eV, factor = column.unit, self.unit_eV(column), 1.0
        if energy_unit is not None and own_eV is not None:
            wanted_eV = energy_unit_eV(energy_unit)
            if wanted_eV is None:
                raise QuorumError(
                    f"units: got {energy_unit!r}, expected a unit of energy, as kj/mol"
                )
            factor, unit = own_eV / wanted_eV, energy_unit
        if column.name == self.roles.driving and own_eV is not None:
            # `factor` converts the column's unit to `energy_unit`, `own_eV` converts it to eV
            scale = factor / own_eV
            several = self.energies_eV.shape[1] > 1
            note = f"{column.name}: the average of each member's own energy" if several else ""
            energies = self.energies_eV if scale == 1 else self.energies_eV * scale
            return Observable(column.name, unit, energies, "paired", note, details=(note,))
        values, label = column.values, column.name
        share, roles, notes = self.share(column), self.roles, []
        if share:
            written_eV = ensemble.reference_energies(self.energies_eV, self.reference)
            if not is_one_of(column.name, roles.with_members):
                written_eV = self._written_eV()
            values = values[:, None] + share * (self.energies_eV - written_eV[:, None])
            notes.append(f"{label}: with each member's own energy in it")
        doubts = []
        if self.is_of_driving(column, share):
            fact = (
                "is computed from forces or parts of the driving potential, so its model "
                "error lacks what the members differ by in these"
            )
            advice = "run every member alone in this state, and add each such run with --pool"
            if self.committee_run().is_linear:
                advice = "run single members (`quorum import --member`)"
            doubts.append(Reason(Kind.NO_REWEIGHTING, f"it {fact}", advice))
            notes.append(f"{label} {fact}")
        elif not share and not is_one_of(column.name, roles.positions + roles.momenta):
            notes.append(
                f"{label} is taken for a function of positions and cell alone: if energies "
                "or forces are in it, its model error lacks what the members differ by in them"
            )
        observable = Observable(label, unit, values * factor, "paired" if share else None, "")
        if self.energies_eV.shape[1] == 1:
            return observable
        details = tuple(notes) if share or doubts or self.is_of_bulk(observable) else ()
        return replace(observable, note="\n".join(notes), doubts=(*doubts,), details=details)

    def is_of_driving(self, column: Column, share: float | None = None) -> bool:
        """Return whether a column depends on forces or energy terms of the driving potential.

        Another potential would give other values. `share` is the result of `Run.share`, if known.
        """
        share = self.share(column) if share is None else share
        holds = is_one_of(column.name, self.roles.with_driving + self.roles.with_members)
        has_forces = is_one_of(column.name, self.roles.forces)
        return (has_forces and (holds or not share)) or (holds and not share)

    def _written_eV(self) -> Array:
        """Return the potential energy (n,) as the run wrote it, before any bias was subtracted."""
        column = self.table.get(self.roles.driving)
        if column and (unit_eV := self.unit_eV(column)):
            return unit_eV * column.values
        return ensemble.reference_energies(self.energies_eV, self.reference)

    def unit_eV(self, column: Column) -> float | None:
        """Return the unit of a column in eV; None if the column is not an energy."""
        ambiguous = column.unit in ("atomic_unit", "kelvin")  # units of other quantities too
        known = not ambiguous or is_one_of(column.name, self.roles.energies)
        return energy_unit_eV(column.unit) if known else None

    def share(self, column: Column) -> float:
        """Return the derivative of a column by the potential energy, in its unit per eV.

        For columns of unknown meaning it is fitted: a copy of the energy, an energy per atom, or a
        sum with the kinetic energy or PV is a linear function of energy, temperature and volume.
        """
        if Trait.NO_ENERGY in self.traits:
            return 0.0
        unit_eV, roles = self.unit_eV(column), self.roles
        holds = is_one_of(column.name, roles.with_driving + roles.with_members)
        if holds and unit_eV:
            return 1 / unit_eV
        others = roles.positions + roles.momenta + roles.no_observable
        if column.values.ndim > 1 or (not holds and is_one_of(column.name, others)):
            return 0.0
        terms = [self._written_eV()]
        for name in (roles.temperature, roles.volume):
            other = self.table.get(name)
            if not other or other.name == column.name or not np.isfinite(other.values).all():
                continue
            if fluctuates(other):
                terms.append(other.values)
        if len(terms[0]) < len(terms) + 4:
            return 0.0
        scaled = np.column_stack([(term - term.mean()) / max(term.std(), 1e-300) for term in terms])
        values = column.values - column.values.mean()
        if not (np.isfinite(scaled).all() and np.isfinite(values).all()):
            return 0.0
        slopes = np.linalg.lstsq(scaled, values, rcond=None)[0]
        if not np.std(values - scaled @ slopes) < _MAX_RESIDUAL * abs(slopes[0]):
            return 0.0
        slope = float(slopes[0] / max(terms[0].std(), 1e-300))
        # accept only 1/N, as for an energy per atom; other slopes are physical correlations
        for unit in [unit_eV] if unit_eV else dict.fromkeys(ENERGY_EV.values()):
            divisor = 1 / (abs(slope) * unit)
            nearest = round(divisor)
            if nearest and abs(divisor - nearest) <= max(0.01, _MAX_RESIDUAL * divisor):
                return float(np.copysign(1 / (nearest * unit), slope))
        return 0.0

    def reweight(self, name: str, *, method: str = "auto", order: int = 1) -> Reweighted:
        """Average one column, or a name such as `heat_capacity`; see `average`."""
        return self.average(self.observable(name), method=method, order=order)

    def _column(self, name: str) -> Column:
        """Look up a column, or one component of a vector column such as "cell_h[0]"."""
        if not self.table.has(name) and name in _COMMON_NAMES:
            own = getattr(self.roles, _COMMON_NAMES[name])
            name = own if self.table.has(own) else name
        match = None if self.table.has(name) else re.match(r"(.*)\[(\d+)\]$", name)
        if match is None:
            return self.table.column(name)
        column = self.table.column(match[1])
        parts = split_components(column)
        if parts[0] is column or int(match[2]) >= len(parts):
            raise QuorumError(
                f"{self.table.path}: column {match[1]} has {len(parts)} components, expected an "
                f"index from 0 to {len(parts) - 1}, or none of a column with members"
            )
        return parts[int(match[2])]


def exchanges_of_runs(runs: Sequence[Run]) -> tuple[ExchangeFrames, ...]:
    """Find the replica exchanges among concatenated runs, for `FrameWeights.exchanges`."""
    columns = [run.table.get(REPLICA) for run in runs]
    replicas = [None if column is None else column.values for column in columns]
    names, steps = [run.exchange for run in runs], [run.steps for run in runs]
    return ensemble.exchanges_of(names, steps, replicas)


def volumes_A3(run: Run) -> Array:
    """Return the cell volumes (n,); raises `QuorumError` without them, or for an unknown unit."""
    return converted(run.table, run.roles.volume, "volume")


def check_atoms(given: int, known: int | None, path: str) -> None:
    """Raise `QuorumError` if --atoms differs from the number of atoms that a run states."""
    if known not in (None, given):
        raise QuorumError(f"--atoms: got {given}, expected {known} as in {path}; correct it")


def name_function(function: Callable[[Any], Any], argument: str) -> str:
    """Return the name of a function of an average, such as "cube(Lx)"."""
    return f"{getattr(function, '__name__', 'function')}({argument})"


def rms(values: Array) -> float:
    """Return the root mean square of all elements."""
    return float(np.sqrt(np.mean(values**2)))


def most_common_stride(steps: Integers) -> int:
    """Return the most common difference between consecutive steps; 1 for a single step."""
    if len(steps) < 2:
        return 1
    distances, counts = np.unique(np.diff(steps), return_counts=True)
    return int(distances[counts.argmax()])


def positive_temperature(temperature_K: float) -> float:
    """Return the temperature; raise `QuorumError` unless it is positive and finite."""
    if not temperature_K > 0 or not np.isfinite(temperature_K):
        raise QuorumError(f"temperature: got {temperature_K:g} K, expected a positive number of K")
    return float(temperature_K)
