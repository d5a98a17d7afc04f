"""The free energy of each phase with both errors, fitted to the stored blocks."""
