"""The results as text, JSON, figures and files for other programs."""
