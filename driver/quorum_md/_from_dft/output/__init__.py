"""Progress, cost and results as text and JSON."""
