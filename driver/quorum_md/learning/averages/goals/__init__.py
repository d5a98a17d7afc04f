"""Kinds of goals of a loop. Each says which structures DFT gets, and which runs give its values."""

from ..plan import Plan
from ..state.folder import Folder
from .alloy import MoltenAlloy, SolidAlloy
from .goal import Goal, Wanted
from .melting_point import MeltingPoint
from .one_phase import Crystal, Melt
from .transition import CrystalTransition

__all__ = ["Goal", "Wanted", "goal_of"]

_GOALS: dict[str, type[Goal]] = {
    "crystal": Crystal,
    "melt": Melt,
    "alloy": SolidAlloy,
    "molten alloy": MoltenAlloy,
    "melting point": MeltingPoint,
    "transition temperature": CrystalTransition,
}


def goal_of(plan: Plan, folder: Folder) -> Goal:
    """The goal that learn.toml has."""
    return _GOALS[folder.file.settings.goal](plan, folder)
