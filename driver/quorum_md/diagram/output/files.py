"""The free energies of all phases and members as files for other programs."""

from __future__ import annotations

import csv
import io
from pathlib import Path

import numpy as np

from ...base.files import write_atomically
from ...base.outputs import OutputFile
from ..combination import LinearCombination
from ..equilibria import Equilibria
from ..surface import PRESSURE, make_states
from .calphad import format_tdb

CSV_NAME = "free_energy.csv"
TDB_NAME = "free_energy.tdb"
_COLUMNS = "phase,temperature_K,pressure_GPa,fraction,free_energy_eV,sampling_error_eV"


class CsvFile(OutputFile):
    """The table of `format_csv`."""

    holds = "free energies of a diagram"
    pattern = _COLUMNS.encode()


class TdbFile(OutputFile):
    """The database of `format_tdb`."""

    holds = "a database that quorum wrote"
    pattern = rb"\$ Free energies of \S+[\s$]+by[\s$]+quorum"


def format_csv(diagram: Equilibria) -> str:
    """Return a table with a row for each phase and state at which it holds."""
    domain = diagram.domain
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    has_two_axes = domain.elements or PRESSURE in domain.axes
    kelvins = np.unique(np.linspace(*domain.temperatures_K, 21 if has_two_axes else 51))
    pressures_GPa = np.unique(np.linspace(*domain.pressures_GPa, 21))
    for number, phase in enumerate(diagram.free_energies):
        fractions = np.unique(np.linspace(*phase.fractions, 41))
        states = make_states(kelvins[:, None, None], pressures_GPa[:, None], fractions)
        states = states[phase.has_held(states)]
        states = states if len(states) else phase.held_states
        energy = LinearCombination.at(phase, states).times(domain.atoms_per_unit)
        result = energy.make_result(diagram.origin, is_judged=False)
        n_members = len(energy.sum_members()[0])
        if not number:
            members = [f"member_{k}_eV" for k in range(n_members)]
            writer.writerow([*_COLUMNS.split(","), *members])
        members_eV = (
            result.members if phase.has_members else np.full((n_members, len(states)), np.nan)
        )
        energies_eV = np.column_stack([result.mean, result.sampling_error, members_eV.T])
        for state, row in zip(states, energies_eV, strict=True):
            writer.writerow([phase.name, *(f"{x:.8g}" for x in state), *(f"{x:.7f}" for x in row)])
    return text.getvalue()


def write_anchored_tables(diagram: Equilibria, folder: Path) -> None:
    """Write anchored.csv and anchored.tdb into a folder, or remove those of former targets."""
    for name, format_file in ("anchored.csv", format_csv), ("anchored.tdb", format_tdb):
        if diagram.anchored:
            write_atomically(folder / name, format_file(diagram.anchored))
        else:
            (folder / name).unlink(missing_ok=True)


def write_tables(diagram: Equilibria, folder: Path) -> None:
    """Write `CSV_NAME` into a folder, and for a T–x diagram also `TDB_NAME`."""
    if diagram.binary:
        write_atomically(folder / TDB_NAME, format_tdb(diagram))
    write_csv(diagram, folder)


def write_csv(diagram: Equilibria, folder: Path) -> None:
    """Write `CSV_NAME` into a folder, unless no phase has a free energy."""
    if diagram.free_energies:
        write_atomically(folder / CSV_NAME, format_csv(diagram))
