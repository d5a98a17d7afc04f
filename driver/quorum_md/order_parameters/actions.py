"""Kinds of PLUMED's actions, by their names."""

# the biases of `runs.plumed`, which is in a higher layer; a test compares the two
_BIASES = """RESTRAINT UPPER_WALLS LOWER_WALLS UWALLS LWALLS BIASVALUE EXTERNAL FUNNEL METAD PBMETAD
TTMETAD MOVINGRESTRAINT ABMD MAXENT EDS DRR LOGMFD EXTENDED_LAGRANGIAN FISST CALIBER METAINFERENCE
RESCALE VES_LINEAR_EXPANSION VES_DELTA_F PLUMED""".split()
_WRITING = ("FLUSH", "COMMITTOR", "DEBUG", "EFFECTIVE_ENERGY_DRIFT")


def only_writes(action: str) -> bool:
    """True for an action that writes output and changes no value."""
    return action.startswith(("PRINT", "DUMP")) or action in _WRITING


def is_bias(action: str) -> bool:
    """True for an action that is known to apply forces."""
    is_of_module = action.startswith(("OPES_", "MAZE_")) and action != "MAZE_LOSS"
    return is_of_module or action.removesuffix("_SCALAR") in _BIASES
