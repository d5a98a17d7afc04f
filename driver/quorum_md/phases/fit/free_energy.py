"""The fit of the free energy of one phase to its runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np
from scipy.special import chdtrc

from ...base.arrays import Array
from ...base.reasons import Kind, Reason, as_reason, kind_of
from ...diagram.bases import Constant, Function, Joined, Polynomials, ThermalEnergy
from ...diagram.correction import RUNS, SIZE, TIMESTEP, make_independent_terms
from ...diagram.domain import JudgedState
from ...diagram.free_energy import AnalyticPart, FreeEnergy
from ...diagram.surface import Fit, Stencil, Surface, apply_each, fit_surface
from ...lammps.probe import judge_faults
from ...structures.symmetry import symmetry_of
from ...units import BOLTZMANN_EV_K, EV_A3_GPA
from ..blocks.reference import LEAST_MELT, PAIR_TIMESTEP_PART, TIMESTEP_ERROR_KT
from ..blocks.store import CARRIED
from ..sampling.anchor_run import AGAINST_STICKING, STICKS
from ..system.grid import State
from ..system.input import has_surrogate
from ..system.phase import Phase
from ..system.system import wants_all_states
from .alloy_terms import rounding_terms
from .centring import fit_centring, judge_centring
from .defects import judge_interstitials, list_defects
from .link.member_term import link_members
from .link.term import Links
from .measurements import Mean, error_of
from .members import add_members, add_unknown_members
from .nuclei.term import Nuclei
from .ordered import fit_ordered
from .phase_runs import PhaseRuns
from .smooth import measure_span
from .solutes import measure_solutes

_FLAT_EV = 1e4  # expected size of what the data alone decide
MISFIT_DOUBTFUL = 3.0  # χ² per degree of freedom
_OPEN_LOOP = 4.0  # largest difference of an anchor from all the rest, in errors
_SOUND_END = 3.0  # the same for any datum of a pure element that the doubts on a solution spare
_SHEAR_GPA = 0.3
_BEYOND_FRACTIONS = 0.4  # of their range; the evidence of the fits rises up to about this
# A Lorentzian in x: its half width, the degree of its series, and the depths that are tried.
_DIP_HALF_WIDTH = 0.147
_DIP_DEGREE = 18
_DIP_KT = 0.0, 0.186, 0.62
_WIDE_RANGE = 3.0  # ratio of temperatures; a crystal then needs more terms for its premelting
_LEAST_FREEDOM = 4  # of one kind of mean, for its scatter to count
_SCATTER_CHANCE = 0.1
UNEVEN = Kind.UNEVEN_STATES, Kind.OPEN_CYCLE  # the doubts on a fit whose data disagree


@dataclass(frozen=True)
class Source:
    """A job whose steps lower the error of a free energy."""

    kind: str  # of its blocks
    state: State
    steps: int  # that count so far
    rows: Array  # (m, p) of the fit, over the errors of its data


@dataclass(frozen=True)
class PhaseFit:
    """The free energy of a phase with classical nuclei, and the runs behind it."""

    free_energy: FreeEnergy
    runs: PhaseRuns
    sources: list[Source]
    nuclei: Nuclei
    links: Links | None = None  # if a surrogate has done the runs

    @property
    def name(self) -> str:
        return self.free_energy.name

    @property
    def is_uneven(self) -> bool:
        """True if the states and anchors of the phase disagree so much that it is doubtful."""
        local = (reason for state in self.free_energy.local_reasons for reason in state.reasons)
        return any(reason.kind in UNEVEN for reason in (*self.free_energy.reasons, *local))


def fit_phase(runs: PhaseRuns, masses_Da: Mapping[str, float]) -> PhaseFit | None:
    """Fit the free energy to the states and anchors of a phase; None if it has no anchor."""
    if not runs.anchors:
        return None
    analytic = make_analytic_part(runs, masses_Da)
    data = _data(runs, analytic)
    fitted, rows, fit = _fit_data(runs, analytic, data)
    doubts = judge_fit(runs, fit)
    reach = confine_doubts(runs, [state for _, state, _, parts in data for _ in parts], fit)
    kinds = ["anchor"] * (len(runs.anchors) + len(runs.carried))
    kinds += [mean.kind for state in runs.states for mean in _list_useful(runs, state)]
    if factors := find_widenings(kinds, fit):
        data = _data(runs, analytic, factors)
        fitted, rows, fit = _fit_data(runs, analytic, data)
    sources = [
        Source(*job[:3], job_rows / fit.widening) for job, job_rows in zip(data, rows, strict=True)
    ]
    sources = [source for source in sources if source.kind != CARRIED]
    surface = replace(fit.surface, root=fit.widening * fit.surface.root)
    free_energy = add_doubts(make_free_energy(runs, fitted, surface), doubts, reach)
    return complete_fit(free_energy, runs, sources)


def make_analytic_part(runs: PhaseRuns, masses_Da: Mapping[str, float]) -> AnalyticPart:
    """Return the part of a free energy that needs no fit, without any antisites."""
    phase = runs.phase
    return AnalyticPart(
        phase.composition_at,
        masses_Da,
        offset_eV=next(iter(runs.anchors.values())).value_eV,
        middle_K=float(np.mean(runs.system.temperatures_K)),
        mixes=(phase.is_melt and not phase.molecule) or not phase.has_own_sites,
        residual_entropy_k=phase.residual_entropy_k,
        mixes_on_sublattice=bool(phase.shared) and phase.is_solution and not phase.is_melt,
    )


def complete_fit(free_energy: FreeEnergy, runs: PhaseRuns, sources: list[Source]) -> PhaseFit:
    """Return the fit of a phase, after its link to the potential if a surrogate has run."""
    masses_Da = free_energy.analytic.masses_Da
    links = Links(runs) if has_surrogate(runs.system.file) else None
    if links:
        free_energy = _link_to_potential(free_energy, links)
    free_energy = link_members(free_energy, runs)
    return PhaseFit(free_energy, runs, sources, Nuclei(runs, masses_Da), links)


def _link_to_potential(phase: FreeEnergy, links: Links) -> FreeEnergy:
    """Return the free energy and the members of the potential, from that of its surrogate."""
    linked = links.correct(phase)
    if not links.measured:
        return add_unknown_members(linked, links.count_members())
    places, members = zip(*links.scored.values(), strict=True)
    orders = np.array([links.runs.states[state].order for state in links.scored])
    return add_members(linked, links.runs.system.file, np.array(places), members, orders)


def find_widenings(kinds: Sequence[str], fit: Fit) -> dict[str, float]:
    """Return a factor on the errors of each kind of mean that scatters more than they allow."""
    factors = {}
    for kind in {*kinds} - {"anchor"}:
        is_own = np.array(kinds) == kind
        chi2 = np.sum(fit.residuals[is_own] ** 2)
        freedom = np.sum(1 - fit.leverages[is_own])
        if freedom > _LEAST_FREEDOM and chdtrc(freedom, chi2) < _SCATTER_CHANCE:
            factors[kind] = float(np.sqrt(chi2 / freedom))
    return factors


def _fit_data(
    runs: PhaseRuns, analytic: AnalyticPart, data: list[_Job]
) -> tuple[AnalyticPart, list[Array], Fit]:
    """Return the analytic part with any antisites, the rows of each job, and the fit."""
    phase = runs.phase
    start = analytic.compute_configurational_eV
    basis = _basis(runs)
    stencils, means, errors = zip(*(datum for *_, parts in data for datum in parts), strict=True)
    ends = np.cumsum([len(parts) for *_, parts in data])[:-1]
    rows = np.split(apply_each(stencils, basis) / np.array(errors)[:, None], ends)
    remainders = means - apply_each(stencils, start)
    rates: list[Any] = [(0.15, 0.3, 0.55), np.geomspace(0.02, 0.45, 6), (0.15, 0.22, 0.33, 0.5)]
    if runs.is_near_hull and phase.is_melt:
        rates[0] = 0.15, 0.3  # it is not deeply supercooled, and noise would choose a rougher one
    if runs.is_near_hull:
        rates[2] = rates[2][: _count_rates_along_x(runs)]
    rates = [
        tried if degree else (1.0,) for tried, degree in zip(rates, basis.degrees, strict=True)
    ]
    functions: Function = basis
    widths: Callable[..., Array] = partial(_widths, runs, basis)
    if phase.is_quenched:
        functions, widths, rows = _with_own_energy(runs.scatter_eV, basis, widths, data, rows)
    if phase.is_ordered:
        rest = [*zip(stencils, remainders, errors, strict=True)]
        antisites, design, fit = fit_ordered(runs, basis, widths, rates, rest)
        analytic = replace(analytic, antisites=antisites)
        rows = np.split(design, ends)
    elif runs.is_near_hull and phase.is_melt and basis.degrees[2]:
        dip = replace(basis, degrees=(1, 0, _DIP_DEGREE), of_enthalpy=False)
        of_dip = apply_each(stencils, dip) / np.array(errors)[:, None]
        design, fit = _fit_melt(
            basis,
            dip,
            np.vstack(rows),
            of_dip,
            remainders / errors,
            widths,
            rates,
            runs.lacks_slopes,
        )
        rows = np.split(design, ends)
    else:
        fit = fit_surface(functions, np.vstack(rows), remainders / errors, widths, rates)
    return analytic, rows, fit


def _count_rates_along_x(runs: PhaseRuns) -> int:
    """Return how many roughnesses the data may choose from; few compositions tell none."""
    return max(len({state[2] for state in runs.states if runs.phase.has_swaps_at(state[2])}) - 1, 1)


def _fit_melt(
    basis: Polynomials,
    dip: Polynomials,
    rows: Array,
    dip_rows: Array,
    values: Array,
    widths: Callable[..., Array],
    rates: Sequence[Sequence[float]],
    lacks_slopes: bool,
) -> tuple[Array, Fit]:
    """Return the design and the fit of a binary melt, with a narrow dip if the data favour that.

    The short-range order near a compound is small in g, but its coefficients fall slowly.
    """
    in_T, _, in_x = dip.orders.T
    half_K = (dip.highs[0] - dip.lows[0]) / 2
    angle = np.arcsinh(2 * _DIP_HALF_WIDTH / (dip.highs[2] - dip.lows[2]))
    falls = 2 * np.tanh(angle) * np.exp(-angle * in_x)  # the Chebyshev series of a Lorentzian
    sizes_eV = BOLTZMANN_EV_K * np.where(in_T, half_K, dip.lows[0] + half_K) * falls

    def join_widths(*chosen: float) -> Array:
        return np.r_[widths(*chosen[:-1]), chosen[-1] * sizes_eV]

    design = np.hstack([rows, dip_rows])
    fit = fit_surface(
        Joined(basis, dip),
        design,
        values,
        join_widths,
        [*rates, _DIP_KT],
        averages_priors=lacks_slopes,
    )
    n_plain = rows.shape[1]
    if fit.surface.root[n_plain:].any():
        return design, fit
    plain = Surface(basis, fit.surface.coefficients[:n_plain], fit.surface.root[:n_plain, :n_plain])
    return rows, fit._replace(surface=plain)


def _judge_symmetry(runs: PhaseRuns) -> list[JudgedState]:
    """Return doubts at the states where a crystal has become one of another space group.

    They reach all temperatures and fractions if no state has shown its own group.
    """
    phase = runs.phase
    known = [
        means for means in runs.states.values() if not means.has_strays
    ]  # these hide the symmetry
    judged = []
    for means in (means for means in known if means.new_symmetry):
        fact = (
            f"the mean sites of {phase.name} have the space group {means.new_symmetry} at "
            f"{means.planned.words(phase, runs.system)}, not {symmetry_of(phase.lattice)}"
        )
        changed = Reason(Kind.WRONG_SYMMETRY, fact, "give that crystal as a phase in its place")
        judged.append(JudgedState(means.state, (changed,)))
    if len(judged) < len(known):
        return judged
    return [judged_state._replace(reach=(np.inf, np.inf)) for judged_state in judged]


def make_free_energy(runs: PhaseRuns, analytic: AnalyticPart, fit: Surface) -> FreeEnergy:
    """Return a fit with all that a diagram needs to know of its phase and its runs."""
    phase = runs.phase
    states = [*runs.states.values()]
    every = runs.all_means
    places = np.array([means.state for means in every])
    orders = np.array([means.order for means in every])
    surfaces = {RUNS: fit, **_make_systematic_errors(runs), **rounding_terms(runs)}
    surfaces |= fit_centring(runs, analytic.antisites)
    volumes = [means.of_volume for means in states]
    local_reasons = judge_centring(runs)
    for means in (means for means in states if means.outside.finding):
        where = f"at {means.planned.words(phase, runs.system)}"
        local_reasons.append(JudgedState(means.state, (*means.outside.reasons(phase.name, where),)))
    fact = f"{phase.name} orders by itself near this state, and was restrained from that"
    restraint = Reason(Kind.ORDERS, fact, "make sure that it orders into a phase of the run file")
    local_reasons += [JudgedState(state, (restraint,)) for state in runs.restrained_states]
    local_reasons += _judge_symmetry(runs)
    free_energy = FreeEnergy(
        phase.name,
        runs.system.domain,
        analytic,
        make_independent_terms(phase.name, surfaces),
        shifts=None,
        third=None,
        sampled=runs.sampled_range,
        held_states=np.array([*runs.states], dtype=float),
        fractions=phase.fractions,
        n_atoms=phase.n_atoms,
        is_melt=phase.is_melt,
        is_metastable=phase.is_metastable,
        is_alloy=bool(phase.alloy or phase.is_one_arrangement),
        alloy_lattice=phase.lattice_and_formula if phase.alloy and not phase.is_melt else (),
        reasons=tuple(_doubts(runs)),
        local_reasons=tuple(local_reasons),
        how_to_keep=_advise_on_unsampled(runs),
        solutes=measure_solutes(runs, analytic),
        defects=list_defects(runs),
        volumes_A3=np.array([(volume.value_eV, error_of(volume, volumes)) for volume in volumes]),
        aliases=phase.aliases,
        lattice=phase.solution_lattice,
        failures=tuple(
            JudgedState((state[0], state[1], state[2]), (as_reason(change),))
            for column in runs.columns.values()
            for state, change in column.changes.items()
        ),
    )
    if has_surrogate(runs.system.file):  # only its links tell of the members
        return free_energy
    members = [means.members for means in every]
    return add_members(free_energy, runs.system.file, places, members, orders)


def _advise_on_unsampled(runs: PhaseRuns) -> str:
    """Return how a phase can be sampled at further states."""
    if runs.lacking_states:
        return "resume the run"
    if not runs.is_near_hull or wants_all_states(runs.system.file):
        return runs.phase.how_to_keep
    everywhere = 'give states = "all" in [run] to sample it far from the hull too'
    if any(column.changes for column in runs.columns.values()):
        return f"{everywhere}; where events.log calls it unstable, {runs.phase.how_to_keep}"
    return everywhere


def misfit_of(phase: FreeEnergy, runs: PhaseRuns, states: Sequence[State]) -> float:
    """The largest z-score of a free energy at states of a phase that it is not fitted to."""
    analytic = phase.analytic
    return max(
        abs(
            value
            - stencil.apply(analytic.compute_configurational_eV)[0]
            - stencil.apply(phase.fit)[0]
        )
        / (error**2 + phase.fit.variance(stencil)[0]) ** 0.5
        for _, state, _, parts in _data(runs, analytic)
        if state in states
        for stencil, value, error in parts
    )


def _basis(runs: PhaseRuns) -> Polynomials:
    lows, highs, has_range = measure_span(runs)
    has_range &= [True, True, not runs.phase.is_ordered]
    if runs.is_near_hull and has_range[2]:
        # Polynomials wiggle most at the ends of their range, where a dilute solution does not.
        margin = _BEYOND_FRACTIONS * (highs[2] - lows[2])
        lows[2] -= margin
        highs[2] += margin
    is_wide = runs.is_near_hull and highs[0] > _WIDE_RANGE * lows[0] and not runs.phase.is_melt
    degrees = np.where(has_range, (7 if has_range.sum() == 1 or is_wide else 5, 8, 10), 0)
    return Polynomials(tuple(lows), tuple(highs), tuple(degrees.tolist()), of_enthalpy=True)


def _widths(runs: PhaseRuns, basis: Polynomials, *rates: float) -> Array:
    """Expected sizes of the coefficients in eV, if they fall at these rates along the axes."""
    orders, halves = basis.orders, np.subtract(basis.highs, basis.lows) / 2
    kT_eV = BOLTZMANN_EV_K * (basis.lows[0] + halves[0])
    volume_A3 = np.mean([means.volume_A3 for means in runs.states.values()])
    falls = np.prod(np.array(rates) ** np.maximum(orders - 1, 0), axis=1)
    falls *= _shrink_with_fractions(basis)
    if runs.is_near_hull:
        falls *= _level_curvature(runs, basis)
    of_enthalpy = np.where(orders[:, 1], volume_A3 * halves[1] / EV_A3_GPA, 10 * kT_eV)
    of_heat_capacity = 2 * BOLTZMANN_EV_K * halves[0] * np.where(orders[:, 1:].any(axis=1), 0.5, 1)
    sizes = falls * np.where(orders[:, 0], of_heat_capacity, of_enthalpy)
    return np.where((orders[:, 0] == 0) & (orders.sum(axis=1) <= 1), _FLAT_EV, sizes)


def _level_curvature(runs: PhaseRuns, basis: Polynomials) -> Array:
    """Return the factors that make the expected curvature along x the same for any range."""
    return np.where(basis.orders[:, 2] > 1, np.ptp(runs.phase.fractions), 1)


def _shrink_with_fractions(basis: Polynomials) -> Array:
    """Return factors on the expected sizes: a term of degree n in x goes as its range to the n.

    A wider prior lets the fit explain the noise of the mean x of each state by a false curvature.
    """
    width = basis.highs[2] - basis.lows[2] or 1.0
    return np.asarray(width ** np.maximum(basis.orders[:, 2] - 1, 0))


_Datum = tuple[Stencil, float, float]  # with its value and its error
_Job = tuple[str, State, int, list[_Datum]]


def _list_useful(runs: PhaseRuns, state: State) -> list[Mean]:
    has_range = len(set(runs.system.temperatures_K)) > 1
    return [mean for mean in runs.states[state].means if has_range or mean.kind != "enthalpy"]


def _data(
    runs: PhaseRuns, analytic: AnalyticPart, factors: Mapping[str, float] | None = None
) -> list[_Job]:
    """Kind, state, steps and data of every job; the anchors come first.

    `factors` widen the errors of some kinds of means.
    """
    factors = factors or {}
    data = []
    for state, anchor in runs.anchors.items():
        value_eV = anchor.value_eV + float(analytic.compute_mixing_eV(np.array(anchor.state)))
        datum = Stencil.at(anchor.state), value_eV, anchor.variance_eV2**0.5
        data.append(("anchor", state, anchor.steps, [datum]))
    for state, (value_eV, variance_eV2) in runs.carried.items():
        value_eV += float(analytic.compute_mixing_eV(np.array(state)))
        data.append((CARRIED, state, 0, [(Stencil.at(state), value_eV, variance_eV2**0.5)]))
    every = [mean for means in runs.states.values() for mean in means.means]
    for state, means in runs.states.items():
        if useful := _list_useful(runs, state):
            parts = [
                (mean.stencil, mean.value_eV, factors.get(mean.kind, 1) * error_of(mean, every))
                for mean in useful
            ]
            data.append(("state", state, means.steps, parts))
    return data


def _with_own_energy(
    scatter_eV: float,
    basis: Function,
    widths: Callable[..., Array],
    data: list[_Job],
    rows: list[Array],
) -> tuple[Function, Callable[..., Array], list[Array]]:
    """Basis, widths and rows of a random alloy, with one more coefficient that is no part of g.

    The anchors average over arrangements, but all states have one, whose energy is off by that.
    """
    functions = Joined(basis, Constant(0.0))
    columns = [
        [stencil.weights.sum() / error * (kind == "state") for stencil, _, error in parts]
        for kind, *_, parts in data
    ]
    extended = [np.column_stack(pair) for pair in zip(rows, columns, strict=True)]
    return functions, lambda *rates: np.r_[widths(*rates), scatter_eV + 1e-9], extended


def judge_fit(runs: PhaseRuns, fit: Fit) -> list[Reason]:
    """Return the doubts on a fit whose data disagree."""
    name, free = runs.phase.name, 1 - fit.leverages
    widening = fit.widening
    scores = np.abs(fit.residuals) / np.sqrt(np.maximum(free, 1e-3))
    doubts: list[Reason] = []
    if (worst := scores[: len(runs.anchors)].max()) > _OPEN_LOOP:
        text = (
            f"the reference free energies of {name} and the enthalpies between them disagree by "
            f"{worst:.1f} standard errors"
        )
        where, advice = "within the range", "take a narrower one"
        if runs.phase.is_solution:
            state = [*runs.anchors][scores[: len(runs.anchors)].argmax()]
            text += f", most at {state.words(runs.phase, runs.system)}"
            where, advice = "near there", "narrow its fractions or the temperatures"
        level = "invalid" if worst > 2 * _OPEN_LOOP else "doubtful"
        fact = f"{text}: it may change unseen {where}"
        doubts.append(Reason(Kind.OPEN_CYCLE, fact, advice, level))
    elif widening**2 > MISFIT_DOUBTFUL and scores.max() > _OPEN_LOOP:
        text = f"the states of {name} lie {widening:.1f} standard errors from a smooth free energy"
        doubts.append(
            Reason(
                Kind.UNEVEN_STATES,
                f"{text}: it may change unseen within the range",
                "take a narrower one",
            )
        )
    return doubts


def confine_doubts(runs: PhaseRuns, states: Sequence[State], fit: Fit) -> tuple[float, float]:
    """Return the open range of x that a disagreement of the data can move.

    It leaves out a pure element whose own anchor and states agree with the fit. `states` has
    that of each datum.
    """
    fractions = np.array([state.fraction for state in states])
    scores = np.abs(fit.residuals) / np.sqrt(np.maximum(1 - fit.leverages, 1e-3))
    anchored = {state.fraction for state in runs.anchors}
    are_sound = [x in anchored and scores[fractions == x].max() < _SOUND_END for x in (0, 1)]
    return (0.0 if are_sound[0] else -1.0), (1.0 if are_sound[1] else 2.0)


def add_doubts(
    phase: FreeEnergy, doubts: Sequence[Reason], reach: tuple[float, float]
) -> FreeEnergy:
    """Return a phase with doubts on its fit. Those on a solution hold within a range of x."""
    if not (doubts and phase.is_solution):
        return replace(phase, reasons=(*doubts, *phase.reasons))
    kelvin, pressure_GPa, _ = phase.held_states[0]
    middle = kelvin, pressure_GPa, float(np.mean(reach))
    local = JudgedState(middle, (*doubts,), (np.inf, float(np.ptp(reach)) / 2))
    return replace(phase, local_reasons=(local, *phase.local_reasons))


def judge_box(phase: Phase, per: str) -> list[Reason]:
    """Return a doubt if the box of a melt is too small; `per` is "atom" or "molecule"."""
    least = LEAST_MELT * phase.size
    if not phase.is_melt or phase.n_atoms >= least:
        return []
    fact = f"a melt of {phase.n_atoms // phase.size} {per}s orders in part"
    advice = f"give {phase.name} atoms = {least} or more, and a new name"
    return [Reason(Kind.FINITE_SIZE, fact, advice)]


def _doubts(runs: PhaseRuns) -> list[Reason]:
    phase = runs.phase
    doubts = judge_box(phase, runs.system.per)
    doubts += judge_faults(runs.store.facts({}).get("faults", ()))
    doubts += judge_interstitials(runs)
    if phase.is_one_arrangement:
        text = f"{phase.name} is one arrangement, whose difference from others is in no error"
        advice = "give the random alloy by its structure and formula"
        doubts.append(Reason(Kind.ONE_ARRANGEMENT, text, advice))
    if (worst := max(runs.anchors.values(), key=lambda anchor: anchor.dissipated_kT)).is_too_fast:
        words = worst.planned.words(phase, runs.system)
        where = f"the thermodynamic integration of {phase.name} at {words}"
        text = f"{where} dissipates {worst.dissipated_kT:.2g} kT per atom, which may bias it"
        doubts.append(Reason(Kind.IRREVERSIBLE, text, "take `quorum pin` if the run has ended so"))
    if jumped := [anchor.planned for anchor in runs.anchors.values() if anchor.has_jumped]:
        text = f"the switching cycles of {phase.name} at {jumped[0].words(phase, runs.system)}"
        doubts.append(
            Reason(
                Kind.IRREVERSIBLE,
                f"{text} scatter far more than they dissipate: something jumps on the way",
            )
        )
    shear_GPa = np.median([means.shear_GPa for means in runs.states.values()])
    if phase.table.hold_shape and shear_GPa > _SHEAR_GPA:
        text = f"the fixed shape of {phase.name} strains it by {shear_GPa:.2g} GPa"
        blocks = (block for state in runs.states for block in runs.store.blocks("state", state))
        axis = "xyz"[np.mean([block["pressures_GPa"] for block in blocks], axis=0).argmax()]
        doubts.append(
            Reason(
                Kind.STRAINED,
                f"{text}, which raises its free energy",
                f"lengthen its cell along {axis}, where the pressure is highest, under a new name",
            )
        )
    periods = (block for state in runs.states for block in runs.store.read_cycles(state))
    # atoms that stick in one period may do so unseen in others
    if phase.is_melt and any(kind_of(block["change"]) == Kind.STICKS for block in periods):
        doubts.append(
            Reason(
                Kind.STICKS,
                f"in a thermodynamic integration of {phase.name}, {STICKS}",
                AGAINST_STICKING,
                level="invalid",
            )
        )
    return doubts


def _make_systematic_errors(runs: PhaseRuns) -> dict[str, Surface]:
    """Errors of the box and the time step."""
    factor = runs.system.file.settings.run.timestep_factor
    part = np.mean(
        [PAIR_TIMESTEP_PART if anchor.step_ratio else 1.0 for anchor in runs.anchors.values()]
    )
    errors_kT = {
        SIZE: runs.estimate_size_error_kT(),
        TIMESTEP: part * TIMESTEP_ERROR_KT * factor**2,
    }
    return {
        name: Surface(ThermalEnergy(), np.zeros(1), np.array([[error_kT]]))
        for name, error_kT in errors_kT.items()
    }
