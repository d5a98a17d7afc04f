"""The dynamics of a phase in LAMMPS, which yield the blocks."""
