"""``quorum fit``, ``import``, ``calibrate``, ``baseline``, ``electrons``: files of committees."""

import argparse
import json
import math
import os
import sys
import tempfile
from contextlib import suppress
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any

# threads that spin while waiting take cores from the others; torch reads this when it is imported
os.environ.setdefault("OMP_WAIT_POLICY", "passive")

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers

from ..arrays import Array
from ..averages import reliability
from ..checks import at_least, expect
from ..errors import QuorumError, progress, warn
from ..figures import save as save_figure
from ..figures.quality import draw_parity, reliability_figure
from ..models._data_range import as_metadata
from ..models._sanity import examine
from ..models.calculators import elemental_crystal
from ..models.committee import assemble, converted, save
from ..models.compiled import compiled, open_file
from ..models.density.fit import FIT_KEY, FitOptions, fit_potential
from ..models.density.properties import fit_property, single_member
from ..models.density.training import Training
from ..models.electrons import with_hot_electrons
from ..models.load import find_model
from ..models.metatomic import SEEN_KEY, MetatomicPotential
from ..models.potential import WeightedBaseline, composition_offsets, parse_offsets
from ..outputs import TrainingFile
from ..structures.consistency import better_unit
from ..structures.labels import digest_of, groups_of, is_free_atom, take_results
from ..structures.read import read_frames
from . import write_report

_SANITY_S = 1.5  # most time for the dimers after a fit, and again for the hot run


def run_fit(args: argparse.Namespace) -> None:
    out = Path(args.output)
    if args.property is not None:
        return _fit_property(args, out)
    at_least("--threads", 1 if args.threads is None else args.threads)
    say = partial(print, file=sys.stderr if args.json == "-" else sys.stdout)

    def read(path: str) -> list[Atoms]:
        frames = read_frames(path)
        keys = args.energy_key, args.forces_key
        names = take_results(frames, path, *keys, stress=args.stress)
        say(f"{path}: {len(frames)} structures with {', '.join(names)}")
        return frames

    state = TrainingFile(f"{out}.training")
    state.check()
    settings: dict[str, Any] = vars(args) | {"n_partners": min(args.n_partners, args.n_mixed)}
    if args.epochs is None:  # with few data, many epochs make the members overconfident
        settings["epochs"] = 30 if args.fine_tune else 100
    training, options = (
        {f.name: settings[f.name] for f in fields(kind) if f.name in settings}
        for kind in (Training, FitOptions)
    )
    frames = [atoms for path in args.data for atoms in read(path)]
    result = fit_potential(
        frames,
        held_out=read(args.held_out) if args.held_out else None,
        added=[atoms for path in args.add for atoms in read(path)],
        threads=args.threads,
        shown=True,
        kept_state=state,
        training=Training(**training),
        **options,
    )
    result.save(out)
    say(result.table())
    if args.plot is not None and result.n_held_out:
        draw_parity(result.energies_eV, result.forces_eV_A, args.plot)
    elif args.plot is not None:
        warn(f"{args.plot} is not drawn: there are no held-out structures")
    Path(state).unlink(missing_ok=True)
    say(
        f"{out}: {args.n_members} members, fitted to {result.n_train} structures in "
        f"{result.duration_s / 60:.1f} min, {result.n_held_out} held out"
    )
    report = result.numbers()
    if out.is_file():  # a pipe cannot be read again
        saved = open_file(out)
        sanity = examine(saved, frames, elements=saved.species, seconds=_SANITY_S)
        say(sanity.conclusion())
        report["sanity"] = sanity.numbers()
    write_report(args.json, report)


def _fit_property(args: argparse.Namespace, out: Path) -> None:
    if args.features is None:
        raise QuorumError("--property: needs --features, a potential of quorum fit for these atoms")
    frames = [atoms for path in (*args.data, *args.add) for atoms in read_frames(path)]
    options = {"n_members": args.n_members, "seed": args.seed, "axis": args.axis}
    fit = fit_property(args.features, frames, args.property, **options)
    save(fit.model, out)
    fraction = float(np.sqrt((fit.errors**2).mean() / max((fit.size**2).mean(), 1e-300)))
    print(
        f"{out}: {args.property}, {args.n_members} members, fitted to {len(frames)} structures; "
        f"off by {100 * fraction:.0f} % of what it varies by, on structures left out one by one"
    )


def run_import(args: argparse.Namespace) -> None:
    """Join models in one file, or extract one member, and describe the result."""
    out = Path(args.output)
    paths = [find_model(m) for m in args.models]
    if args.member is not None:
        expect(len(paths) == 1, "--member", args.models, "one file")
        member = single_member(paths[0], args.member)
        metadata = member.metadata()
        metadata.extra = as_metadata(MetatomicPotential(paths[0]).data_range, 0.0)
        save(member, out)
        print(f"{out}: member {args.member} of {paths[0]}")
        return
    if len(paths) < 2 and args.head is None and paths[0].suffix == ".pt":
        raise QuorumError(f"{paths[0]} is a metatomic file already; expected at least two to join")
    with tempfile.TemporaryDirectory() as folder:
        parts = []
        for k, path in enumerate(paths):
            if path.suffix == ".pt":
                parts.append(MetatomicPotential(path, extensions=args.extensions, head=args.head))
                continue
            potential, difference = converted(path, Path(folder, str(k)), args.head)
            parts.append(potential)
            if difference is not None:
                print(f"{path}: {difference} from MACE's own calculator")
        names = ", ".join(p.name for p in paths)
        joined = assemble(parts, out, description=f"committee of {names}")
        if len(parts) > 1:
            with suppress(RuntimeError):  # a model may fail for these crystals
                _compare_zeros(parts, joined.species)
    range_A = joined.interaction_range_A
    reach = f"{range_A:g} Å" if math.isfinite(range_A) else "unlimited"
    print(f"{out}: {joined.n_members} members from {len(parts)} files, interaction range {reach}")
    print("next: quorum calibrate", out, "heldout.extxyz -o calibrated.pt")


def _compare_zeros(parts: list[MetatomicPotential], species: tuple[str, ...]) -> None:
    """Warn if the models differ so much for an elemental crystal that their zeros must differ."""
    crystals = [elemental_crystal(atomic_numbers[symbol]) for symbol in species]
    energies = [part.forward(crystals, False).energies_eV.mean(axis=1) for part in parts]
    gaps_eV = np.ptp(energies, axis=0) / [len(atoms) for atoms in crystals]
    if (gap_eV := float(gaps_eV.max())) > 1.0:
        warn(
            f"the models differ by {gap_eV:.1f} eV per atom for {species[gaps_eV.argmax()]}: if "
            "they have different zeros of energy, list them in a Python file with "
            "align_energies = True"
        )


def run_calibrate(args: argparse.Namespace) -> None:
    """Scale the spread to the errors on held-out structures; write the committee, and draw."""
    path, out = find_model(args.model), Path(args.output)
    potential = MetatomicPotential(path, args.device, extensions=args.extensions)
    if potential.n_members <= 3:
        raise QuorumError(f"{path} has {potential.n_members} member(s); expected 4 or more")
    if potential.weighting is not None:
        raise QuorumError(f"{path} has a weighted baseline already; calibrate the committee first")
    frames = read_frames(args.heldout)
    take_results(frames, args.heldout, args.energy_key, forces_key="")
    if 0 < (n_free := sum(map(is_free_atom, frames))) < len(frames):
        warn(f"{args.heldout}: {n_free} isolated atoms are left out")
        frames = [atoms for atoms in frames if not is_free_atom(atoms)]
    energies = np.array([atoms.get_potential_energy() for atoms in frames])
    seen = json.loads(potential.metadata.extra.get(SEEN_KEY, "[]"))
    n_seen = len({digest_of(atoms) for atoms in frames} & set(seen))
    if n_seen:
        warn(
            f"{args.heldout}: {path} was fitted to {n_seen} or more of the {len(frames)} "
            "structures, where errors are smaller than elsewhere; calibrate with others"
        )
    potential.check(frames)
    fast_potential, rows = compiled(potential), []
    with progress(len(frames), "held-out structures", "structures") as bar:
        for atoms in frames:
            rows.append(fast_potential.evaluate([atoms], forces=False)[0].member_energies_eV)
            bar.update(1)
    members = np.array(rows)
    fitted = FIT_KEY in potential.metadata.extra
    numbers = energies, members, fitted
    frames, energies, members = _with_zeros_of(path, args.heldout, frames, *numbers)
    counts = np.array([len(a) for a in frames])
    groups = groups_of(frames)
    formulas = [a.get_chemical_formula() for a in frames]
    squared = reliability.alpha_squared(energies, members, formulas, fitted=fitted)
    if squared < 0:
        warn(
            f"calibration: α² = {squared:.3g} is negative and is set to 0: the spread is far "
            "larger than the errors; refit the members on different subsets of the data"
        )
    alpha = math.sqrt(max(squared, 0.0))
    before = reliability.scores(energies, members, counts, groups)
    after = reliability.scores(energies, reliability.rescaled(members, alpha), counts, groups)
    error = reliability.alpha_error(alpha, members, fitted=fitted)
    description = f"{path.name} with its spread scaled by {alpha:.4g} ± {error:.2g}"
    extra = {
        "quorum:calibration_structures": str(len(frames)),
        "quorum:calibration_file": Path(args.heldout).name,
    }
    options: dict[str, Any] = {"alpha": alpha, "alpha_error": error, "extra": extra}
    assemble([potential], out, description=description, **options)
    print(reliability.report(before, after, alpha, error))
    print(f"{out}: {potential.n_members} members, calibrated on {len(frames)} structures")
    if args.plot is None:
        return
    per_atom = members / counts[:, None]
    reference, spread = 1e3 * (energies / counts), 1e3 * per_atom.std(axis=1, ddof=1)
    mean, n_members = 1e3 * per_atom.mean(axis=1), potential.n_members
    options = {"groups": groups, "fitted": fitted}
    results = [
        (name, reliability.reliability(reference, mean, x * spread, n_members, alpha=x, **options))
        for name, x in (("as given", 1.0), (f"calibrated, α = {alpha:.3g} ± {error:.1g}", alpha))
        if x  # a spread of 0 predicts nothing; the user was warned above
    ]
    save_figure(reliability_figure(results, unit="meV per atom"), args.plot)
    print(f"\n{reliability.group_table(results[-1][1])}\n{args.plot}: figure")


def _with_zeros_of(
    model: Path, data: str, frames: list[Atoms], energies: Array, members: Array, fitted: bool
) -> tuple[list[Atoms], Array, Array]:
    """Return structures, energies (n,) and member energies (n, K) with the same zeros of energy.

    Data of another code may have other energies of the free atoms, which are removed. Raises
    `QuorumError` for energies in another unit or by another method.
    """
    elements = np.unique(np.concatenate([a.numbers for a in frames]))
    composition = np.array([(a.numbers[:, None] == elements).sum(axis=0) for a in frames])
    if unit := better_unit(energies, members.mean(axis=1), composition):
        raise QuorumError(
            f"{data}: energies agree with those of {model} if they are in {unit}; state "
            f"energy_unit={unit} in the file"
        )
    offsets = reliability.element_offsets(composition, energies, members, fitted=fitted)
    if offsets is not None and offsets.differ:
        table = ", ".join(
            f"{symbol} {offset:+.3f}"
            for symbol, offset in zip(Atoms(elements).symbols, offsets.offsets_eV, strict=True)
        )
        print(f"{data}: the free atoms have other energies, which are not errors: {table} eV")
        frames = [atoms for atoms, kept in zip(frames, offsets.kept, strict=True) if kept]
        return frames, offsets.reference_eV, offsets.member_energies_eV
    offset_eV = float(np.median((energies - members.mean(axis=1)) / composition.sum(axis=1)))
    if abs(offset_eV) > 1:
        raise QuorumError(
            f"{data}: energies are {offset_eV:.3g} eV per atom from those of {model}, expected "
            "about 0; give energies by the method that it was fitted to"
        )
    return frames, energies, members


def run_baseline(args: argparse.Namespace) -> None:
    """Write a committee and a baseline potential in one file."""
    weighting = WeightedBaseline(args.sigma, args.correction)
    if args.offsets and args.align:
        raise QuorumError("baseline: got --offsets and --align; expected one of them")
    if args.correction and args.align:  # differences have no zeros of energy to align
        raise QuorumError("baseline: got --correction and --align; leave out --align")
    paths = [find_model(args.model), find_model(args.baseline)]
    out = Path(args.output)
    committee, _ = parts = [MetatomicPotential(p, extensions=args.extensions) for p in paths]
    if committee.n_members < 2 and not args.correction:  # a spread of 0 switches the baseline off
        raise QuorumError(f"{paths[0]} has 1 member; expected a committee")
    offsets = parse_offsets(args.offsets or "")
    if args.align:
        frames = read_frames(args.align)
        # a committee knows little of free atoms
        frames = [atoms for atoms in frames if not is_free_atom(atoms)] or frames
        committee.check(frames)
        species = tuple(s for s in committee.species if any(s in a.symbols for a in frames))
        counts = np.array([[a.symbols.count(s) for s in species] for a in frames], dtype=float)
        total, base = ([p.evaluate(a, forces=False)[0].energy_eV for a in frames] for p in parts)
        offsets = composition_offsets(counts, np.subtract(total, base), species)
        if others := {*committee.species} & {*parts[1].species} - {*species}:
            names = " ".join(sorted(others))
            warn(f"{args.align}: has no {names}: offsets of 0; add structures to use them")
    description = f"{paths[0].name} with weighted baseline {paths[1].name}"
    assemble(parts, out, description=description, weighting=weighting, offsets_eV=offsets)
    print(f"{out}: {committee.n_members} members, baseline error {args.sigma:g} eV")
    if offsets:
        print("offsets/eV per atom: " + ",".join(f"{s}={x:.6f}" for s, x in offsets.items()))


def run_electrons(args: argparse.Namespace) -> None:
    """Write a committee with the free energy of hot electrons in it."""
    out = Path(args.output)
    expect(0 < args.temperature < 1e6, "--temperature", args.temperature, "kelvin above 0")
    valence = parse_offsets(args.valence, "valence")
    expect(all(n >= 0 for n in valence.values()), "--valence", args.valence, "numbers from 0")
    save(with_hot_electrons(args.model, args.dos, args.temperature, valence), out)
    print(f"{out}: {args.model} with electrons at {args.temperature:g} K")
