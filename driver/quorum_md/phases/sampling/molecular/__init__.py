"""Phases of molecules: their start, their reference system and their stability."""
