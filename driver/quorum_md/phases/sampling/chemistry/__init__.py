"""The swaps that sample the composition and the chemical order of a phase."""
