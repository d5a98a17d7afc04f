"""Structures and trajectories from the files of any program, and cells of ice."""

from .ice_crystals import ice

__all__ = ["ice"]
