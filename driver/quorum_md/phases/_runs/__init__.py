"""The dynamics of a phase in LAMMPS, and the blocks that they store."""
