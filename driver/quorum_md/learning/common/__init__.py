"""The parts of active learning that `quorum learn` and `quorum phases` share."""
