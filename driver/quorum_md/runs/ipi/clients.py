"""The models that the clients of an i-PI run have served, and the signs that there were several.

A client names its model in the extras `MODEL_KEY`. `quorum i-pi` copies that into a notice, and
plain i-PI writes it if the input asks for it. Otherwise only the energies can show a second model.
"""

import glob
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import numpy as np

from ...averages.timeseries import variance_of_mean
from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...base.tables import PathLike, text_blocks, text_lines
from ...migrations.stored_reasons import restored
from ..departures import Departure, of_frames
from ..run import Run
from ..support import Unsupported
from .files import Force, IpiSystem
from .outputs import read_committee

# --------------------------------------------------------------------------------------------------
# The comments in which `quorum i-pi` tells the readers of its properties files what it has found.
#
# A notice is one line, ``# quorum: notice 1: {"subject": …}``, with the version of its format.

_MARK = "# quorum: notice 1: "


def format_notice(subject: str, content: Mapping[str, str]) -> str:
    """Format a notice as an ASCII comment line for a properties file.

    Args:
        subject: the kind of notice, such as "client", "state" or "doubt".
        content: its further fields, which are written as JSON.
    """
    return f"{_MARK}{json.dumps({'subject': subject, **content})}\n"


def read_notices(paths: Iterable[PathLike]) -> list[dict[str, str]]:
    """Return the notices of some properties files, in their order."""
    return [notice for path in paths for notice in _read_file(path)]


def _read_file(path: PathLike) -> Iterator[dict[str, str]]:
    """Yield the fields of each notice that `quorum i-pi` wrote in a properties file.

    A notice that is not valid JSON, as when a killed run cut it short, is skipped.
    """
    for _, text in text_blocks(path, "i-PI"):
        for line in text.split("\n") if _MARK in text else ():
            if line.startswith(_MARK):
                with suppress(ValueError):  # cut short by a killed run; the restart repeats it
                    yield json.loads(line.removeprefix(_MARK))


def format_doubt(reason: Reason) -> str:
    """Format a notice with a reason to doubt all results of a run."""
    parts = {"kind": reason.kind.value, "fact": reason.fact, "advice": reason.advice}
    return format_notice("doubt", parts | {"level": reason.level})


def judge_states(notices: Iterable[Mapping[str, str]], first_step: int) -> list[Reason]:
    """Return a reason if a restart at or after `first_step` changed temperature or pressure."""
    starts = [x for x in notices if x["subject"] == "state"]
    for before, after in reversed([*pairwise(starts)]):
        if before["state"] != after["state"] and int(after["step"]) >= first_step:
            fact = (
                f"at step {after['step']}, a restart changes {before['state']} to {after['state']}"
            )
            advice = "--discard the earlier steps, and give the RESTART as --input"
            return [Reason(Kind.WRONG_ENSEMBLE, fact, advice, "invalid")]
    return []


def list_doubts(notices: Iterable[Mapping[str, str]]) -> list[Reason]:
    """Return the reasons among some notices. Each restart repeats them, so a kind counts once."""
    by_kind = {x["kind"]: x for x in notices if x["subject"] == "doubt"}
    return [
        restored(x["fact"], x["level"], kind).but(advice=x["advice"]) for kind, x in by_kind.items()
    ]


# --------------------------------------------------------------------------------------------------
# The models that the clients of an i-PI run have served, and the signs that there were several.

MODEL_KEY = "quorum_model"
_MODEL = re.compile(r"(.*), SHA-256 (\w*), .*")
_STEP = re.compile(rf"\s*#EXTRAS\({MODEL_KEY}\)# Step:\s*(\d+)")
_OUTSIDE = "; outside the data: "  # between the model and its extrapolation warning
_FEWEST_FRAMES = 10
_FEWEST_INDEPENDENT = 50
_GAP_IN_DEVIATIONS = (
    6.0  # width of an empty range of energies, in standard deviations of those beside it
)
_JUMP = 100.0  # of the conserved energy, over the lower quartile of its changes
_ROUNDING = 1e-6  # relative, for models in single precision


def name_model(name: str, digest: str, conditions: str) -> str:
    """Return the ASCII text with which a client identifies its model under `MODEL_KEY`.

    Args:
        name: path of the model file, of which only the file name is kept.
        digest: SHA-256 of that file.
        conditions: settings of the client that must also agree for two models to count as equal.
    """
    return f"{ascii(os.path.basename(name))[1:-1]}, SHA-256 {digest}, {conditions}"


def mark_outside(value: str, finding: str) -> str:
    """Append the extrapolation warning `finding` to a text from `name_model`, in ASCII."""
    return value + _OUTSIDE + finding.replace("Å", "Angstrom").encode("ascii", "replace").decode()


def identify_model(value: str) -> str:
    """Return the digest and conditions in a text from `name_model`, equal for model copies."""
    return value.partition(_OUTSIDE)[0].rpartition(", SHA-256 ")[2]


def add_findings(
    run: Run, forces: Sequence[Force], committee_unit: str, systems: Sequence[IpiSystem]
) -> Run:
    """Add to a run the models that its clients served, and the doubts that i-PI's files raise.

    Args:
        forces: the forces of the run's system.
        committee_unit: energy unit of the files with the member energies.
        systems: all systems of the input.
    """
    notices = read_notices(run.table.files)
    doubts = [*list_doubts(notices), *judge_states(notices, int(run.steps[0]))]
    served = _list_noticed_models(notices, int(run.steps[0]))
    if not served and (written := _read_written_models(run)):
        served = [_keep_distinct([x.partition(_OUTSIDE)[0] for _, x in written])]
        run = replace(run, departures=run.departures or _find_departures(written))
    for models in (x for x in served if len(x) > 1):
        fact = f"clients have served different models ({' and '.join(models)})"
        advice = "run again with one, or --discard the steps before the last one began"
        doubts.append(Reason(Kind.OTHER_POTENTIAL, fact, advice, "invalid"))
    is_direct = bool(forces) and all(x.model for x in forces if x.has_members)
    if run.committee_paths and not (served or run.table.models or is_direct):
        advice = (
            "if so, run again with one; `quorum i-pi` compares them, and plain i-PI names them in "
            f"<trajectory extra_type='{MODEL_KEY}'> extras"
        )
        for sign in list(_list_signs_of_several_models(run, committee_unit))[:1]:
            fact = f"{sign}, as if clients had served different models"
            doubts.append(Reason(Kind.OTHER_POTENTIAL, fact, advice))
        if not notices:  # `quorum i-pi` has compared all clients that name their model
            sampling = run.sampling.add_unsupported(_find_shared_sockets(forces, systems))
            doubts += (x for x in sampling.list_reasons() if x not in run.doubts)
            run = replace(run, sampling=sampling)
    matches = (_MODEL.fullmatch(x) for models in served for x in models)
    names = run.table.models or {x[2]: x[1] for x in matches if x}
    doubts_now = (*run.doubts, *doubts)
    return replace(run, table=replace(run.table, models=names), doubts=doubts_now)


def _find_shared_sockets(
    forces: Sequence[Force], systems: Sequence[IpiSystem]
) -> Iterator[Unsupported]:
    """Yield a finding for each <ffsocket> among `forces` that several of the `systems` use.

    Their clients may have had different models. Each system keeps its client, so no jump in the
    energy would show this.
    """
    for force in (x for x in forces if x.has_clients):
        if sum(any(x.name == force.name for x in system.forces) for system in systems) > 1:
            yield Unsupported(
                "clients",
                f"the systems may have had different models at <ffsocket> {force.name}",
                f"run with `quorum i-pi`, or add <trajectory extra_type='{MODEL_KEY}'> extras",
            )


def _keep_distinct(values: Sequence[str]) -> list[str]:
    """Keep one of the texts from `name_model` for each distinct model, whatever its file name."""
    return [*{identify_model(x): x for x in values}.values()]


def _list_noticed_models(notices: Sequence[Mapping[str, str]], first_step: int) -> list[list[str]]:
    """Return, for each force field, the distinct models that clients served from `first_step` on.

    `notices` are those of `quorum i-pi`. The model that was in use at that step is included.
    """
    models: dict[str, list[str]] = {}
    for notice in (x for x in notices if x["subject"] == "client"):
        earlier = models.get(notice["field"], []) if int(notice["step"]) > first_step else []
        models[notice["field"]] = [*earlier, notice["model"]]
    return [*map(_keep_distinct, models.values())]


def _find_departures(written: Sequence[tuple[int, str]]) -> tuple[Departure, ...]:
    """Return the stretches of steps in which the model warned of extrapolation on any bead.

    `written` has pairs of a step and the text of the extras `MODEL_KEY`, for all beads.
    """
    findings: dict[int, str] = {}
    for step, value in sorted(written):
        findings[step] = findings.get(step) or value.partition(_OUTSIDE)[2]
    return of_frames(np.array([*findings]), [*findings.values()])


def _read_written_models(run: Run) -> list[tuple[int, str]]:
    """Return (step, text) for each entry of the extras `MODEL_KEY` at the steps of a run.

    The extras files are sought beside the properties files. The list is empty if there are none.
    """
    values: list[tuple[int, str]] = []
    steps = {*run.steps.tolist()}
    for properties in map(Path, run.table.files):
        for path in sorted(properties.parent.glob(f"{glob.escape(properties.stem)}.*_[0-9]*")):
            values += [x for x in _read_models(path).items() if x[0] in steps]
    return values


def _read_models(path: Path) -> dict[int, str]:
    """Map each step to its model's text in a `MODEL_KEY` extras file; {} for any other file."""
    if not path.is_file():
        return {}
    with open(path, "rb") as file:
        if not _STEP.match(file.readline(200).decode(errors="replace")):
            return {}
    models = {}
    step = 0
    for line in text_lines(path, "i-PI"):
        if match := _STEP.match(line):
            step = int(match[1])
        elif _MODEL.fullmatch(line.strip()):
            models[step] = line.strip()  # a restart writes some steps again
    return models


def _list_signs_of_several_models(run: Run, committee_unit: str) -> Iterator[str]:
    """Yield a phrase for each feature of the energies that suggests clients with different models.

    These are beads whose energies differ systematically, energies in two distant groups, and a jump
    in the conserved energy. `committee_unit` is the energy unit of the files of member energies.
    """
    if len(run.steps) < _FEWEST_FRAMES:
        return
    least_eV = 1e-3 * run.kT_eV + _ROUNDING * float(np.abs(run.energies_eV).max())
    paths = run.committee_paths[: run.n_beads]
    if len(paths) > 1:  # all beads of a ring polymer have the same distribution
        first_eV = _read_bead(run, paths[0], committee_unit)
        for path in paths[1:]:
            if are_unequal(_read_bead(run, path, committee_unit) - first_eV, least_eV):
                yield f"the beads in {paths[0]} and {path} differ systematically in their energies"
                return
    mean_eV = run.energies_eV.mean(axis=1)
    has_two_groups = _has_gap(mean_eV, max(run.kT_eV, least_eV))
    # two phases differ in their mean energy too
    if not has_two_groups and any(_has_gap(x - mean_eV, least_eV) for x in run.energies_eV.T):
        yield "the differences between the members form two groups that lie far apart"
    is_one_chain = (np.diff(run.replicas) == 0) & (np.diff(run.steps) == run.stride)
    if run.table.has("conserved") and is_one_chain.sum() >= _FEWEST_FRAMES:
        jumps_eV = np.abs(np.diff(run.table.energy_eV("conserved")))[is_one_chain]
        changes_eV = np.abs(np.diff(mean_eV))[is_one_chain]
        k = int(jumps_eV.argmax())
        is_jump = jumps_eV[k] > max(_JUMP * np.quantile(jumps_eV, 0.25), run.kT_eV, least_eV)
        if is_jump and changes_eV[k] > jumps_eV[k] / 2 - _GAP_IN_DEVIATIONS * np.median(changes_eV):
            step = run.steps[1:][is_one_chain][k]
            yield f"the conserved energy jumps by {jumps_eV[k]:.3g} eV before step {step}"
    elif not run.exchange and has_two_groups:
        yield "the energies form two groups that lie far apart"


def _read_bead(run: Run, path: str, unit: str) -> Array:
    """Read one bead's mean member energy and each member's deviation from it, in eV.

    `path` is the bead's extras file, in the energy unit `unit`. Only steps of `run` are kept. The
    result has the shape (n_frames, 1 + n_members), with the mean first.
    """
    steps, energies_eV = read_committee(path, unit=unit)
    energies_eV = energies_eV[np.isin(steps, run.steps)]
    mean_eV = energies_eV.mean(axis=1, keepdims=True)
    return np.hstack([mean_eV, energies_eV - mean_eV])


def are_unequal(differences_eV: Array, least_eV: float) -> bool:
    """Return whether any column of energy differences stays away from 0, on one side or both.

    Args:
        differences_eV: shape (n_frames, n_columns).
        least_eV: offsets and gaps up to this size are ignored.
    """
    if len(differences_eV) < _FEWEST_FRAMES:
        return False
    for column in differences_eV.T:
        variance = variance_of_mean(column)
        # the error of a short series is too uncertain for a test
        is_long = _FEWEST_INDEPENDENT * variance < column.var()
        limit_eV = (
            max(_GAP_IN_DEVIATIONS * np.sqrt(variance), column.std() / 4)
            if is_long
            else 3 * column.std()
        )
        if abs(column.mean()) > max(limit_eV, least_eV):
            return True
        if _has_gap(np.append(np.abs(column), np.zeros(_FEWEST_FRAMES)), least_eV):
            return True
    return False


def _has_gap(values_eV: Array, least_eV: float) -> bool:
    """Return whether values form two groups with a wide empty range between them.

    Each group has at least five values. The range must exceed both `least_eV` and six standard
    deviations of either group.
    """
    ordered_eV = np.sort(values_eV)
    n_least = _FEWEST_FRAMES // 2
    gaps_eV = np.diff(ordered_eV)[n_least - 1 : 1 - n_least]
    k = n_least + int(gaps_eV.argmax())
    spread_eV = max(ordered_eV[:k].std(), ordered_eV[k:].std())
    return bool(gaps_eV.max() > max(_GAP_IN_DEVIATIONS * spread_eV, least_eV))
