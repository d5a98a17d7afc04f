"""The reports of `quorum reweight`: of averages, and of the positions that --locate finds."""

from collections.abc import Iterator, Sequence

import numpy as np

from ...analysis import Section, Transition
from ...analysis.sections import describe_members, notes_on
from ...averages.distance import DISTANCE_IN_WORDS, name_members
from ...averages.reweighting import Reweighted
from ...figures.average import figure
from ...figures.transition import transition_figure
from ...runs.conditions import Trait
from ...runs.proposals import ACCEPTED
from ...runs.run import Run
from . import papers
from .content import Page, Picture, Row, Sentence, Table, count, listed, span
from .results import results_table

_MOST_NAMED, _MOST_DRAWN = 3, 4  # observables in the title; sections that get a figure
_OF_SAMPLING = Sentence(
    "Sampling errors were estimated from the power spectrum of each time series at zero frequency, "
    "which accounts for the correlation between frames"
)


def averages_page(sections: Sequence[Section], runs: Sequence[Run]) -> Page:
    """The averages of some runs."""
    titled = [
        (f"{observable.name} {'for' if x.potential else 'at'} {x.name}", result)
        for x in sections
        for observable, result in x.results
    ]
    names = [*dict.fromkeys(observable.name for x in sections for observable, _ in x.results)]
    notes = [note for x in sections for note in (*describe_members(x), *notes_on(x.frames))]
    for observable, result in (pair for x in sections for pair in x.results):
        notes += [*observable.note.splitlines(), *(f"{observable.name}: {x}" for x in result.notes)]
    places = np.unique(np.linspace(0, len(sections) - 1, _MOST_DRAWN).round().astype(int))
    if len(sections) > _MOST_DRAWN:
        notes.append(f"{_MOST_DRAWN} of {len(sections)} states are drawn; --plot draws all")
    pictures = [_picture(sections[k]) for k in places]
    has_curves = any(np.ndim(result.mean) for _, result in titled)
    subject = listed(names) if len(names) <= _MOST_NAMED else count(len(names), "observable")
    return Page(
        f"Averages of {subject}",
        [results_table("Averages", titled)],
        [*_sampling(runs), *_reweighting(sections), _OF_SAMPLING],
        pictures=pictures if has_curves else [],
        evidence_pictures=[] if has_curves else pictures,
        notes=notes,
        evidence=[_samples(titled), _frames(runs)],
        files=_files(runs),
        recorded=_models(runs),
    )


def positions_page(transitions: Sequence[Transition], runs: Sequence[Run]) -> Page:
    """The transitions that --locate has found in some runs."""
    first = transitions[0]
    features = {"steepest": "steepest change", "crossing": f"crossing of {first.level or 0:g}"}
    observables = listed([*dict.fromkeys(x.observable for x in transitions)])
    methods = [
        *_sampling(runs),
        Sentence(
            f"The transition was located as the {features.get(first.feature, first.feature)} of "
            f"{observables}, on a curve from the multistate Bennett acceptance ratio (MBAR)",
            [papers.MBAR],
        ),
        Sentence("It is that of the simulated box, without an extrapolation in size"),
    ]
    if n_members := max(x.committee_size for x in transitions):
        text = f"The model error is the standard deviation over {n_members} members, to first order"
        methods.append(Sentence(text, [papers.COMMITTEE]))
    titled = [(f"{x.origin.name} at {_shared_state(x)}", x) for x in transitions]
    rows = [
        Row([f"{low:g} and {high:g} {x.unit} at {_shared_state(x)}", f"{100 * overlap:.0f}"])
        for x in {_shared_state(x): x for x in transitions}.values()
        for low, high, overlap in zip(x.states, x.states[1:], x.overlaps, strict=False)
    ]
    text = "The overlap is the share of exchanges between two states that would be accepted."
    return Page(
        f"A transition in {observables}",
        [results_table("Transitions", titled, has_committee=runs[0].energies_eV.shape[1] > 1)],
        methods,
        pictures=[
            Picture(
                transition_figure(transitions), f"The curve of {observables}, and the transition."
            )
        ],
        notes=[note for x in transitions for note in x.notes],
        evidence=[Table("Overlap", ["states", "overlap / %"], rows, text), _frames(runs)],
        files=_files(runs),
        recorded=_models(runs),
    )


def _shared_state(transition: Transition) -> str:
    if transition.temperature_K is not None:
        return f"{transition.temperature_K:g} K"
    pressure = transition.pressure_GPa
    return "constant volume" if pressure is None else f"{pressure:g} GPa"


def _picture(section: Section) -> Picture:
    caption = f"{section.name}: single numbers are drawn as running averages"
    if any(result.n_members > 1 for _, result in section.results):
        caption += (
            ", beside each frame's part in the model error and the members' effective samples"
        )
    return Picture(figure(section.parts, section.results), f"{caption}; curves with their errors.")


def _sampling(runs: Sequence[Run]) -> Iterator[Sentence]:
    """Sentences on the simulations, as far as the files of all runs state them."""

    def known(values: Sequence[float | None], words: str) -> str:
        numbers = [x for x in values if x is not None]
        return words.format(span(numbers)) if len(numbers) == len(values) else ""

    where = known([x.n_atoms for x in runs], " of {} atoms")
    where += f" at {span([x.temperature_K for x in runs])} K"
    where += known([x.pressure_GPa for x in runs], " and {} GPa")
    where += " and constant volume" if all(x.constant_volume for x in runs) else ""
    where += known([x.timestep_fs for x in runs], ", with a time step of {} fs")
    n_frames, n_discarded = sum(len(x.steps) for x in runs), sum(x.n_discarded for x in runs)
    yield Sentence(
        f"The analysis used {count(n_frames, 'frame')} of {count(len(runs), 'run')}{where}"
    )
    yield from _name_samplers(runs)
    if n_discarded:
        yield Sentence(f"This excludes {count(n_discarded, 'frame')} of equilibration")
    if beads := [x.n_beads for x in runs if x.n_beads > 1]:
        yield Sentence(f"The nuclei were path integrals of {span(beads)} beads")
    if any(x.bias_eV is not None for x in runs):
        yield Sentence("The effect of a bias was removed by reweighting", [papers.REWEIGHTING])
    if names := listed([*dict.fromkeys(bias.name for x in runs for bias in x.biases)]):
        yield Sentence(f"The results include the effect of the bias {names}")


def _name_samplers(runs: Sequence[Run]) -> Iterator[Sentence]:
    """Sentences on all that has moved the atoms beside dynamics."""
    if not all(x.sampling.has_momenta for x in runs):
        yield Sentence("The atoms were moved by Monte Carlo, without dynamics")
    if exchanged := [x for x in runs if x.exchange]:
        states = count(len(exchanged), "state")
        text = f"Configurations were traded by replica exchange, of which {states} entered"
        yield Sentence(text, [papers.REPLICA_EXCHANGE])
    if any(Trait.SWAPS in x.traits for x in runs):
        yield Sentence("Monte Carlo swaps of the elements sampled the chemical order")
    if any(x.table.has(ACCEPTED) for x in runs):
        yield Sentence(
            "A fitted surrogate proposed each frame, and the potential accepted or rejected it by "
            "a Metropolis test",
            [papers.NESTED_CHAINS],
        )


def _reweighting(sections: Sequence[Section]) -> Iterator[Sentence]:
    """How the frames were carried to other states, and to the members."""
    weights = [x.frames.weights for x in sections if x.frames.weights is not None]
    states = listed([x.name for x in sections])
    if any(len(x.counts) > 1 for x in weights):
        text = (
            f"The runs were combined at {states} by the multistate Bennett acceptance ratio (MBAR)"
        )
        yield Sentence(text, [papers.MBAR])
    elif any(x.frames.carried for x in sections):
        yield Sentence(f"The frames were reweighted to {states}", [papers.REWEIGHTING])
    results = [result for x in sections for _, result in x.results]
    if any(x.potential for x in sections):
        start = "The average for each potential was"
    elif (n_members := max(x.n_members for x in results)) > 1:
        driver = sections[0].frames.reference_name
        yield Sentence(
            f"The model error is the standard deviation over the {n_members} members of a "
            "committee, without the contribution of sampling noise; the driving potential was "
            + ("their mean" if driver == "mean" else driver),
            [papers.COMMITTEE],
        )
        start = "The average for each member was"
    else:
        yield Sentence("There was no committee, and so there is no model error")
        return
    sources = {"direct": papers.REWEIGHTING, "lattice": papers.PSEUDO_LIKELIHOOD}
    methods = {_method(x): sources.get(x.method, papers.CUMULANTS) for x in results}
    yield Sentence(
        f"{start} obtained by {' or '.join(methods)}", [*dict.fromkeys(methods.values())]
    )
    if own := sorted({member for x in results for member in x.own_runs}):
        yield Sentence(f"For {name_members(own)} (counted from 0), separate runs replaced that")
    if any(x.distances is not None and x.n_members > 1 for x in results):
        yield Sentence(DISTANCE_IN_WORDS)


def _method(result: Reweighted) -> str:
    if result.method == "lattice":
        return "Monte Carlo on a fitted lattice model"
    order = ("first", "second")[result.order - 1]
    return (
        "direct reweighting" if result.method == "direct" else f"{order}-order cumulant expansion"
    )


def _samples(titled: Sequence[tuple[str, Reweighted]]) -> Table:
    rows = [
        [title, str(x.n_frames), f"{np.min(x.independent_frames):.0f}"]
        + [span(x.effective_samples.tolist(), ".0f"), _method(x)]
        for title, x in titled
    ]
    head = ["average", "frames", "independent frames", "effective samples", "method"]
    text = "Effective samples are the frames that the weights of a member leave."
    if all(x.n_members == 1 for _, x in titled):
        return Table("Samples", head[:3], [Row(row[:3]) for row in rows])
    return Table("Samples", head, [*map(Row, rows)], text)


def _frames(runs: Sequence[Run]) -> Table:
    rows = [
        Row([x.table.path, f"{x.temperature_K:g}", *map(str, counts)])
        for x in runs
        for counts in [(x.steps[0], x.steps[-1], len(x.steps), x.n_discarded)]
    ]
    return Table("Runs", ["run", "T / K", "first step", "last step", "frames", "discarded"], rows)


def _files(runs: Sequence[Run]) -> list[str]:
    return [name for x in runs for name in (*x.table.files, *x.committee_paths, *x.trajectories)]


def _models(runs: Sequence[Run]) -> dict[str, str]:
    return {digest: name for x in runs for digest, name in x.table.models.items()}
