"""The foundation model DIEP in place of DFT: `pip install diep`. It was fitted to r2SCAN."""

from diep.config import set_default_dtype
from diep.pretrained import make_calculator

# In single precision, three atoms that are nearly in a line can get forces of tens of eV/Å.
set_default_dtype("float", 64)
MODEL = make_calculator()  # outside the function, so that it is loaded once


def calculator(atoms):
    """The same calculator for every structure."""
    if unknown := sorted({*atoms.symbols} - {*MODEL.element_types}):
        raise ValueError(f"DIEP was not trained on {', '.join(unknown)}; choose another model")
    return MODEL
