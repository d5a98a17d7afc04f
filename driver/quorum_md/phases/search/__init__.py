"""The search for the crystals of a formula, with a potential or a reference method."""
