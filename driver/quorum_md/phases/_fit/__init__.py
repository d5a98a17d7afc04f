"""From the stored blocks of a phase to its free energy, with both errors."""
