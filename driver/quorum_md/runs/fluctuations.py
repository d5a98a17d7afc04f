"""Observables that follow from the fluctuations of a run's columns, and the runs that have them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import numpy as np

from ..averages import fluctuations
from ..averages.ensemble import CommitteeRun, ensemble
from ..averages.fluctuations import Response, average_response, response_and_noise
from ..averages.reweighting import Reweighted
from ..averages.verdict import worst
from ..base.arrays import Array
from ..base.checks import nearest
from ..base.reasons import Kind, Problem, Reason, doubted, overruled
from ..base.tables import Table, check_finite, fluctuates
from ..base.values import match_name
from ..errors import QuorumError
from ..units import BAR_GPA, ipi_unit
from .conditions import Trait
from .dielectric import COMPONENTS, CONSTANT, TENSOR, Dielectric, sources_in
from .relaxation import Relaxation
from .sampling import Sampling, find_fixed_edges

if TYPE_CHECKING:
    from ..observables import Axis

MODULI = {"bulk_modulus": 1, "compressibility": -1}  # as powers of the bulk modulus
_BOX = ("Lx", "Ly", "Lz", "Xy", "Xz", "Yz")  # columns of LAMMPS, in the order of i-PI's cell_h
_STRESS = ("Pxx", "Pyy", "Pzz", "Pxy", "Pxz", "Pyz")
_UNSEEN_SHEAR = Reason(
    Kind.STRAINED,
    "the barostat keeps the shape of a box that is not cubic, in which a crystal may be too stiff",
    "let its shape change, or in LAMMPS add `pxx pyy pzz` to thermo_style",
)
_UNITS = {"length": "angstrom", "volume": "angstrom3", "pressure": "bar"}
_MIN_EIGENVALUE = (
    1e-4  # least eigenvalue of the correlations of a box whose six numbers are all free
)
# a deviation counts if it exceeds both this fraction and this many standard errors
_ALLOWED_FRACTION = 0.1
_SIGMAS = 4.5
_SAME_KT = 0.01  # potentials whose difference fluctuates less are the same


class Run(Protocol):
    """The attributes of `run.Run` that are used here."""

    @property
    def table(self) -> Table: ...
    @property
    def steps(self) -> Any: ...
    def _get_whole_energies_eV(self, purpose: str) -> Array: ...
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
    def bias_eV(self) -> Array | None: ...
    @property
    def biases(self) -> tuple[Any, ...]: ...
    @property
    def sampling(self) -> Sampling: ...
    @property
    def traits(self) -> frozenset[Trait]: ...
    @property
    def relaxation(self) -> Relaxation | None: ...
    def committee_run(self) -> CommitteeRun: ...


class Fluctuation(NamedTuple):
    """An observable that follows from fluctuations."""

    name: str
    unit: str
    meaning: str  # for the note below a table, and for the manual
    needs: str  # for the manual
    build: Callable[[Run, Fluctuation], Response]
    symmetry: str = ""  # the option of elastic constants; empty for observables without one

    @property
    def axes(self) -> tuple[Axis, ...]:
        """The axis of its numbers, if it has several."""
        if not self.symmetry and not self.name.startswith(TENSOR):
            return ()
        from ..observables import Axis

        if not self.symmetry:
            return (Axis("component", "", COMPONENTS),)
        return (Axis("constant", "", fluctuations.names_of(self.symmetry)),)

    @property
    def sources(self) -> dict[str, str]:
        """The dipole and the polarisability of a dielectric constant; else empty."""
        return sources_in(self.name) if self.name.startswith((CONSTANT, TENSOR)) else {}

    def response(self, run: Run) -> Response:
        """Build the variables and the formula; raises `QuorumError` if the run is unsuitable."""
        return self.build(run, self)

    def over(self, divisor: int) -> Fluctuation:
        """Return the observable divided by `divisor`, a number of atoms or molecules."""

        def build(run: Run, own: Fluctuation) -> Response:
            """Build the response of the undivided observable, with its formula divided."""
            whole = self.build(run, own)
            return whole._replace(formula=lambda *moments: whole.formula(*moments) / divisor)

        return self._replace(build=build)

    def average(self, run: Run, frames: CommitteeRun, method: str, order: int) -> Reweighted:
        """Compute the observable with its sampling error and its model error.

        Args:
            frames: The member energies and frame weights of `run`.
            method: As in `averages.reweight`, like `order`.
        """
        if self.sources:
            return _dielectric(run, self).average(method, order)
        result, noise = response_and_noise(self.response(run), frames, method, order)
        if self.name in MODULI:
            return _refine_modulus(result, noise, run, frames, self)
        return (
            _refine_elastic_constants(result, noise, run, frames, self) if self.symmetry else result
        )


def converted(table: Table, name: str, kind: str) -> Array:
    """Return the values of the column `name` in Å, Å³ or bar.

    Args:
        kind: "length", "volume" or "pressure".

    Raises:
        QuorumError: the column is missing, or its unit is not known.
    """
    column = table.column(name)
    factor = ipi_unit(kind, column.unit) if column.unit else None
    if factor is None:
        raise QuorumError(f"{table.path}: has {kind}s in {column.unit}, expected {_UNITS[kind]}")
    return column.values * factor


def _volumes_A3(run: Run, name: str) -> Array | None:
    """Return the volumes (n,) of a run at a known pressure; None at constant volume.

    Raises `QuorumError` if the volume may change but is missing, or fluctuates at an unknown
    pressure. `name` is the observable that needs it, for messages.
    """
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
    return converted(table, volume.name, "volume")


def _free_volumes_A3(run: Run, name: str) -> Array:
    """Return the volumes (n,); raises `QuorumError` unless the barostat moves all edges.

    `name` is the observable that needs them, for messages.
    """
    volumes_A3 = _volumes_A3(run, name)
    if volumes_A3 is None:
        raise QuorumError(
            f"{run.table.path}: {name} needs a volume that fluctuates, but it is constant; run at "
            "constant pressure"
        )
    if edges := find_fixed_edges(run.sampling, run.table, run.roles.pressures):
        raise QuorumError(
            f"{run.table.path}: {name} needs a barostat on all three edges, but one is fixed "
            f"({', '.join(edges)}); run with all of them free"
        )
    return volumes_A3


def _check_classical(run: Run, name: str, column: str) -> None:
    """Raise `QuorumError` for a path integral, as the observable `name` has a classical formula.

    The message advises averaging `column` at several temperatures instead.
    """
    if run.n_beads > 1:
        raise QuorumError(
            f"{run.table.path}: {name} from energy fluctuations is classical, but this run has "
            f"{run.n_beads} beads; average {column} at several temperatures"
        )


def _heat_capacity(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the configurational heat capacity, var H/(kT)² in k_B.

    At constant volume, H is the potential energy. `own` names the observable in messages.
    """
    _check_classical(run, own.name, "potential")
    state = _volumes_A3(run, own.name), run.pressure_bar or 0.0
    return fluctuations.heat_response(run._get_whole_energies_eV(own.name), *state, run.kT_eV)


def _compressibility(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the isothermal compressibility, var V/(kT ⟨V⟩).

    It is in 1/GPa. `own` names the observable in messages.
    """
    return fluctuations.compressibility(_free_volumes_A3(run, own.name), run.kT_eV)


def _bulk_modulus(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the isothermal bulk modulus, kT ⟨V⟩/var V.

    It is in GPa. `own` names the observable in messages.
    """
    inverse = _compressibility(run, own)
    return inverse._replace(formula=lambda *moments: 1 / inverse.formula(*moments))


def _thermal_expansion(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the volume's thermal expansion, cov(V, H)/(kT² ⟨V⟩).

    It is in 1/K. `own` names the observable in messages.
    """
    _check_classical(run, own.name, "volume")
    energies_eV = run._get_whole_energies_eV(own.name)
    state = _free_volumes_A3(run, own.name), run.pressure_bar or 0.0
    return fluctuations.thermal_expansion(energies_eV, *state, run.temperature_K)


def _dielectric(run: Run, own: Fluctuation) -> Dielectric:
    """Set up the dielectric constant or tensor of a run, from the sources in the name of `own`.

    Raises `QuorumError` if the run lacks the volume or one of these sources.
    """
    table, volume = run.table, run.roles.volume
    if not table.has(volume):
        word = own.name.partition(":")[0]
        raise QuorumError(
            f"{table.path}: {word} needs the volume; {table.how_to_add.format(volume)}"
        )
    volumes_A3 = converted(table, volume, "volume")
    check_finite(table.path, run.steps, volumes_A3, "a volume")
    return Dielectric(own.name, table, run.steps, volumes_A3, run.committee_run())


def _dielectric_response(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the dielectric constant or tensor that `own` names."""
    return _dielectric(run, own).response()


def _elastic_constants(run: Run, own: Fluctuation) -> Response:
    """Build the variables and formula of the elastic constants in GPa, from box fluctuations.

    `own` gives the symmetry of the crystal.
    """
    return fluctuations.elastic_constants(_read_boxes_A(run, own), run.kT_eV, own.symmetry)


def _refine_elastic_constants(
    result: Reweighted, noise: Array, run: Run, frames: CommitteeRun, own: Fluctuation
) -> Reweighted:
    """Check the symmetry of elastic constants, and reduce their noise with the run's stresses.

    A box that fluctuates with another symmetry makes the result invalid, or doubtful if that test
    is itself uncertain. The stresses are used only if they belong to the averaged ensemble.

    Args:
        result: The constants from the fluctuations of the box.
        noise: As in `_use_stress_estimate`.
        frames: The member energies and frame weights of `run`.
        own: The observable, which gives the symmetry.
    """
    boxes = _read_boxes_A(run, own)
    driving = ensemble(frames.driving_eV[:, None], run.kT_eV, "mean", frames.weights)
    if own.symmetry != "triclinic":
        asymmetry = fluctuations.asymmetry(boxes, own.symmetry)
        deviation = average_response(asymmetry, driving, method="cumulant")
        if _is_significant(deviation.mean, 1.0, deviation.sampling_error):
            fact = (
                f"the box does not fluctuate as a {own.symmetry} crystal with its axes along x, y "
                f"and z: a compliance is {100 * np.abs(deviation.mean).max():.0f} % off"
            )
            advice = f"leave out :{own.symmetry}"
            if deviation.verdict == "ok":
                return overruled(result, Reason(Kind.WRONG_SYMMETRY, fact, advice, "invalid"))
            reason = Reason(Kind.FLUCTUATIONS_DISAGREE, fact, f"run longer, or {advice}")
            result = doubted(result, reason)
    if not _has_own_stress(run, frames):
        return result
    pressures_GPa = _read_tensors(run, _STRESS, "stress_md", "pressure")
    if pressures_GPa is None:
        add = run.table.how_to_add.format(_name_keywords(run, _STRESS, "stress_md"))
        return replace(result, notes=[*result.notes, f"for a much smaller sampling error {add}"])
    pressures_GPa += np.tril(pressures_GPa, -1).swapaxes(1, 2)
    regression = fluctuations.stress_on_strain(boxes, pressures_GPa * BAR_GPA, own.symmetry)
    return _use_stress_estimate(
        result, noise, average_response(regression, driving, method="cumulant")
    )


def _has_own_stress(run: Run, frames: CommitteeRun) -> bool:
    """Return whether the printed stress is that of the averaged ensemble.

    It is not with a bias, which the stress lacks, with beads, or if another potential drove the
    run.
    """
    is_own = np.std(frames.reduced(slice(None))[:, -1]) < _SAME_KT
    return bool(is_own and not run.biases and run.bias_eV is None and run.n_beads == 1)


def _refine_modulus(
    result: Reweighted, noise: Array, run: Run, frames: CommitteeRun, own: Fluctuation
) -> Reweighted:
    """Reduce the noise of a bulk modulus or compressibility with the run's pressures, if possible.

    The result gets a doubt if the fixed shape of the box makes it too stiff, or may do so.

    Args:
        result: The value from the fluctuations of the volume.
        noise: As in `_use_stress_estimate`.
        frames: The member energies and frame weights of `run`.
        own: The observable, which tells which of the two quantities it is.
    """
    table, names = run.table, run.roles.pressures
    has_pressure = len(names) == 1 and _has_own_stress(run, frames)
    has_pressure = has_pressure and not np.ptp(frames.weights.values)
    shows_shear = has_pressure and all(map(table.has, (*names, *_STRESS[:3])))
    is_liquid = run.relaxation and run.relaxation.is_liquid
    if Trait.FIXED_SHAPE in run.traits and not (shows_shear or is_liquid):
        result = doubted(result, _UNSEEN_SHEAR)
    if not has_pressure:
        return result
    if not table.has(names[0]):
        add = table.how_to_add.format(names[0].lower())
        return replace(result, notes=[*result.notes, f"for a much smaller sampling error {add}"])
    volumes_A3 = _free_volumes_A3(run, own.name)
    driving = ensemble(frames.driving_eV[:, None], run.kT_eV, "mean", frames.weights)

    def slope(pressures_bar: Array, power: int) -> Reweighted:
        """Estimate −⟨V⟩ cov(P, V)/var V in GPa from pressures (n,), and raise it to `power`."""
        check_finite(table.path, run.steps, pressures_bar, "a pressure")
        pressures_GPa = pressures_bar[:, None] * BAR_GPA
        response = fluctuations.pressure_slope(volumes_A3, pressures_GPa, power)
        return average_response(response, driving, method="cumulant")

    if not fluctuates(table.column(names[0])):
        return result
    pressures_bar = converted(table, names[0], "pressure")
    power = MODULI[own.name]
    sharp = slope(pressures_bar, power)
    if sharp.mean > 0 and sharp.sampling_error / sharp.mean < result.sampling_error / result.mean:
        result = _use_stress_estimate(result, noise, sharp)
    for name in filter(table.has, _STRESS[:3]):
        shear = slope(converted(table, name, "pressure") - pressures_bar, 1)
        if _is_significant(shear.mean, result.mean**power, shear.sampling_error):
            fact = f"compression changes {name} and the pressure unequally, so the box is too stiff"
            return doubted(result, Reason(Kind.STRAINED, fact, "let its shape change (aniso, tri)"))
    return result


def _use_stress_estimate(of_box: Reweighted, noise: Array, of_stress: Reweighted) -> Reweighted:
    """Replace the estimate from box fluctuations by the less noisy one from the stress.

    The members keep their differences from the mean, as the box fluctuations give them. `noise` (K,
    m) is the sampling error of these differences. The result gets a doubt if the two estimates
    differ significantly.
    """
    change, error = of_stress.mean - of_box.mean, of_stress.sampling_error
    verdict, reasons = of_box.verdict, of_box.reason_details
    if _is_significant(
        change, np.abs(of_stress.mean).max(), np.hypot(error, of_box.sampling_error)
    ):
        verdict = worst(verdict, "doubtful")
        reasons = [
            Reason(
                Kind.FLUCTUATIONS_DISAGREE,
                "the fluctuations of the box differ from this result of the stress by up to "
                f"{100 * np.abs(change).max() / np.abs(of_stress.mean).max():.0f} %",
                "see that barostat and thermostat have one temperature, or run longer",
            ),
            *reasons,
        ]
    return replace(
        of_box,
        mean=of_stress.mean,
        reference_mean=of_stress.mean,
        statistical_error=error,
        statistical_inefficiency=of_stress.statistical_inefficiency,
        members=of_box.members + change,
        members_statistical_error=np.hypot(error, noise),
        verdict=verdict,
        reason_details=reasons,
    )


def _is_significant(deviations: Array, scale: float, errors: Array) -> bool:
    """Return whether any deviation exceeds both 10 % of `scale` and 4.5 of its standard errors."""
    return bool(
        (np.abs(deviations) > np.maximum(_ALLOWED_FRACTION * scale, _SIGMAS * errors)).any()
    )


def _read_tensors(run: Run, columns: Sequence[str], vector: str, kind: str) -> Array | None:
    """Read the box or the stress of all frames as lower triangles (n, 3, 3); None if it is missing.

    Args:
        columns: Names of LAMMPS's six columns, in the order xx, yy, zz, xy, xz, yz.
        vector: Name of i-PI's column with the same six numbers, which is preferred.
        kind: "length" for a result in Å, or "pressure" for one in bar.
    """
    table = run.table
    names = [vector] if table.has(vector) else columns
    if not all(map(table.has, names)):
        return None
    numbers = np.column_stack([converted(table, name, kind) for name in names])
    check_finite(table.path, run.steps, numbers, f"a {kind}")
    tensors = np.zeros((len(numbers), 3, 3))
    tensors[:, [0, 1, 2, 1, 2, 2], [0, 1, 2, 0, 0, 1]] = numbers
    return tensors


def _name_keywords(run: Run, columns: Sequence[str], vector: str) -> str:
    """Return the output keywords that make the engine of a run write a tensor, for messages.

    These are the `columns` in lower case for LAMMPS, and otherwise `vector`, the name in i-PI.
    """
    return " ".join(columns).lower() if run.roles.volume == "Volume" else vector


def _read_boxes_A(run: Run, own: Fluctuation) -> Array:
    """Return the boxes (n, 3, 3) in Å, with LAMMPS's flips of a tilted box undone.

    Raises `QuorumError` if the run lacks them, or unless its barostat changes all lengths and
    angles. `own` names the observable in messages.
    """
    from ..observables.unit_cell import flips

    table = run.table
    _free_volumes_A3(run, own.name)
    boxes = _read_tensors(run, _BOX, "cell_h", "length")
    if boxes is None:
        add = table.how_to_add.format(_name_keywords(run, _BOX, "cell_h"))
        raise QuorumError(f"{table.path}: {own.name} needs the box; {add}")
    boxes = np.asarray(np.linalg.solve(flips(boxes, boxes[0]), boxes), dtype=float)
    metrics = fluctuations.metrics_of(boxes)
    is_fixed = (metrics.std(axis=0) < 1e-7 * metrics[:, :3].mean()).any()
    if is_fixed or np.linalg.eigvalsh(np.corrcoef(metrics.T))[0] < _MIN_EIGENVALUE:
        raise QuorumError(
            f"{table.path}: {own.name} needs all lengths and angles of the box to fluctuate "
            "freely; run with the keyword tri (LAMMPS) or <barostat mode='flexible'> (i-PI)"
        )
    return boxes


_PRESSURE = "constant pressure"
_DIPOLE = "the volume, and a [dipole](../how-to/spectra.md) after a colon"
FLUCTUATIONS = {
    fluctuation.name: fluctuation
    for fluctuation in (
        Fluctuation(
            "heat_capacity",
            "k_B",
            "of the positions only",
            "classical nuclei",
            _heat_capacity,
        ),
        Fluctuation(
            "bulk_modulus",
            "GPa",
            "isothermal, kT ⟨V⟩/var V or −⟨V⟩ cov(P, V)/var V",
            _PRESSURE,
            _bulk_modulus,
        ),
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
        Fluctuation(
            CONSTANT,
            "",
            "static, ε∞ + var M/(3 ε₀ V kT), for conducting boundaries",
            _DIPOLE,
            _dielectric_response,
        ),
        Fluctuation(
            TENSOR,
            "",
            "static, ε∞ + cov(M, M)/(ε₀ V kT), for conducting boundaries, in the axes of the box",
            _DIPOLE,
            _dielectric_response,
        ),
    )
}


def fluctuation_named(name: str) -> Fluctuation | None:
    """Look up a fluctuation formula by a name such as "elastic_constants:cubic".

    Returns None for any other observable. Raises `QuorumError` for a wrong option.
    """
    word, colon, option = name.partition(":")
    fluctuation = FLUCTUATIONS.get(word)
    if word in (CONSTANT, TENSOR):
        sources_in(name)
        return FLUCTUATIONS[word]._replace(name=name)
    if fluctuation is None or not colon:
        return fluctuation
    if not fluctuation.symmetry:
        raise QuorumError(
            Problem(f"got {option!r} in {name!r}, expected {word} alone", subject="observable")
        )
    option = option.removeprefix("symmetry=")
    if (symmetry := match_name(option, fluctuations.SYMMETRIES)) is None:
        raise QuorumError(f'{word}: got "{option}"; {nearest(option, fluctuations.SYMMETRIES)}')
    return fluctuation._replace(symmetry=symmetry)
