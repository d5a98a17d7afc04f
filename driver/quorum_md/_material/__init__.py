"""The layer below all workflows: the potential, the crystal, and whether a run keeps its phase."""
