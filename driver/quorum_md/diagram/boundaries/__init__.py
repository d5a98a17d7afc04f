"""The boundaries between phases, from their free energies."""
