"""``quorum check``: whether a model is sane, and what it gives for structures."""

import argparse
import math
import os
import sys
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers

from ..base.checks import expect
from ..base.model_notes import listed, notes_in, targets_in
from ..errors import QuorumError, few, warn
from ..figures.sanity import draw_sanity
from ..models import Potential, load_potential
from ..models.calculators import elemental_crystal
from ..models.checks.accuracy import Accuracy, compare
from ..models.checks.derivatives import check_model, check_size, check_stress
from ..models.checks.stability import NOT_SANE, SANE, examine
from ..models.compiled import CompiledPotential
from ..models.gpu_kernel import GpuPotential
from ..models.load import load_quietly
from ..structures.labels import has_energy, is_free_atom, take_results
from ..structures.read import read_frames
from . import write_report
from .start import find_templates
from .structures import unsaid

# above what differences of a smooth energy in double precision leave
FORCE_ERROR_MAX_EV_A = 1e-3
_BONDS_A = 10.0  # per atom: the length over which such an error of the forces adds to the virial
_MOST_DOUBLED = 2000  # atoms


def run_check(args: argparse.Namespace) -> int:
    """Test a model, and print what it is; returns 1 for a verdict that fails."""
    expect(args.seconds > 0, "--seconds", args.seconds, "a number above 0")
    kelvin = args.temperature
    expect(kelvin is None or 0 < kelvin < math.inf, "--temperature", kelvin, "kelvin above 0")
    frames = [] if args.structure is None else read_frames(args.structure, "-1", **unsaid(args))
    for option in ("cell", "units") if args.structure is None else ():
        if getattr(args, option) is not None:
            warn(f"--{option}: is not used without STRUCTURE; leave it out")
    if frames and is_free_atom(frames[0]):  # the last of a set of data, with no force to test
        bound = [x for x in read_frames(args.structure, **unsaid(args)) if not is_free_atom(x)]
        frames = bound[-1:] or frames
    potential = load_potential(args.model, args.device, args.dtype, args.extensions)
    report: dict[str, Any] = {"sha256": potential.digest, "n_members": potential.n_members}

    def show(text: str) -> None:
        if args.json != "-":
            print(text, flush=True)

    if frames:
        report |= _differences(potential, frames[0], args)
    show(_description(potential, report))
    if frames and (args.energy_key or args.forces_key or has_energy(frames[0])):
        try:
            frames, accuracy = _errors(potential, args)
        except QuorumError as error:
            if args.energy_key or args.forces_key:
                raise
            warn(f"{error} (its results are not compared)")
        else:
            report["errors"] = accuracy.numbers()
            show(f"\n{accuracy.table()}")
    elements = None if frames else args.elements
    material = frames or ([] if elements else _shipped_structures(args.model))
    sanity = examine(
        potential, material, elements=elements, temperature_K=kelvin, seconds=args.seconds
    )
    if not frames:
        crystal = material[0] if material else elemental_crystal(atomic_numbers[sanity.elements[0]])
        _warn_of_inconsistency(potential, crystal)
    show(f"\n{sanity.table()}\n\n{sanity.conclusion()}")
    if args.plot is not None:
        draw_sanity(sanity, args.plot)
        show(f"{args.plot}: figure")
    write_report(args.json, report | {"sanity": sanity.numbers()})
    if args.strict:
        return int(sanity.verdict != SANE)
    return int(sanity.verdict == NOT_SANE and not frames)


def _shipped_structures(model: str) -> list[Atoms]:
    """The structure that the package has for one of its models whose elements form no crystal."""
    if model != "water" or Path(model).is_file():
        return []
    return read_frames(find_templates() / "ipi" / "water.xyz")


def _errors(potential: Potential, args: argparse.Namespace) -> tuple[list[Atoms], Accuracy]:
    """All structures of the file whose elements the model knows, and its errors for them."""
    frames = read_frames(args.structure, **unsaid(args))
    take_results(frames, args.structure, args.energy_key, args.forces_key, stress=False)
    present = {symbol for atoms in frames for symbol in atoms.symbols.species()}
    if unknown := present - {*(potential.species or present)}:
        warn(f"{args.structure}: structures with {few(sorted(unknown))} are left out")
        frames = [atoms for atoms in frames if unknown.isdisjoint(atoms.symbols)]
    return frames, compare(potential, frames, args.structure, args.seconds)


def _differences(potential: Potential, atoms: Atoms, args: argparse.Namespace) -> dict[str, Any]:
    """The numbers of `check_model`; warns of forces, stress and size that miss the energy."""
    exact = potential
    if getattr(potential, "dtype", "float64") != "float64":
        exact = load_quietly(args.model, args.device, "float64", args.extensions)
    checked = check_model(potential, exact, atoms)
    allowed_eV_A = FORCE_ERROR_MAX_EV_A
    energies = potential.evaluate([atoms], forces=False)[0].member_energies_eV
    if (energies.astype(np.float32) == energies).any():  # of a calculator in single precision
        allowed_eV_A += 1e-7 * float(np.abs(energies).max()) / 1e-3  # rounding over the step
    if checked["max_force_error_eV_A"] > allowed_eV_A:
        warn(
            f"{potential.name}: forces differ by {checked['max_force_error_eV_A']:.2g} eV/Å from "
            "finite differences of the energy: a mistake, or a kink at the cutoff; run no dynamics"
        )
    error_eV = checked["max_virial_error_eV"] or 0.0
    _warn_of_inconsistency(exact, atoms, error_eV > allowed_eV_A * _BONDS_A * len(atoms))
    return checked


def _warn_of_inconsistency(potential: Potential, atoms: Atoms, is_virial_off: bool = False) -> None:
    """Warn if the stress misses the energy, or if a doubled cell has another energy per atom."""
    of_stress = check_stress(potential, atoms)
    if is_virial_off and not of_stress:
        of_stress = (
            "its stress differs from finite differences of the energy; check the order of its "
            "components and the cutoff, before you use a barostat"
        )
    of_size = check_size(potential, atoms) if len(atoms) <= _MOST_DOUBLED else ""
    for problem in filter(None, (of_stress, of_size)):
        warn(f"{potential.name}: {problem}")


def _description(potential: Potential, checked: dict[str, Any]) -> str:
    """Rows that say what a model is, and what `differences` found if it is in ``checked``."""
    rows = {
        "SHA-256": potential.digest,
        "species": " ".join(potential.species) or "not stated",
        "members": potential.n_members,
    }
    if potential.files[1:]:
        rows["files"] = " ".join(map(os.path.relpath, potential.files))
    if math.isfinite(potential.interaction_range_A):
        rows["interaction range"] = f"{potential.interaction_range_A:g} Å"
    if (charges_e := potential.charges_e) is not None:
        charges = (f"{x} {charges_e[atomic_numbers[x]]:+.6g}" for x in potential.species)
        rows["charges"] = f"{', '.join(charges)} e, with Ewald's sum"
    if (path := getattr(potential, "path", None)) and (targets := targets_in(notes_in(path))):
        rows["tuned to"] = listed(targets)
    rows |= _where_it_runs(potential)
    if "n_atoms" in checked:
        rows |= _of_structure(checked)
    width = max(map(len, rows))
    return "\n".join(f"{name:{width}}  {text}" for name, text in rows.items())


def _of_structure(checked: dict[str, Any]) -> dict[str, Any]:
    """Rows with the numbers of `check_model`."""
    spread, virial = "none: a single model has no model error", "not periodic: not checked"
    if checked["spread_eV"] is not None:
        per_atom_meV = 1e3 * checked["spread_eV"] / checked["n_atoms"]
        spread = f"{checked['spread_eV']:.6f} eV ({per_atom_meV:.3f} meV/atom)"
    if checked["max_virial_error_eV"] is not None:
        virial = f"within {checked['max_virial_error_eV']:.2g} eV of finite differences"
    return {
        "atoms": checked["n_atoms"],
        "energy": f"{checked['energy_eV']:.6f} eV",
        "spread": spread,
        "forces": f"within {checked['max_force_error_eV_A']:.2g} eV/Å of finite differences",
        "virial": virial,
        "time per atom": f"{checked['time_per_atom_us']:.1f} µs (energy and forces)",
    }


def _where_it_runs(potential: Potential) -> dict[str, str]:
    """Rows of `quorum check` that say which code evaluates a model file."""
    if isinstance(potential, CompiledPotential):
        gpu = f", {potential.gpu}" if isinstance(potential, GpuPotential) else ""
        return {"runs in": f"compiled kernel ({potential.dtype}{gpu})"}
    if "torch" not in sys.modules:  # its import takes seconds
        return {}
    from ..models.metatomic import MetatomicPotential

    if not isinstance(potential, MetatomicPotential):
        return {}
    capabilities = potential.model.capabilities()
    energy = capabilities.outputs[potential.output_names[0]]
    units = f"{capabilities.length_unit or '?'}, {energy.unit or '?'}"
    return {"runs in": f"torch ({potential.dtype})", "units in the file": units}
