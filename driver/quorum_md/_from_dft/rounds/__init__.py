"""The decisions on which step comes next."""
