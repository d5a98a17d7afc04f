"""Step 1: find the volumes and the magnetic moments of the crystals."""
