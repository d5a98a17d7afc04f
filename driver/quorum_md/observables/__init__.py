"""Observables by name, evaluated along a trajectory in one pass.

series = compute("rdf:Nb-Mo,cutoff_A=8", "simulation.pos_0.xyz")
rows, values = series.match(run.steps)
result = reweight(values, run.energies_eV[rows], kT_eV=run.kT_eV)

A name may be followed by a colon, its main argument and options. "my.py:function" and
"package.module:function" call a function of `ase.Atoms` that returns a number or an array. Its
attribute `unit` names the unit. If it has the attribute `committee`, its first axis runs over
members: "independent" ones, or "paired" with those of the potential.
"""

import ast
import importlib
import inspect
import os
import re
import runpy
import typing
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..base.checks import nearest
from ..base.electric import CHARGES, DIPOLE, POLARISABILITY, known_sources
from ..base.join import Rows, join_rows
from ..base.reasons import Problem
from ..base.tables import PathLike, in_order
from ..base.values import convert, match_name, path, unit_of
from ..errors import QuorumError
from ..structures.frames import Frames, check_periodic
from ..structures.trajectory import Trajectory
from . import diffusion, dipoles, long_range_order, order, spectra, structure, unit_cell
from .frames import Axis, PerFrame, Series
from .unit_cell import crystal_named, lattice_or_file

__all__ = ["RECIPES", "Axis", "Series", "Trajectory", "compute", "compute_many", "parse"]

Function = Callable[..., Any]
ObservableRequest = str | Function | tuple[str | Function, dict[str, Any]] | dipoles.Source
Resolved = tuple[str, Function, dict[str, Any]]  # name, recipe and options
_NO_CALCULATOR = " Its atoms have no energies or forces, as these differ by member; average pe"


def _spectrum(
    first: Frames,
    of: str | Function,
    *,
    timestep_fs: float,
    resolution_THz: float | None = None,
) -> PerFrame:
    """Power spectrum of a function of atoms, or of another observable.

    Args:
        of: that observable, such as my.py:dipole or dipole.pt:dipole.
        resolution_THz: as in `vibrations`.
    """
    finish = partial(
        diffusion.power_spectrum, timestep_fs=timestep_fs, resolution_THz=resolution_THz
    )
    return replace(_in_each_frame(first, of, "spectrum")[1], finish=finish)


def _infrared(
    first: Frames,
    of: str | Function,
    *,
    timestep_fs: float,
    temperature_K: float,
    resolution_cm: float | None = None,
) -> PerFrame:
    """Infrared absorption coefficient times the refractive index, n(ω) α(ω).

    Args:
        of: the dipole: water-dipole, dipole.pt, charges (of the trajectory) or my.py:dipole.
        temperature_K: temperature; `quorum reweight` takes that of the run.
        resolution_cm: spacing of the wavenumbers in 1/cm; by default that of 40 segments.
    """
    source = _source(first, of, DIPOLE)
    options = timestep_fs, temperature_K, resolution_cm
    return spectra.spectrum_of(source, first, spectra.infrared, spectra.INFRARED_UNIT, *options)


def _raman(
    first: Frames,
    of: str | Function,
    *,
    timestep_fs: float,
    temperature_K: float,
    resolution_cm: float | None = None,
) -> PerFrame:
    """Isotropic and anisotropic Raman activity, a′² and γ′², for each Å³ and 1/cm.

    Args:
        of: the polarisability: water-polarisability, alpha.pt or my.py:polarisability.
        temperature_K: temperature; `quorum reweight` takes that of the run.
        resolution_cm: as in `infrared`.
    """
    source = _source(first, of, POLARISABILITY)
    options = timestep_fs, temperature_K, resolution_cm
    return spectra.spectrum_of(source, first, spectra.raman, spectra.RAMAN_UNIT, *options)


def _polarisation(
    first: Frames,
    of: str | Function,
    *,
    crystal: unit_cell.CrystalName | None = None,
    by_size: bool = False,
) -> PerFrame:
    """Polarisation, the dipole of the cell over its volume, along x, y and z.

    Args:
        of: the dipole: water-dipole, dipole.pt, charges (of the trajectory) or my.py:dipole.
        crystal: for ions, a file with the unit cell of the phase that has a centre of inversion.
            Its polarisation is zero.
        by_size: in each frame, drop the signs of the components and sort them. In a cubic crystal
            all domains then give the same.
    """
    return dipoles.polarisation(_source(first, of, DIPOLE), first, crystal, by_size)


def _in_each_frame(first: Frames, of: str | Function, user: str) -> tuple[str, PerFrame]:
    """The name and the recipe of an observable that another one is made of."""
    if isinstance(of, str) and of == CHARGES:
        return of, dipoles.with_charges(dipoles.OfCharges())
    recipes = () if user in (DIPOLE, POLARISABILITY) else RECIPES  # alpha is an angle there
    if isinstance(of, str) and ":" not in of and of.partition(",")[0] not in recipes:
        raise QuorumError(f"{user}: got {of!r}, expected {known_sources(user)}")
    name, build, options = resolve(of)
    if build in MOVING:
        raise QuorumError(f"{user}: {name} needs the whole run; expected a value for each frame")
    return name, build(first, **options)


def _source(
    first: Frames, of: str | Function | PerFrame, quantity: str, crystal: str | None = None
) -> PerFrame:
    """Recipe for a dipole in e Å, or for a polarisability in Å³; `of` may be that already."""
    if not isinstance(of, PerFrame):
        name, observable = _in_each_frame(first, of, quantity)
        of = dipoles.checked(observable, name, quantity, first)
    if crystal is None:
        return of
    check_periodic(first, quantity)
    try:
        crystal = lattice_or_file(crystal)
    except QuorumError as error:
        raise QuorumError(f"{quantity}: crystal: {error}") from None
    return dipoles.from_sites(of, crystal_named(crystal), quantity)


# A recipe maps (first frames, options) to a `PerFrame`, or (`Whole` trajectory, options) to a
# `Series`. Its first option may be given without a name.
RECIPES: dict[str, Function] = {
    "rdf": structure.rdf,
    "coordination": structure.coordination,
    "molecular_fraction": structure.molecular_fraction,
    "short_range_order": order.short_range_order,
    "long_range_order": long_range_order.long_range_order,
    "composition": structure.composition,
    "volume": structure.volume,
    "density": structure.density,
    "lattice_parameter": structure.lattice_parameter,
    "cell": structure.cell,
    "unit_cell": unit_cell.unit_cell,
    **{name: unit_cell.parameter(name) for name in unit_cell.UNITS},
    "steinhardt": order.steinhardt,
    "msd": diffusion.msd,
    "diffusion": diffusion.diffusion,
    "vibrations": diffusion.vibrations,
    "spectrum": _spectrum,
    "infrared": _infrared,
    "raman": _raman,
    "polarisation": _polarisation,
}
UNITS = {  # of the recipes, for the manual; the others are pure numbers
    **unit_cell.UNITS,
    **dict.fromkeys(("cell", "unit_cell"), "Å, degrees"),
    **{"volume": "Å³", "density": "g/cm³", "lattice_parameter": "Å", "msd": "Å²"},
    **{"diffusion": "Å²/ps", "vibrations": "1/THz", "spectrum": "(its unit/ps)²/THz"},
    **{"infrared": spectra.INFRARED_UNIT, "raman": spectra.RAMAN_UNIT},
    "polarisation": dipoles.UNIT,
}
# the quantities that recipes are made of
_QUANTITIES: dict[Function, str] = {
    _infrared: DIPOLE,
    _raman: POLARISABILITY,
    _polarisation: DIPOLE,
}
_WHOLE = (diffusion.msd, diffusion.diffusion, diffusion.vibrations)  # need the whole trajectory
MOVING = (*_WHOLE, _spectrum, _infrared, _raman)  # need real dynamics, not that of beads
_OF_CELL = ("volume", "density", "lattice_parameter", "cell", "unit_cell", *unit_cell.UNITS)


def parse(text: str) -> tuple[str, dict[str, Any]]:
    """Split "rdf:Nb-Mo,cutoff_A=8" or "my.py:function,element=Nb" into name and options."""
    name, *parts = re.split(r",(?=\s*\w+\s*=)", text)
    head, _, tail = name.partition(":")
    options: dict[str, Any] = {}
    if head in RECIPES:
        name = head
        parts = [tail, *parts] if tail else parts
    elif ":" not in name:
        raise QuorumError(
            Problem(
                f"got {text!r}, expected {', '.join(RECIPES)}, or a function as my.py:function or "
                f"module:function{_guess(head)}",
                subject="observable",
            )
        )
    for part in parts:
        key, equals, value = part.partition("=")
        if not equals:
            if (main := _main_option(name)) is None:
                raise QuorumError(
                    Problem(
                        f"got {part!r} in {text!r}, expected {name} alone", subject="observable"
                    )
                )
            key, value = main, part
        key, literal = key.strip(), _literal(value.strip(), name in RECIPES)
        options[_option_of(name, key, literal) or key] = literal
    return name, options


def _guess(word: str) -> str:
    """The nearest name of a recipe, as the end of a message; empty if none is near."""
    guess = nearest(word, RECIPES)
    return f"; {guess}" if guess.endswith("?") else ""


def _literal(text: str, typed: bool) -> Any:
    """A Python literal, or else the text. A `typed` option keeps "4,5", which may be a number."""
    with suppress(ValueError, SyntaxError):
        value = ast.literal_eval(text)
        return text if typed and isinstance(value, tuple) and text[0] != "(" else value
    return {"true": True, "false": False}.get(text.lower(), text)


def list_options(name: str) -> dict[str, inspect.Parameter]:
    """Options of a recipe; empty for a user's function."""
    recipe = RECIPES.get(name)
    return dict([*inspect.signature(recipe).parameters.items()][1:]) if recipe else {}


def _main_option(name: str) -> str | None:
    """Option whose name may be left out."""
    return next(iter(list_options(name)), None)


def _option_of(name: str, written: str, value: Any) -> str | None:
    """The option of a recipe that `written` stands for, in any letter case.

    The unit may be left out of the name if the value has one, or if it is Å.
    """
    options = list_options(name)
    if known := match_name(written, options):
        return known
    for option in options:
        unit = unit_of(option)
        clear = unit == "A" or (isinstance(value, str) and value[-1:].isalpha())
        if unit and clear and match_name(written, [option.removesuffix(f"_{unit}")]):
            return option
    return None


def compute(
    name: str | Function,
    trajectory: PathLike | Trajectory | Sequence[PathLike | Trajectory],
    **options: Any,
) -> Series:
    """Compute one observable along a trajectory.

    Args:
        name: a name in `RECIPES`, with or without options; a function of `ase.Atoms`; or the place
            of one, "my.py:function".
        trajectory: a file, or one file per bead; values are then averaged over the beads.
        options: keyword options of the observable.

    Raises:
        QuorumError: unreadable files, unknown observables or options, values that are not finite.
    """
    return compute_many([(name, options)], trajectory)[0]


def compute_many(
    requests: Sequence[ObservableRequest],
    trajectory: PathLike | Trajectory | Sequence[PathLike | Trajectory],
    *,
    dynamics: range | None = None,
) -> list[Series]:
    """Compute several observables in one pass over the files; see `compute`.

    `dynamics` are the steps of one run, in a file that may hold more, such as a minimisation.
    Observables of motion then use only the equally spaced frames among these steps.
    """
    if isinstance(trajectory, str | os.PathLike | Trajectory):
        trajectory = [trajectory]
    beads = [x if isinstance(x, Trajectory) else Trajectory(x) for x in trajectory]
    resolved = [resolve(request) for request in requests]
    dynamic = [name for name, build, _ in resolved if build in MOVING]
    if dynamic and len(beads) > 1:
        raise QuorumError(f"{dynamic[0]}: needs the trajectory of the centroid (x_centroid)")
    by_bead = [_one_pass(resolved, bead, dynamics) for bead in beads]
    if len(beads) == 1:
        return by_bead[0]
    means = []
    for series in zip(*by_bead, strict=True):
        named = (Rows.at(f"{bead.name}: bead {k}", bead.steps) for k, bead in enumerate(series))
        rows = join_rows(*named, least=1)
        values = np.mean([bead.values[at] for bead, at in zip(series, rows, strict=True)], axis=0)
        notes = (
            *dict.fromkeys(x for bead in series for x in bead.notes),
            f"mean over {len(beads)} beads",
        )
        means.append(replace(series[0], steps=series[0].steps[rows[0]], values=values, notes=notes))
    return means


def _one_pass(
    resolved: list[Resolved], trajectory: Trajectory, dynamics: range | None
) -> list[Series]:
    first = trajectory.first()
    per_frame: dict[int, PerFrame] = {}
    sources: dict[tuple[Any, str], PerFrame] = {}  # each is computed once for all that use it
    for k, (_, build, options) in enumerate(resolved):
        if quantity := options["quantity"] if build is _source else _QUANTITIES.get(build):
            of = options["of"]
            key = of if isinstance(of, str) else id(of), quantity
            if key not in sources:
                sources[key] = dipoles.shared(_source(first, of, quantity))
            options = options | {"of": sources[key]}
        if build not in _WHOLE:
            per_frame[k] = build(first, **options)
    whole = diffusion.Whole(dynamics) if len(per_frame) < len(resolved) else None
    if whole is not None:
        diffusion.refuse_exchanges(trajectory.path)
    all_steps = []
    parts: dict[int, list[Array]] = {k: [] for k in per_frame}
    for frames in trajectory.chunks():
        all_steps.append(frames.steps)
        if whole is not None:
            whole.add(frames)
        for k, observable in per_frame.items():
            values = np.asarray(observable.evaluate(frames), dtype=float)
            good = np.isfinite(values.reshape(len(values), -1)).all(axis=1)
            if not good.all() and not observable.undefined:
                step = frames.steps[int(good.argmin())]
                raise QuorumError(f"{resolved[k][0]}: is not finite at step {step}")
            parts[k].append(values)
    steps = np.concatenate(all_steps)
    rows = in_order(steps)
    notes = tuple(trajectory.notes)
    if len(rows) < len(steps):
        left_out = f"{len(steps) - len(rows)} frames of a branch that a restart replaced"
        notes += (f"{trajectory.path}: {left_out} were left out",)
    in_motion = diffusion.frames_of_dynamics(steps, dynamics)
    results = []
    for k, (name, build, options) in enumerate(resolved):
        used = in_motion if build in MOVING else rows
        if k not in per_frame:
            series = build(whole, **options)
        else:
            values, recipe = np.concatenate(parts[k])[used], per_frame[k]
            about = recipe.unit, recipe.axes, recipe.notes, recipe.committee
            series = Series(name, steps[used], values, *about, undefined=recipe.undefined)
            if first.centroid and name not in _OF_CELL and build not in MOVING:
                sentence = "of centroids; with several beads atoms spread more: give these"
                series = replace(series, notes=(*series.notes, sentence))
            series.check_defined(np.arange(len(values)), anywhere=recipe.finish is None)
            if recipe.finish is not None:
                series = recipe.finish(series)
        if len(used) < len(rows):
            sentence = (
                f"{trajectory.path}: {len(rows) - len(used)} frames outside the run, or between "
                "its regular frames, were left out"
            )
            series = replace(series, notes=(*series.notes, sentence))
        main = options.get(_main_option(name) or "")
        label = name if main is None else f"{name}:{getattr(main, '__name__', main)}"
        results.append(replace(series, name=label, notes=series.notes + notes))
    return results


def resolve(request: ObservableRequest) -> Resolved:
    if isinstance(request, dipoles.Source):
        return request.quantity, _source, request._asdict()
    target, options = request if isinstance(request, tuple) else (request, {})
    if not isinstance(target, str):
        return getattr(target, "__name__", "function"), _user(target), dict(options)
    name, stated = parse(target)
    if name not in RECIPES:
        return name, _user(load_function(name)), {**stated, **options}
    return name, RECIPES[name], _converted(name, {**stated, **options})


def _converted(name: str, options: dict[str, Any]) -> dict[str, Any]:
    """Options of a recipe under their proper names, converted to its types. Raises `QuorumError`
    for an unknown or missing option, and for a value of another type."""
    known = list_options(name)
    hints = typing.get_type_hints(RECIPES[name], include_extras=True)
    converted: dict[str, Any] = {}
    for written, value in options.items():
        key = _option_of(name, written, value)
        if key is None:
            others = nearest(written, known) if known else "it has none"
            raise QuorumError(f"{name}: there is no option {written}; {others}")
        if key in converted:
            raise QuorumError(f"{name}: {written}: {key} is there twice; remove one")
        try:
            converted[key] = convert(hints[key], value, unit_of(key))
        except QuorumError as error:
            raise QuorumError(f"{name}: {key}: {error}") from None
    if "of" not in converted and (quantity := _QUANTITIES.get(RECIPES[name])):
        raise QuorumError(f"{name}: needs a {quantity} after a colon: {known_sources(quantity)}")
    for key, parameter in known.items():
        if parameter.default is parameter.empty and key not in converted:
            raise QuorumError(f"{name}: {key}: this option is missing; add {key}=…")
    return converted


def _user(function: Function) -> Function:
    """Recipe for the observable that a function of `ase.Atoms` computes."""
    name = getattr(function, "__name__", repr(function))

    def build(first: Frames, **options: Any) -> PerFrame:
        if getattr(function, "_formal_charges_e", None):
            return dipoles.with_charges(function)
        shapes: set[tuple[int, ...]] = set()

        def evaluate(frames: Frames) -> Array:
            values = []
            for row, step in enumerate(frames.steps):
                try:
                    atoms = frames.atoms(row)
                    values.append(np.asarray(function(atoms, **options), dtype=float))
                except Exception as error:
                    hint = _NO_CALCULATOR if "has no calculator" in str(error) else ""
                    raise QuorumError(
                        f"{name}: failed at step {step} with {type(error).__name__}: {error}{hint}"
                    ) from error
            shapes.update(value.shape for value in values)
            if len(shapes) > 1:
                both = " and ".join(map(str, sorted(shapes)))
                raise QuorumError(f"{name}: gives arrays of shapes {both}, expected one shape")
            return np.stack(values)

        unit = str(getattr(function, "unit", ""))
        return PerFrame(evaluate, unit, committee=getattr(function, "committee", None))

    return build


def load_function(place: str) -> Function:
    """Import "path/my.py:function" or "package.module:function"."""
    source, _, name = path(place).rpartition(":")
    try:
        if source.endswith(".py"):
            module = runpy.run_path(source)
        else:
            module = vars(importlib.import_module(source))
    except Exception as error:
        raise QuorumError(
            f"{source or place}: cannot be imported ({type(error).__name__}: {error})"
            + ("" if source.endswith(".py") else ", and is no file; check its name")
        ) from error
    function = module.get(name)
    if not callable(function):
        raise QuorumError(f"{source}: has no function {name!r}, expected one that takes atoms")
    return function
