"""Transitions, triple points and tie lines from the free energies."""
