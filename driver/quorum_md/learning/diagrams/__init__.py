"""A phase diagram from a reference method: `quorum phases` with [dft]."""
