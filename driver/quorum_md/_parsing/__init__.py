"""Readers of what people type: values, formulas, run files and LAMMPS scripts."""
