"""Observables that follow from the fluctuations of a run's columns, and the runs that have them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import numpy as np

from ..arrays import Array
from ..averages import _elasticity, _fluctuations
from ..averages._fluctuations import Response, average_response
from ..averages.ensemble import CommitteeRun, ensemble
from ..averages.reweighting import Reweighted
from ..checks import nearest
from ..errors import QuorumError
from ..tables import Table, check_finite, fluctuates
from ..units import IPI_UNITS
from ..values import meant

if TYPE_CHECKING:
    from ..observables import Axis

_BOX = ("Lx", "Ly", "Lz", "Xy", "Xz", "Yz")  # columns of LAMMPS, in the order of i-PI's cell_h
_ONE_EDGE = {"Pxx", "Pyy", "Pzz"}  # `ColumnRoles.pressures` of a barostat that leaves an edge fixed
_TIED = 1e-4  # least eigenvalue of the correlations of a box whose six numbers are all free
_ASYMMETRY, _SIGMAS = 0.1, 4.5  # a deviation from a symmetry counts if it exceeds both


class _Run(Protocol):
    """The attributes of `run.Run` that are used here."""

    @property
    def table(self) -> Table: ...
    @property
    def steps(self) -> Any: ...
    @property
    def energies_eV(self) -> Array: ...
    @property
    def kT_eV(self) -> float: ...
    @property
    def temperature_K(self) -> float: ...
    @property
    def pressure_bar(self) -> float | None: ...
    @property
    def constant_volume(self) -> bool | None: ...
    @property
    def n_beads(self) -> int: ...
    @property
    def roles(self) -> Any: ...
    @property
    def biases(self) -> tuple[Any, ...]: ...


class Fluctuation(NamedTuple):
    """An observable that follows from fluctuations."""

    name: str
    unit: str
    meaning: str  # for the note below a table, and for the manual
    needs: str  # for the manual
    build: Callable[[_Run, Fluctuation], Response]
    symmetry: str = ""  # the option of elastic constants; empty for observables without one

    @property
    def axes(self) -> tuple[Axis, ...]:
        """The axis of its numbers, if it has several."""
        if not self.symmetry:
            return ()
        from ..observables import Axis

        return (Axis("constant", "", _elasticity.names_of(self.symmetry)),)

    def response(self, run: _Run) -> Response:
        """Variables and formula; raises `QuorumError` if the run cannot give this observable."""
        return self.build(run, self)

    def average(self, run: _Run, frames: CommitteeRun, method: str, order: int) -> Reweighted:
        """The observable with both errors; `frames` has the energies and weights of the run."""
        result = average_response(self.response(run), frames, method=method, order=order)
        if self.symmetry in ("", "triclinic") or result.verdict == "invalid":
            return result
        asymmetry = _elasticity.asymmetry(_boxes(run, self), self.symmetry)
        driving = ensemble(frames.driving_eV[:, None], run.kT_eV, "mean", frames.weights)
        deviation = average_response(asymmetry, driving, method="cumulant")
        sizes = np.abs(deviation.mean)
        if not (sizes > np.maximum(_ASYMMETRY, _SIGMAS * deviation.sampling_error)).any():
            return result
        reason = (
            f"the box does not fluctuate as a {self.symmetry} crystal with its axes along x, y and "
            f"z: a compliance is {100 * sizes.max():.0f} % off; leave out :{self.symmetry}"
        )
        return replace(result, verdict="invalid", reasons=[reason, *result.reasons])


def column_in_A(table: Table, name: str, kind: str) -> Array:
    """A column of the `kind` "length" or "volume" in Å or Å³; else raises `QuorumError`."""
    column = table.column(name)
    factor = IPI_UNITS[kind].get(column.unit)
    if factor is None:
        expected = "angstrom3" if kind == "volume" else "angstrom"
        raise QuorumError(f"{table.path}: has {kind}s in {column.unit}, expected {expected}")
    return column.values * factor


def _volumes_A3(run: _Run, name: str) -> Array | None:
    """(n,) volumes of a run at a known pressure; None at constant volume."""
    table, volume = run.table, run.table.get(run.roles.volume)
    if volume is None and not run.constant_volume:
        add = table.how_to_add.format(run.roles.volume)
        raise QuorumError(f"{table.path}: {name} needs the volume; {add}")
    if volume is None or not fluctuates(volume):
        return None
    if run.pressure_bar is None:
        raise QuorumError(
            f"{table.path}: the volume fluctuates, but the pressure is not known; "
            f"{run.roles.where_pressure}"
        )
    check_finite(table.path, run.steps, volume.values, "a volume")
    return column_in_A(table, volume.name, "volume")


def _free_volumes_A3(run: _Run, name: str) -> Array:
    """(n,) volumes of a run whose barostat moves all edges."""
    volumes_A3 = _volumes_A3(run, name)
    if volumes_A3 is None:
        raise QuorumError(
            f"{run.table.path}: {name} needs a volume that fluctuates, but it is constant; run at "
            "constant pressure"
        )
    edges = [run.table.get(edge) for edge in _BOX[:3]]
    if matrix := run.table.get("cell_h"):
        edges = [replace(matrix, values=values) for values in matrix.values.T[:3]]
    if _ONE_EDGE & {*run.roles.pressures} or any(x and not fluctuates(x) for x in edges):
        raise QuorumError(
            f"{run.table.path}: {name} needs a barostat on all three edges, but one is fixed; run "
            "with all of them free"
        )
    return volumes_A3


def _check_classical(run: _Run, name: str, column: str) -> None:
    if run.n_beads > 1:
        raise QuorumError(
            f"{run.table.path}: {name} from energy fluctuations is classical, but this run has "
            f"{run.n_beads} beads; average {column} at several temperatures"
        )


def _heat_capacity(run: _Run, own: Fluctuation) -> Response:
    _check_classical(run, own.name, "potential")
    state = _volumes_A3(run, own.name), run.pressure_bar or 0.0
    return _fluctuations.heat_response(run.energies_eV, *state, run.kT_eV)


def _compressibility(run: _Run, own: Fluctuation) -> Response:
    return _fluctuations.compressibility(_free_volumes_A3(run, own.name), run.kT_eV)


def _bulk_modulus(run: _Run, own: Fluctuation) -> Response:
    variables, compressibility = _compressibility(run, own)
    return Response(variables, lambda *moments: 1 / compressibility(*moments))


def _thermal_expansion(run: _Run, own: Fluctuation) -> Response:
    _check_classical(run, own.name, "volume")
    if outside := [bias.name for bias in run.biases if not bias.in_energies]:
        raise QuorumError(
            f"{run.table.path}: {outside[0]} acted, but {own.name} needs its energy; take it off "
            "with --bias, or run without it"
        )
    state = _free_volumes_A3(run, own.name), run.pressure_bar or 0.0
    return _fluctuations.thermal_expansion(run.energies_eV, *state, run.temperature_K)


def _elastic_constants(run: _Run, own: Fluctuation) -> Response:
    return _elasticity.elastic_constants(_boxes(run, own), run.kT_eV, own.symmetry)


def _boxes(run: _Run, own: Fluctuation) -> Array:
    """(n, 3, 3) boxes in Å of a run whose barostat changes all lengths and angles."""
    from ..observables._crystal import flips

    table = run.table
    _free_volumes_A3(run, own.name)
    if table.has("cell_h"):
        numbers = column_in_A(table, "cell_h", "length")
    elif all(map(table.has, _BOX)):
        numbers = np.column_stack([column_in_A(table, name, "length") for name in _BOX])
    else:
        columns = " ".join(_BOX).lower() if run.roles.volume == "Volume" else "cell_h"
        raise QuorumError(
            f"{table.path}: {own.name} needs the box; {table.how_to_add.format(columns)}"
        )
    check_finite(table.path, run.steps, numbers, "a box")
    boxes = np.zeros((len(numbers), 3, 3))
    boxes[:, [0, 1, 2, 1, 2, 2], [0, 1, 2, 0, 0, 1]] = numbers
    boxes = np.linalg.solve(flips(boxes, boxes[0]), boxes)
    metrics = _elasticity.metrics_of(boxes)
    is_fixed = (metrics.std(axis=0) < 1e-7 * metrics[:, :3].mean()).any()
    if is_fixed or np.linalg.eigvalsh(np.corrcoef(metrics.T))[0] < _TIED:
        raise QuorumError(
            f"{table.path}: {own.name} needs all lengths and angles of the box to fluctuate "
            "freely; run with the keyword tri (LAMMPS) or <barostat mode='flexible'> (i-PI)"
        )
    return boxes


_PRESSURE = "constant pressure"
FLUCTUATIONS = {
    fluctuation.name: fluctuation
    for fluctuation in (
        Fluctuation(
            "heat_capacity",
            "k_B",
            "of the positions only; classical momenta add 1.5 per atom, exactly",
            "classical nuclei",
            _heat_capacity,
        ),
        Fluctuation("bulk_modulus", "GPa", "isothermal, kT ⟨V⟩/var V", _PRESSURE, _bulk_modulus),
        Fluctuation(
            "compressibility", "1/GPa", "isothermal, var V/(kT ⟨V⟩)", _PRESSURE, _compressibility
        ),
        Fluctuation(
            "thermal_expansion",
            "1/K",
            "of the volume, cov(V, H)/(kT² ⟨V⟩); that of a length is a third in a cubic crystal",
            f"{_PRESSURE}, classical nuclei",
            _thermal_expansion,
        ),
        Fluctuation(
            "elastic_constants",
            "GPa",
            "isothermal, in Voigt's notation and the axes of the box",
            f"{_PRESSURE} with free lengths and angles, and columns with the box",
            _elastic_constants,
            symmetry="triclinic",
        ),
    )
}


def fluctuation_named(name: str) -> Fluctuation | None:
    """The observable of a name such as "elastic_constants:cubic"; None if it is none of these.

    Raises `QuorumError` for a wrong option.
    """
    word, colon, option = name.partition(":")
    fluctuation = FLUCTUATIONS.get(word)
    if fluctuation is None or not colon:
        return fluctuation
    if not fluctuation.symmetry:
        raise QuorumError(f"observable: got {option!r} in {name!r}, expected {word} alone")
    option = option.removeprefix("symmetry=")
    if (symmetry := meant(option, _elasticity.SYMMETRIES)) is None:
        raise QuorumError(f'{word}: got "{option}"; {nearest(option, _elasticity.SYMMETRIES)}')
    return fluctuation._replace(symmetry=symmetry)
