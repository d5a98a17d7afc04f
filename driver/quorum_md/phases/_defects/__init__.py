"""The free energy of formation of a vacancy."""
