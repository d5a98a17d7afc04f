"""Files, run files, messages and processes: what all other packages build on."""
