"""The rounds of a run: its ranks, the runners of its jobs, and its progress."""
