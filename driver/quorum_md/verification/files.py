"""Single points from files and folders of results. A file that has failed costs its own point."""

import glob
import itertools
import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ase import Atoms

from ..base.reasons import Reason
from ..base.text import lines_of
from ..errors import QuorumError, few, warn
from ..models.dft.electrons import RECORDED_KEYS, WIDTH_SETTINGS, read_smearing, record_output
from ..models.dft.inputs import FINER_MESH, PURPOSE, USED_K_POINTS, describe_k_points
from ..models.dft.jobs import INPUT
from ..structures.dft_outputs import failure_of, has_result
from ..structures.dft_steps import SETTINGS_KEY, format_of_file, mixed_settings
from ..structures.labels import has_energy, take_results
from ..structures.read import read_without_options
from ..structures.training_sets import dpdata_format
from .order import add_pushed
from .sample import Sample

_OF_DFT = (*RECORDED_KEYS, PURPOSE, USED_K_POINTS)  # keys in `info` that describe a calculation
_OF_RESULTS = (".extxyz", ".xyz", ".traj")  # in a folder, these count if they have energies
# the k-points in an OUTCAR, in vasprun.xml, and in the outputs of pw.x, FHI-aims and CP2K
_K_POINTS = re.compile(
    r"(?:NKPTS =|name=\"divisions\" *>|number of k points=|Found k-point grid:"
    r"|BRILLOUIN\| K-Point grid)((?: +\d+)+)"
)


class _Given(NamedTuple):
    """A structure among the results."""

    file: str
    name: str  # for messages
    atoms: Atoms
    failure: str  # why it is no single point; "" if it is one


def files_among(parts: Sequence[Any]) -> list[str]:
    """The paths among results that may be paths or structures."""
    return [str(part) for part in parts if not isinstance(part, Atoms)]


def take(samples: Sequence[Sample], results: Any) -> str:
    """Give samples the results in files, folders or structures, and those that have failed.

    Returns:
        The files as words of a command.
    """
    parts = [results] if isinstance(results, str | os.PathLike | Atoms) else list(results)
    files = [file for path in files_among(parts) for file in _files_in(path)]
    structures = [part for part in parts if isinstance(part, Atoms)]
    _check_computed("dft", structures)
    given = _judged("dft", structures)
    unread: dict[str, QuorumError] = {}
    for file in files:
        try:
            frames = read_without_options(file)
            _check_computed(file, frames)
        except QuorumError as error:
            unread[file] = error
            continue
        output = Path(file) if len(frames) == 1 and format_of_file(file) else None
        for atoms in frames:
            if output or SETTINGS_KEY not in atoms.info:
                record_output(atoms, output)
        _label(file, frames)
        given += _judged(file, frames)
    if unread and not given:
        raise next(iter(unread.values()))
    for file, fault in unread.items():
        warn(f"left out: {fault}")
        if len(samples) == 1:  # else its sample is not known
            samples[0].failed[file] = None
    _distribute(samples, _without_forces(given) if samples[0].model else given)
    return as_words(files)


def _files_in(path: str) -> list[str]:
    """The files of results at or below a path; raises `QuorumError` if a folder has none."""
    if not os.path.isdir(path) or dpdata_format(path):
        return [path]
    kinds = {file: format_of_file(file) for file in sorted(Path(path).rglob("*")) if file.is_file()}
    # VASP writes each result twice, and vasprun.xml has more digits
    twice = {file.with_name("OUTCAR") for file, kind in kinds.items() if kind == "vasp-xml"}
    files = [str(x) for x, kind in kinds.items() if x not in twice and (kind or _has_results(x))]
    done = {Path(file).parent for file in files}
    if files and (
        idle := [str(x.parent) for x in kinds if x.name == INPUT and x.parent not in done]
    ):
        warn(f"{few(idle)}: has an input but no output, and is left out")
    if not files:
        raise QuorumError(
            f"--dft: {path} has no output of VASP, Quantum ESPRESSO, CP2K or FHI-aims, and no "
            "extended XYZ with energies; run the calculations, or name their files"
        )
    return files


def _has_results(file: Path) -> bool:
    if file.suffix in _OF_RESULTS and "-pos-" not in file.name and "-frc-" not in file.name:
        with suppress(QuorumError):
            return has_energy(read_without_options(file, "0")[0])
    return False


def as_words(files: Sequence[str]) -> str:
    """The names of files, or a pattern of the shell if one finds just these."""
    levels = zip(*(Path(file).parts for file in files), strict=False)
    parts = [own[0] if len({*own}) == 1 else f"*{Path(own[0]).suffix}" for own in levels]
    pattern = os.path.join("", *parts)
    return pattern if len(files) > 3 and {*glob.glob(pattern)} == {*files} else " ".join(files)


def _check_computed(file: str, frames: Sequence[Atoms]) -> None:
    """Raise `QuorumError` for structures that DFT has not tried, such as those that -o wrote."""
    if frames and all(has_result(x) and not has_energy(x) for x in frames):
        raise QuorumError(f"{file}: has no energy; compute it, and give the results")


def _label(file: str, frames: Sequence[Atoms]) -> None:
    """Give the structures of a file their results in eV and Å; the useless ones keep none."""
    usable = [x for x in frames if has_result(x) and has_energy(x)]
    if usable:
        take_results(usable, file)  # it removes those whose energy has the weight 0
    kept = {*map(id, usable)}
    for atoms in frames:
        if has_result(atoms) and id(atoms) not in kept:
            atoms.calc = None


def _judged(file: str, frames: Sequence[Atoms]) -> list[_Given]:
    """The structures of a file, each with its failure if it has no converged energy."""
    given = []
    for k, atoms in enumerate(frames):
        has_energy = atoms.calc is not None and "energy" in atoms.calc.results
        failure = failure_of([atoms]) or ("" if has_energy else "it has no energy")
        name = f"{file}: structure {k}" if len(frames) > 1 else file
        given.append(_Given(file, name, atoms, failure))
    return given


def _without_forces(given: Sequence[_Given]) -> list[_Given]:
    """Count results without forces as failed if most have them: the fit needs those of all."""
    lacking = [not x.failure and "forces" not in x.atoms.calc.results for x in given]
    if 2 * sum(lacking) >= sum(not x.failure for x in given):
        return [*given]
    failure = "it has no forces, unlike the others"
    return [
        x._replace(failure=failure) if own else x for x, own in zip(given, lacking, strict=True)
    ]


def _distribute(samples: Sequence[Sample], given: Sequence[_Given]) -> None:
    """Add each result to the sample of its frame. A frame fails if it has no good result."""
    frames = [x.atoms.copy() if x.failure else x.atoms for x in given]
    found = [*zip(*(sample.find(frames) for sample in samples), strict=True)]
    pairs = sorted(zip(given, found, strict=True), key=lambda pair: bool(pair[0].failure))
    good = [x for x, places in pairs if any(places) and not x.failure]
    unknown = [x for x, places in pairs if not any(places) and not x.failure]
    for sample in samples:
        are_pushed = add_pushed(sample, [x.atoms for x in unknown])
        good += itertools.compress(unknown, are_pushed)
        unknown = [x for x, is_pushed in zip(unknown, are_pushed, strict=True) if not is_pushed]
    if unknown:
        _refuse_or_warn(samples[0], unknown, len(good))
    is_thermal = all(
        (smearing := read_smearing(result.atoms)) and smearing.is_thermal(sample.kT_eV)
        for result, places in pairs
        for sample, place in zip(samples, places, strict=True)
        if place and not result.failure
    )
    ignored = WIDTH_SETTINGS if is_thermal else ()  # cells may differ in their temperature
    doubts = mixed_settings([x.atoms for x in good], [x.file for x in good], ignored)
    for sample in samples:
        sample.doubts += doubts
    for k, sample in enumerate(samples):
        sample.doubts += _judge_k_points([x for x, at in pairs if at[k] and not x.failure])
    for own, places in pairs:
        keys = [(x, place) for x, place in zip(samples, places, strict=True) if place]
        if not own.failure:
            for sample, (key, result) in keys:
                result.info |= {x: own.atoms.info[x] for x in _OF_DFT if x in own.atoms.info}
                _add_once(sample, key, result, own.name)
        elif not any(sample.single(key) for sample, (key, _) in keys):
            warn(f"{own.name}: is left out, as {own.failure}")
            for sample, (key, _) in keys:
                sample.fail(key, own.name)


def _judge_k_points(given: Sequence[_Given]) -> list[Reason]:
    """Return a doubt if the results of one cell state different k-points."""
    usual = [x for x in given if x.atoms.info.get(PURPOSE) != FINER_MESH]
    stated = [Atoms(info={SETTINGS_KEY: _state_k_points(x)}) for x in usual]
    return mixed_settings(stated, [x.file for x in usual])


def _state_k_points(given: _Given) -> str:
    """Return the k-points of a result in the form of `SETTINGS_KEY`; "" if it does not say them."""
    if kind := format_of_file(given.file):
        matches = map(_K_POINTS.search, lines_of(given.file, "an output of DFT"))
        numbers = next((x[1].split() for x in matches if x), ["1"] * 3 if kind == "cp2k" else [])
        name = "the number of k-points" if len(numbers) == 1 else "the mesh of k-points"
        return f"{name}: {'x'.join(numbers)}" if numbers else ""
    mesh = (describe_k_points(given.atoms) | given.atoms.info).get(USED_K_POINTS)
    return f"the mesh of k-points: {mesh}" if mesh else ""


def _refuse_or_warn(sample: Sample, unknown: Sequence[_Given], n_known: int) -> None:
    """Report results that are of no frame. Only a diagram may have some that it no longer needs."""
    if not sample.is_of_diagram:
        raise QuorumError(
            f"{unknown[0].name} is none of the frames of {sample.name} that are averaged; give the "
            "run and the options with which -o wrote it, and do not let DFT move the atoms"
        )
    text = (
        f"{few(x.file for x in unknown)}: {len(unknown)} of {len(unknown) + n_known} structures "
        "are of no cell that the diagram now needs"
    )
    if not n_known:
        advice = "give the same --atoms as for -o, or let -o write new ones"
        raise QuorumError(f"{text}; {advice}, and do not let DFT move the atoms")
    warn(f"{text}; they are left out")


def _add_once(sample: Sample, key: int, result: Atoms, where: str) -> None:
    """Add a result; one that is there already must be the same."""
    before = sample.single(key)
    sample.add(key, result)
    now = sample.single(key)
    if before and now and (gap_eV := abs(before.energy_eV - now.energy_eV)) > 0.1 * sample.kT_eV:
        raise QuorumError(
            f"{where} is given twice, with energies {gap_eV:.2g} eV apart; give results of one "
            "setting of DFT"
        )
