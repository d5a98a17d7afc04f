"""`phase_diagram`, which serves both a potential and a reference method."""
