"""Types of the arrays of this package, for annotations, and the order of a stress."""

import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float64]
Integers = NDArray[np.int64]
VOIGT = np.array([0, 4, 8, 5, 2, 1])  # places of xx yy zz yz xz xy in a flat (3, 3) array
