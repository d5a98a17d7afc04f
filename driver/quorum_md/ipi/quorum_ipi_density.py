"""i-PI driver of a bias on a Fourier component of the density, loaded by path.

Its only parameter is a JSON file from `pinning.engines` with the structure, the waves, κ and a.
i-PI imports this file outside the package, so that all imports must be absolute.
"""

import json
from pathlib import Path
from typing import Any

from ipi.pes.dummy import Dummy_driver

from quorum_md.ipi.model import IpiStructures, Reply, to_reply
from quorum_md.order_parameters.pinned import FourierMode, Restraint

__DRIVER_NAME__ = "quorum-density"
__DRIVER_CLASS__ = "DensityDriver"


class DensityDriver(Dummy_driver):
    """Driver of a harmonic bias on a Fourier component of the density."""

    def __init__(self, file: str, *args: Any, **kwargs: Any) -> None:
        """Read the bias from the JSON *file*; i-PI's other arguments are ignored."""
        bias = json.loads(Path(file).read_text(encoding="utf-8"))
        self._template = IpiStructures(bias["template"], pbc=True)
        variable = FourierMode(tuple(bias["waves"]))
        self._restraint = Restraint(variable, bias["kappa_eV"], bias["center"], Path(file).parent)
        super().__init__()

    def compute_structure(self, cell: Any, pos: Any) -> Reply:
        """Compute the bias of one structure in atomic units, with the order parameter as extras.

        Args:
            cell: cell vectors as columns in Bohr, shape (3, 3).
            pos: positions in Bohr, shape (N, 3).
        """
        pull = self._restraint.evaluate(self._template.structure(cell, pos))
        extras = json.dumps({"q": pull.q})
        return to_reply(pull.energy_eV, pull.forces_eV_A, -pull.strain_eV.T, extras)
