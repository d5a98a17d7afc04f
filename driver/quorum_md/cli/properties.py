"""``quorum free-energy``, ``transport`` and ``curie``: properties that need more than one run."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ..analysis.free_energy import free_energies_of, scanned_melting_point
from ..analysis.transport import transport_of
from ..averages import FreeEnergies, MeltingPoint
from ..averages.free_energy_output import describe_members, members_for_json
from ..averages.melting import shifted_melting_point
from ..averages.members import read_calibration
from ..averages.result import is_bound
from ..base.checks import expect
from ..base.outputs import TableFile
from ..errors import QuorumError
from ..figures import DARK, save
from ..figures.conductivity import conductivity_figure
from ..figures.draw import figure
from ..figures.series import Averages, as_text
from ..magnetism import curie_temperature, read_couplings
from ..pinning.report import both_errors
from ..structures.read import read_without_options
from . import spin_dynamics, write_report


def run_free_energy(args: argparse.Namespace) -> None:
    """Compute free energies or a melting point; nothing is written until all runs are read."""
    result: FreeEnergies | MeltingPoint
    if args.scan is not None:
        result = _scanned(args)
    elif args.melting_point is None and args.enthalpy is None:
        result = free_energies_of(args.files, args.minus or (), **_options(args))
    else:
        result = _shifted(args)
    calibrated = read_calibration(result.origin, Path(args.scan or args.files[0]).parent)
    report = members_for_json(result, calibrated)
    if isinstance(result, FreeEnergies):
        lines = _energies(result, args)
        report["per_atom"] = args.atoms is not None
    else:
        lines = _melting(result)
    lines += [f"  {line}" for line in describe_members(result, calibrated)]
    if not write_report(args.json, report):
        print("\n".join([*lines, *(f"  {reason}" for reason in report["reasons"])]))


def _options(args: argparse.Namespace) -> dict[str, Any]:
    """Keywords of `free_energies_of` for all its runs."""
    return {
        "n_atoms": args.atoms or (),
        "method": "direct" if args.direct else "cumulant",
        "order": args.order,
        "driven_by": args.driven_by,
        "discard": args.discard,
        "harmless": getattr(args, "harmless", ()),
        "lammps_units": args.lammps_units,
        "temperature_K": args.temperature,
    }


def _shifted(args: argparse.Namespace) -> MeltingPoint:
    """Melting points of the members, from T_m and the fusion enthalpy of the driving potential."""
    pairs = (args.melting_point or [], args.enthalpy or [])
    if not all(0 < len(x) < 3 for x in pairs) or args.minus is None or args.atoms is None:
        raise QuorumError(
            "--melting-point: expected --melting-point and --enthalpy (a number and its error), "
            "RUN of the solid, --minus of the liquid, and --atoms"
        )
    (T, T_error), (h, h_error) = ([*x, 0.0][:2] for x in pairs)
    shift = free_energies_of(args.files, args.minus, expected_K=T, within=0.05, **_options(args))
    errors = {"temperature_error_K": T_error, "enthalpy_error_eV": h_error}
    return shifted_melting_point(T, h, shift, **errors)


def _scanned(args: argparse.Namespace) -> MeltingPoint:
    """The melting point from the table of --scan, whose paths are relative to its folder."""
    if args.atoms is None or args.files or args.minus:
        raise QuorumError("--scan: expected --atoms with it, and no RUN but those in the file")
    return scanned_melting_point(args.scan, **_options(args))


def _energies(energies: FreeEnergies, args: argparse.Namespace) -> list[str]:
    unit = "eV" if args.atoms is None else "eV per atom"
    title = "F(member) − F(driving)" if args.minus is None else "its difference between the runs"
    lines = [f"# {title}, {unit}", "member  free energy   ± sampling"]
    pairs = zip(energies.members_eV, energies.statistical_errors_eV, strict=True)
    lines += [f"{k:6d} {value:12.6f} {error:12.6f}" for k, (value, error) in enumerate(pairs)]
    if energies.mean_eV:
        lines.append(f"  mean {energies.mean_eV:12.6f}")
    samples = energies.effective_samples
    model = f"model error {energies.model_error_eV:.6f}, noise of {energies.noise_eV:.6f} taken out"
    if is_bound(energies.model_error):
        model = f"model error below {energies.model_error_bound:.6f}, hidden by the sampling noise"
    fewest, most = samples.min(), samples.max()
    lines.append(f"{model}; effective samples {fewest:.0f} … {most:.0f}; {energies.verdict}")
    return lines


def _melting(melting: MeltingPoint) -> list[str]:
    members = melting.members_K
    entropy = f"entropy of fusion {melting.slope_eV_K:.3g} eV/K per atom"
    return [
        f"melting point {both_errors(melting)}, {melting.verdict}",
        f"  members {members.min():.1f} … {members.max():.1f} K; {entropy}",
    ]


def run_transport(args: argparse.Namespace) -> None:
    """Measure all coefficients that the logs have; print or write them."""
    results = transport_of(
        args.logs, args.member, flux=args.flux, timestep_fs=args.timestep, n_species=args.species
    )
    if args.plot is not None:
        save(conductivity_figure(results), args.plot)
    if write_report(args.json, {name: result.numbers() for name, result in results.items()}):
        return
    for name, result in results.items():
        print(f"{name + ':':30s}{result}")


def run_curie(args: argparse.Namespace) -> None:
    """Sample spins with the given couplings; report the Curie temperature and the curves."""
    if args.spins < 64 or args.measurements < 100:
        raise QuorumError("--spins, --measurements: expected at least 64 spins, 100 measurements")
    low, high = args.range or (1, 2)
    expect(0 < low < high, "--range", args.range, "two temperatures in K, rising")
    axis = None
    if args.easy_axis is not None:
        size, *direction = args.easy_axis
        length = float(np.linalg.norm(direction))
        if not length > 0:
            raise QuorumError("--easy-axis: its direction is 0 0 0; expected K X Y Z")
        axis = 1e-3 * size * np.outer(direction, direction) / length**2
    dynamics = spin_dynamics.is_asked_for(args)
    atoms = None if args.structure is None else read_without_options(args.structure, "-1")[0]
    couplings = read_couplings(args.couplings, atoms, args.magnetic)
    if dynamics:
        spin_dynamics.run(args, couplings, axis)
        return
    magnet = curie_temperature(
        couplings,
        n_spins=args.spins,
        n=args.measurements,
        range_K=tuple(args.range) if args.range else None,
        easy_axis_eV=axis,
        seed=args.seed,
    )
    curie, curves = magnet.curie_K, magnet.curves
    several = couplings.n_members > 1
    symbols = {
        "order": "$M/M_0$",
        "susceptibility / eV⁻¹": r"$\chi$ / eV⁻¹",
        "heat capacity / k_B per spin": r"$C/Nk_\mathrm{B}$",
    }
    series = {
        name: Averages(
            magnet.temperatures_K,
            curves.value[:, k],
            curves.sampling_error[:, k],
            curves.model_error[:, k],
            curves.members[:, :, k].T[:, : couplings.n_members * several],
            label=label,
        )
        for k, (name, label) in enumerate(symbols.items())
    }
    numbers = curie.numbers() | {
        "curie_temperature_K": curie.value,
        "sampling_error_K": curie.sampling_error,
        "size_error_K": magnet.size_error_K,
        "model_error_K": curie.model_error,
        "members_K": curie.members,
        "mean_field_K": magnet.mean_field_K,
        "n_spins": magnet.n_spins,
        "temperatures_K": magnet.temperatures_K,
        "curves": {
            name: {"mean": x.mean, "sampling_error": x.sampling, "model_error": x.model}
            for name, x in series.items()
        },
    }
    if args.plot is not None:
        drawn = figure(series)
        for ax in drawn.axes:  # quantities that are never negative
            ax.set_ylim(bottom=0)
            ax.axvline(float(curie.value), color=DARK, lw=0.6, ls=":")
        save(drawn, args.plot)
    if args.table is not None:
        TableFile(args.table).write(as_text(series, "T / K"))
    if write_report(args.json, numbers):
        return
    anisotropy = couplings.anisotropy_eV if axis is None else axis
    both = curie.sampling_error, curie.model_error_or_bound
    sampling, model = (f"{error:.1g}" if error < 1 else f"{error:.0f}" for error in both)
    model = f", model error < {model}" if is_bound(curie.model_error) else f" ± {model} (model)"
    errors = f"± {sampling} (sampling)" + (model if several else "")
    bound = ", an upper bound" if couplings.isotropic and not anisotropy.any() else ""
    kind = "isotropic" if couplings.isotropic else "anisotropic"
    members = f", the mean of {couplings.n_members} members" if several else ""
    print(f"Curie temperature: {curie.value:.0f} K {errors}, {curie.verdict}")
    for reason in curie.reasons:
        print(f"  {reason}")
    print(
        f"mean-field theory without anisotropy: {magnet.mean_field_K.mean():.0f} K{bound}\n"
        f"used: {kind} couplings{members}; {_in_words(anisotropy)}; "
        f"lattices of {magnet.n_spins[0]} and {magnet.n_spins[1]} spins"
    )
    if magnet.alone:
        which = "member " if len(magnet.alone) == 1 else "members "
        which += ", ".join(map(str, magnet.alone))
        print(f"{which}, counted from 0: simulated separately, because far from the mean")
    if magnet.size_error_K > 0.7 * curie.sampling_error:
        print("most of the sampling error is from the size of the lattices: take more --spins")


def _in_words(anisotropy_eV: NDArray[np.float64]) -> str:
    """Describe the single-ion anisotropies (…, 3, 3) of all members and atoms in words."""
    tensors = anisotropy_eV.reshape(-1, 3, 3)
    values, axes = np.linalg.eigh(tensors)
    size_meV = 1e3 * (values[:, 2] - values[:, 0]).max()
    if size_meV < 1e-6:
        return "no single-ion anisotropy"
    if not np.allclose(tensors, tensors[0], atol=1e-9):
        return f"single-ion anisotropies of up to {size_meV:.3g} meV"
    low, middle, high = values[0]
    easy = high - middle > middle - low
    axis = axes[0, :, 2 if easy else 0]
    axis = axis * np.sign(axis[np.abs(axis).argmax()])
    direction = " ".join(f"{x:.2g}" for x in np.round(axis, 2) + 0.0)
    name = "easy" if easy else "hard"
    return f"single-ion anisotropy of {size_meV:.3g} meV with the {name} axis {direction}"
