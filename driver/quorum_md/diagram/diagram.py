"""The diagram as users get it."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from .. import figures
from ..analysis.reports import as_json
from ..averages.result import Result
from ..base.outputs import ReportFile
from ..base.tables import PathLike
from ..errors import QuorumError
from .equilibria import Equilibria
from .experiment import compare_with_experiment, list_missed_targets
from .file import Remarks, pack_diagram, read_diagram_file
from .measurements import convert_measurements, make_tables
from .output.calphad import format_tdb
from .output.experiment import collect_experiment, format_experiment
from .output.figure import draw_diagram, fill_figure, make_figure
from .output.files import CsvFile, TdbFile, format_csv
from .output.selection import collect_numbers
from .output.summary import format_summary
from .output.text import format_diagram
from .output.view import View
from .results import (
    Comparison,
    MeltingRange,
    MetastablePhase,
    TieLine,
    Transition,
    TriplePoint,
    UnknownField,
)

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_MOST_SHOWN = 8  # transitions in the `repr`
_NO_REMARKS = Remarks()


class Diagram:
    """Free energies of phases, and the transitions between them, with errors and verdicts.

    `quorum_md.phase_diagram` computes one, and `Diagram.load` reads one from a file. All results
    include the `corrections`. `print` shows them as tables.
    """

    def __init__(self, equilibria: Equilibria, remarks: Remarks = _NO_REMARKS) -> None:
        self.equilibria = equilibria
        self.remarks = remarks

    def get_remarks(self) -> Remarks:
        return self.remarks

    def __reduce__(self) -> tuple[Any, ...]:
        return Diagram, (self.equilibria, self.get_remarks())

    # --- Results ----------------------------------------------------------------------------------

    @property
    def phases(self) -> tuple[str, ...]:
        """Names of the phases that have a free energy; last those that another phase includes."""
        return (*self.equilibria.phases, *self.equilibria.hosts)

    @property
    def temperatures_K(self) -> tuple[float, float]:
        """The lowest and the highest temperature."""
        return self.equilibria.domain.temperatures_K

    @property
    def transitions(self) -> list[Transition]:
        """All transitions in the range, the stable ones first.

        With a range of pressures too, these are points of the stable lines. With two elements they
        are the invariant points and the transitions of the pure elements. A transition that the
        correction to DFT has moved out of the range is kept.
        """
        return self.equilibria.transitions

    @property
    def triple_points(self) -> list[TriplePoint]:
        """The stable triple points in the ranges of temperature and pressure."""
        return self.equilibria.triple_points

    @property
    def melting_ranges(self) -> list[MeltingRange]:
        """Solidus, liquidus and partition coefficients of each crystal of an alloy.

        The list is empty without `melting_range = true` in [goal], and after `without`.
        """
        return self.equilibria.melting_ranges

    @property
    def metastable_phases(self) -> list[MetastablePhase]:
        """The phases that are stable nowhere in a T–x diagram, and their distance from the hull."""
        return self.equilibria.metastable_phases

    @property
    def unknown_fields(self) -> list[UnknownField]:
        """The parts of a T–x diagram whose stable phases are not known, each with a remedy."""
        return self.equilibria.unknown_fields

    @property
    def comparisons(self) -> list[Comparison]:
        """Melting points, latent heats and volume changes, and the points of [measured].

        The package chemicals adds measured values at ambient pressure, if it is installed.
        """
        return compare_with_experiment(self.equilibria)

    @property
    def notes(self) -> list[str]:
        """Remarks on the results that change no verdict."""
        return [*map(str, self.get_remarks().notes)]

    @property
    def shortfalls(self) -> list[str]:
        """Sentences on what was asked for and not reached; `quorum phases` then exits with 1."""
        return [*map(str, self.get_remarks().shortfalls)]

    def tie_lines(self, temperature_K: float) -> list[TieLine]:
        """Return the pairs of phases of a T–x diagram that are in equilibrium.

        Args:
            temperature_K: a temperature within the range.
        """
        return self.equilibria.tie_lines(temperature_K)

    def ordering_temperature(self, phase: str, fraction: float) -> Transition:
        """Return the temperature below which a crystal orders continuously, as B2 does from bcc.

        Args:
            phase: the name of the ordered phase.
            fraction: x, the fraction of the second element.
        """
        return self.equilibria.ordering_temperature(phase, fraction)

    def free_energy(
        self, phase: str, temperature_K: Any, pressure_GPa: Any = None, fraction: Any = None
    ) -> Result:
        """Return G in eV per atom, or per molecule of a molecular phase; F at a fixed volume.

        The zero of energy is that of the model, also after a correction to DFT. Phases share much
        of the error of that correction, so compare them by `difference`.

        Args:
            phase: one of the `phases`.
            temperature_K: a number or an array.
            pressure_GPa: the same; needed if the diagram has a range of pressures.
            fraction: the same, of the second element; needed for a solution.
        """
        return self.equilibria.free_energy(phase, temperature_K, pressure_GPa, fraction)

    def gibbs(
        self, phase: str, temperature_K: Any, pressure_GPa: Any = None, fraction: Any = None
    ) -> Result:
        """Return the Gibbs energy of a phase; the arguments are those of `free_energy`.

        Raises:
            QuorumError: the diagram is of a fixed volume.
        """
        if self.equilibria.domain.has_fixed_volume:
            raise QuorumError("gibbs: the volume is fixed, so the diagram has F; call free_energy")
        return self.free_energy(phase, temperature_K, pressure_GPa, fraction)

    def difference(
        self,
        first: str,
        second: str,
        temperature_K: Any,
        pressure_GPa: Any = None,
        fraction: Any = None,
    ) -> Result:
        """Return G of the second phase minus that of the first. Errors that both share cancel.

        Args:
            first, second: two of the `phases`, of one composition.
            temperature_K, pressure_GPa, fraction: as in `free_energy`.
        """
        return self.equilibria.difference(first, second, temperature_K, pressure_GPa, fraction)

    def vacancy(self, phase: str, temperature_K: Any, pressure_GPa: Any = None) -> Result:
        """Return the free energy of formation G_f of a vacancy in eV.

        The fraction of empty sites is exp(−G_f/kT).

        Args:
            phase: a crystal that has `vacancy = true`.
            temperature_K, pressure_GPa: as in `free_energy`.
        """
        return self.equilibria.vacancy(phase, temperature_K, pressure_GPa)

    # --- Corrections ------------------------------------------------------------------------------

    @property
    def corrections(self) -> tuple[str, ...]:
        """Names of the corrections: "nuclei", "dft" for the reference method, and "measured"."""
        return tuple(correction.name for correction in self.equilibria.corrections)

    def anchor(self, measured: Mapping[str, Any] | None = None) -> Diagram:
        """Return the T–x diagram with measured free energies of fusion and the computed mixing.

        It needs no runs, and none of its results is "ok".

        Args:
            measured: entries as in the table [measured], such as ``{"Si": "table"}``; by default
                those of the run file.

        Raises:
            QuorumError: no T–x diagram, no target, or an entry that does not fit the diagram.
        """
        diagram = self.equilibria
        if not diagram.binary:
            raise QuorumError("anchor: needs a T–x diagram; for a melting point see `comparisons`")
        if measured is not None:
            tables = make_tables(measured)
            entries = convert_measurements(tables, diagram.domain, diagram.free_energies, {})
            diagram = diagram.with_measurements(entries)
        if diagram.anchored is None:
            no_target = 'anchor: has no target; give measured values, such as {"Si": "table"}'
            raise QuorumError(diagram.anchoring_failure or no_target)
        return Diagram(diagram.anchored, Remarks(shortfalls=tuple(list_missed_targets(diagram))))

    @property
    def shown(self) -> Diagram:
        """The diagram that commands draw: the anchored one, if there is one."""
        return self.anchor() if self.equilibria.anchored else self

    def without(self, correction: str) -> Diagram:
        """Return the diagram without a correction, and without the `notes` and `shortfalls`.

        Args:
            correction: one of the `corrections`. Without "dft" it is the diagram of the committee,
                with its model errors.
        """
        remarks = Remarks(source=self.get_remarks().source)
        return Diagram(self.equilibria.remove_correction(correction), remarks)

    # --- Files and figures ------------------------------------------------------------------------

    @staticmethod
    def load(path: PathLike) -> Diagram:
        """Read a diagram. It needs neither the folder of its runs nor its model.

        Args:
            path: a file of `save`, or of `--json` of `quorum phases` or `quorum verify`.

        Raises:
            QuorumError: the file is missing, damaged, or of a later version.
        """
        data, remarks = read_diagram_file(path)
        return Diagram(Equilibria(data), remarks)

    def save(self, path: PathLike) -> None:
        """Write the results as JSON, with all that `load` needs.

        Args:
            path: the file. As in all methods that write, it may replace only one of its kind.
        """
        self.check_has_phases(path)
        remarks = {"notes": self.notes, "shortfalls": self.shortfalls}
        numbers = collect_numbers(self.equilibria) | collect_experiment(self.equilibria)
        content = as_json(numbers | remarks | self.pack(path))
        ReportFile(path).write(json.dumps(content, indent=1, ensure_ascii=False) + "\n")

    def pack(self, path: PathLike) -> dict[str, Any]:
        """Return the entry that lets `load` read the JSON file `path`."""
        return pack_diagram(self.equilibria.data, self.get_remarks(), path)

    def to_csv(self, path: PathLike) -> None:
        """Write the free energies of all phases and members on a grid, with their errors.

        Args:
            path: the file.
        """
        self.check_has_phases(path)
        CsvFile(path).write(format_csv(self.equilibria))

    def to_tdb(self, path: PathLike) -> None:
        """Write the free energies as a CALPHAD database, for pycalphad and other programs.

        Args:
            path: the file.

        Raises:
            QuorumError: the diagram is not of a range of temperatures at one pressure.
        """
        self.check_has_phases(path)
        TdbFile(path).write(format_tdb(self.equilibria))

    def plot(
        self,
        filename: PathLike | None = None,
        *,
        ax: Axes | None = None,
        celsius: bool = False,
        weight_percent: bool = False,
        overlay: PathLike | Sequence[PathLike] | None = None,
    ) -> Axes:
        """Draw the diagram with its errors, and return the axes of its main panel.

        Without arguments it makes a figure of pyplot, which a notebook or `pyplot.show` displays.

        Args:
            filename: a PNG, PDF or SVG file to write.
            ax: axes for the main panel alone, without title, table and legend.
            celsius, weight_percent: units for the axes of a T–x diagram.
            overlay: files to draw over a T–x diagram. A CSV file has measured points, in columns
                such as "T_K" and "x_Ag". An assessed database ends in .tdb, and needs pycalphad.
        """
        view = View.from_options(celsius, weight_percent, overlay)
        self.check_has_phases("plot")
        figures.check_matplotlib("plot")
        if filename is not None:
            if ax is not None:
                raise QuorumError(
                    "plot: got filename and ax, expected one; save that figure itself"
                )
            figures.check_figure_path(str(filename))
            with figures.style():
                figure = make_figure(self.equilibria, view=view)
                figures.save(figure, str(filename))
            return figure.axes[0]
        if ax is not None:
            draw_diagram(ax, self.equilibria, view)
            return ax
        from matplotlib import pyplot

        figure = pyplot.figure(layout="constrained")
        fill_figure(figure, self.equilibria, view)
        return figure.axes[0]

    def check_has_phases(self, subject: object) -> None:
        if not self.phases:
            raise QuorumError(f"{subject}: no phase has a free energy; see `shortfalls`")

    def __str__(self) -> str:
        tables = format_diagram(self.equilibria, [*self.notes, *self.shortfalls])
        tables += format_experiment(self.equilibria)
        tables += format_summary(self.equilibria, self.get_remarks().shortfalls)
        return "\n".join([self._describe(), "", *tables])

    def __repr__(self) -> str:
        stable = [point for point in self.transitions if point.is_stable]
        lines = [f"{self.equilibria.name_transition(x)}: {x}" for x in stable[:_MOST_SHOWN]]
        if len(stable) > _MOST_SHOWN:
            lines.append(f"and {len(stable) - _MOST_SHOWN} more transitions")
        lines += [f"not reached: {sentence}" for sentence in self.shortfalls]
        return "<" + "\n  ".join([self._describe(), *lines]) + ">"

    def _describe(self) -> str:
        domain = self.equilibria.domain
        kelvins, pressures = (" to ".join(f"{x:g}" for x in sorted({*y})) for y in domain.ranges)
        where = "a fixed volume" if domain.has_fixed_volume else f"{pressures} GPa"
        parts = [
            f"Diagram of {self.equilibria.formula} ({', '.join(self.phases) or 'no phase yet'})",
            f"{kelvins} K at {where}",
            *(f"corrected {x.describe()}" for x in self.equilibria.corrections),
        ]
        return ", ".join(parts)
