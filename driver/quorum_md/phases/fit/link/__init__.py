"""The links from the free energies of a surrogate to those of the potential of the run file."""
