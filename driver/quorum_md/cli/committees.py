"""``quorum fit``, ``import``, ``calibrate``, ``baseline``, ``electrons``: files of committees."""

import argparse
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

from ..averages import reliability
from ..base.checks import WORKERS, at_least, at_most, expect
from ..base.outputs import TrainingFile
from ..errors import QuorumError, warn
from ..figures import save as save_figure
from ..figures.quality import draw_parity, reliability_figure
from ..models.calculators import elemental_crystal
from ..models.calibrate import calibrate
from ..models.checks.stability import examine
from ..models.committee import assemble, converted, save
from ..models.compiled import open_file, parameters_of
from ..models.data_range import as_metadata
from ..models.density.fit import FitOptions, fit_potential
from ..models.density.properties import SCALE_KEY, fit_property, single_member
from ..models.density.property_data import read_labelled
from ..models.density.tensors import fit_tensor
from ..models.density.training import Training
from ..models.electrons import with_hot_electrons
from ..models.load import find_model
from ..models.metatomic import MetatomicPotential
from ..models.potential import WeightedBaseline, composition_offsets, parse_offsets
from ..structures.dft_outputs import failure_of
from ..structures.label_units import convert_lengths
from ..structures.labels import is_free_atom, take_results
from ..structures.lengths import length_mistake, usual_distance
from ..structures.read import read_frames
from . import write_report
from .structures import unsaid

_ROBUST = (
    "α gives little weight to a few large errors, and also counts energy differences, so the rms z "
    "need not be 1; calibrating again does not change that"
)


def run_fit(args: argparse.Namespace) -> None:
    out = Path(args.output)
    _check_tensor_options(args)
    if args.property is not None:
        return _fit_property(args, out)
    at_least("--threads", 1 if args.threads is None else args.threads)
    at_most("--threads", args.threads or 1, WORKERS)
    say = partial(print, file=sys.stderr if args.json == "-" else sys.stdout)

    def read(path: str, needs_energy: bool = False) -> list[Atoms]:
        frames = read_frames(path, **unsaid(args))
        is_one_of_many = path != args.held_out and len(args.data) + len(args.add) > 1
        if is_one_of_many and (failure := failure_of(frames)):
            warn(f"{path}: is left out, as {failure}")
            return []
        keys = args.energy_key, args.forces_key
        names = take_results(frames, path, *keys, stress=args.stress, needs_energy=needs_energy)
        say(f"{path}: {len(frames)} structures with {', '.join(names)}")
        return frames

    is_given = isinstance(args.charges, str)
    charges = parse_offsets(args.charges, "--charges") if is_given else args.charges
    state = TrainingFile(f"{out}.training")
    state.check()
    settings: dict[str, Any] = vars(args) | {"n_partners": min(args.n_partners, args.n_mixed)}
    if args.epochs is None:  # with few data, many epochs make the members overconfident
        settings["epochs"] = 30 if args.fine_tune else 100
    training, options = (
        {f.name: settings[f.name] for f in fields(kind) if f.name in settings}
        for kind in (Training, FitOptions)
    )
    data, added = ([(x, a) for x in paths for a in read(x)] for paths in (args.data, args.add))
    frames = [atoms for _, atoms in data]
    result = fit_potential(
        frames,
        held_out=read(args.held_out, needs_energy=True) if args.held_out else None,
        added=[atoms for _, atoms in added],
        files=[path for path, _ in (*data, *added)],
        threads=args.threads,
        shown=True,
        kept_state=state,
        charges=charges,
        last_layer=args.last_layer,
        training=Training(**training),
        **options,
    )
    result.save(out)
    say(result.table())
    if result.charges_e:
        say(f"Charges in e: {', '.join(f'{x} {q:+.4f}' for x, q in result.charges_e.items())}")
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
        sanity = examine(saved, frames, elements=saved.species, seconds=math.inf)
        say(sanity.conclusion())
        report["sanity"] = sanity.numbers()
    for doubt in result.doubts:
        say(f"doubtful: {doubt}")
    write_report(args.json, report)


def _check_tensor_options(args: argparse.Namespace) -> None:
    for key in ("property_unit", "formal_charges", "centres"):
        if getattr(args, key) and args.kind is None:
            raise QuorumError(f"--{key.replace('_', '-')}: needs --as, such as --as dipole")
    if args.kind is not None and args.property is None:
        raise QuorumError("--as: needs --property, the name of the labels in the file")
    for key in ("features", "axis"):
        if getattr(args, key) and args.kind is not None:
            raise QuorumError(f"--{key}: is not used with --as {args.kind}; leave it out")


def _fit_property(args: argparse.Namespace, out: Path) -> None:
    if args.features is None and args.kind is None:
        raise QuorumError(
            "--property: needs --features, a potential of quorum fit for these atoms, or --as for "
            "a vector or tensor"
        )
    if args.charges is not False:
        advice = "a dipole takes --formal-charges" if args.kind else "leave it out with --property"
        raise QuorumError(f"--charges: belongs to a fit of energies; {advice}")
    for key in ("held_out", "fine_tune", "epochs", "plot", "json"):
        if getattr(args, key) is not None:
            option = key.replace("_", "-")
            raise QuorumError(f"--{option}: is not used with --property; leave it out")
    stated, paths = unsaid(args), (*args.data, *args.add)
    frames = [x for path in paths for x in read_labelled(path, args.property, args.kind, **stated)]
    options = {"n_members": args.n_members, "seed": args.seed}
    if args.kind is None:
        fit = fit_property(args.features, frames, args.property, axis=args.axis, **options)
    else:
        options |= {"unit": args.property_unit, "centres": args.centres, "cutoff_A": args.cutoff_A}
        if args.formal_charges:
            pairs = (part.split("=") for part in args.formal_charges.split(","))
            options["formal_charges"] = {name: float(charge) for name, charge in pairs}
        fit = fit_tensor(frames, args.property, args.kind, **options)
    save(fit.model, out)
    print(fit.labels)
    fraction = float(np.sqrt((fit.errors**2).mean() / max((fit.size**2).mean(), 1e-300)))
    percent = f"{100 * fraction:.2g}" if fraction < 0.1 else f"{100 * fraction:.0f}"
    print(
        f"{out}: {args.property}, {args.n_members} members, fitted to {len(frames)} structures; "
        f"off by {percent} % of what it varies by, on structures left out one by one"
    )
    if args.kind is None and len(fit.size) in (3, 6, 9) and args.axis is None:
        print(
            f"its {len(fit.size)} numbers do not turn with the structure; if they should, see --as"
        )


def _write_member(path: Path, number: int, scale: float | None, out: Path) -> None:
    """Write one member of a metatomic file as a potential by itself."""
    committee = MetatomicPotential(path)
    factor = None
    if parameters_of(committee) is None:
        expect(scale is None, "--scale", scale, "it only for a file of quorum fit")
        assemble([committee], out, description=f"member {number} of {path.name}", member=number)
    else:
        member = single_member(path, number, scale)
        metadata = member.metadata()
        metadata.extra = metadata.extra | as_metadata(committee.data_range, 0.0)
        save(member, out)
        factor = metadata.extra.get(SCALE_KEY)
    print(f"{out}: member {number} of {path}, counted from 0; c_members[{number + 1}] in LAMMPS")
    if factor:
        print(f"its deviation is scaled by {factor}; `quorum transport` undoes that")


def run_import(args: argparse.Namespace) -> None:
    """Join models in one file, or extract one member, and describe the result."""
    out = Path(args.output)
    paths = [find_model(m) for m in args.models]
    if python := [path for path in paths if path.suffix == ".py"]:
        raise QuorumError(
            f"{python[0]}: members in Python cannot be imported; give this file itself as the model"
        )
    scale = args.scale
    expect(scale is None or args.member is not None, "--scale", scale, "it with --member")
    if args.member is not None:
        expect(len(paths) == 1, "--member", args.models, "one file")
        _write_member(paths[0], args.member, scale, out)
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
    options = {
        name: getattr(args, name)
        for name in ("data", "energy_key", "forces_key", "device", "extensions")
    }
    calibration = calibrate(args.model, args.heldout, args.output, **options, **unsaid(args))
    n_structures, n_members = calibration.members_eV.shape
    print(*calibration.notes, calibration.table, sep="\n")
    print(f"{args.output}: {n_members} members, calibrated on {n_structures} structures")
    if args.plot is None:
        return
    results = calibration.reliabilities()
    save_figure(reliability_figure(results, unit="meV per atom"), args.plot)
    print(f"\n{reliability.group_table(results[-1][1])}")
    if not (whole := results[-1][1].groups[0]).low <= 1 <= whole.high:
        print(_ROBUST)
    print(f"{args.plot}: figure")


def run_baseline(args: argparse.Namespace) -> None:
    """Write a committee and a baseline potential in one file."""
    weighting = WeightedBaseline(args.sigma, args.correction)
    if args.offsets and args.align:
        raise QuorumError("baseline: got --offsets and --align; expected one of them")
    if args.correction and args.align:  # differences have no zeros of energy to align
        raise QuorumError("baseline: got --correction and --align; leave out --align")
    for option in () if args.align else ("elements", "units", "cell"):
        if getattr(args, option) is not None:
            warn(f"--{option}: is not used without --align; leave it out")
    paths = [find_model(args.model), find_model(args.baseline)]
    out = Path(args.output)
    committee, _ = parts = [MetatomicPotential(p, extensions=args.extensions) for p in paths]
    if committee.n_members < 2 and not args.correction:  # a spread of 0 switches the baseline off
        raise QuorumError(f"{paths[0]} has 1 member; expected a committee")
    offsets = parse_offsets(args.offsets or "")
    if args.align:
        frames = read_frames(args.align, **unsaid(args))
        for atoms in frames:
            convert_lengths(atoms, args.align)
        if mistake := length_mistake(usual_distance(frames)):
            warn(f"{args.align}: {mistake}")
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
