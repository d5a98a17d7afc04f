"""Kinds of PLUMED's actions, by their names."""

_STATIC = "RESTRAINT UPPER_WALLS LOWER_WALLS BIASVALUE EXTERNAL EXTENDED_LAGRANGIAN".split()
_CHANGING = "METAD PBMETAD MOVINGRESTRAINT ABMD MAXENT EDS DRR FISST CALIBER".split()
_WRITING = ("FLUSH", "COMMITTOR", "DEBUG", "EFFECTIVE_ENERGY_DRIFT")
_VARIATIONAL = ("VES_LINEAR_EXPANSION", "VES_DELTA_F")


def only_writes(action: str) -> bool:
    """True for an action that writes output and changes no value."""
    return action.startswith(("PRINT", "DUMP")) or action in _WRITING


def is_opes(action: str) -> bool:
    """True for a bias of OPES, which changes at first and then converges."""
    return action.startswith("OPES_")


def changes(action: str) -> bool:
    """True for a bias, other than one of OPES, that changes with time."""
    return action in (*_CHANGING, *_VARIATIONAL)


def is_bias(action: str) -> bool:
    """True for an action that is known to apply forces."""
    return action in _STATIC or changes(action) or is_opes(action)
