"""`quorum learn`: fit a committee to ever more DFT structures until an average is known."""
