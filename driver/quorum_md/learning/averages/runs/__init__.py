"""The runs of a committee: for averages, for transitions, and for new structures."""
