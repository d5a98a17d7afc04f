"""Potentials and committees.

Importing this package does not import torch; loading a model file does.
"""

import sys

from .compiled import import_metatensor
from .load import load_potential
from .potential import Potential, Prediction
from .scaled import Calibrated

if "torch_geometric" in sys.modules:
    import_metatensor()

__all__ = ["Calibrated", "Potential", "Prediction", "load_potential"]
