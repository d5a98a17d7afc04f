"""A diagram as text, JSON, figure, CSV and TDB."""
