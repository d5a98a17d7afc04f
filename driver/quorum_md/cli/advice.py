"""The options by which a command applies the remedies that shared code advises."""

import argparse

from ..base.remedies import IN_THE_FILE, Remedy

_BY_OPTION = (  # of two options for one remedy, the later one counts
    ("elements", Remedy.ELEMENTS, "give --elements, one for each type"),
    (
        "cell",
        Remedy.CELL,
        'give --cell A B C in Å (--cell none: atoms in vacuum), or write Lattice="…" into its '
        "comments",
    ),
    ("units", Remedy.LAMMPS_UNITS, "state those of the LAMMPS script (--units metal)"),
    (
        "lammps_units",
        Remedy.LAMMPS_UNITS,
        "state those of the LAMMPS script (--lammps-units metal)",
    ),
    (
        "units",
        Remedy.N2P2_UNITS,
        "give --units metal for eV and Å, or --units atomic for hartree and bohr",
    ),
    ("energy_key", Remedy.ENERGY_KEY, "give --energy-key"),
    ("forces_key", Remedy.FORCES_KEY, "give --forces-key"),
    ("stress", Remedy.NO_STRESS, "give --no-stress"),
    ("n_members", Remedy.FEWER_MEMBERS, "lower --members"),
    ("learning_rate", Remedy.STABLE_TRAINING, "lower --learning-rate"),
)


def remedies_of(args: argparse.Namespace) -> dict[Remedy, str]:
    """The words of the remedies for a command, which name only options that it has."""
    return IN_THE_FILE | {remedy: words for option, remedy, words in _BY_OPTION if option in args}
