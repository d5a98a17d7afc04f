"""Thermodynamic averages from machine-learning potentials, with their errors.

    import quorum_md
    energy = quorum_md.average("log.lammps", "pe")
    print(energy)  # mean ± sampling error ± model error, and a verdict

Each name here is imported when it is first used, so that commands start at once.
"""

import importlib
import os
from typing import TYPE_CHECKING, Any

from ._version import __version__ as __version__
from .migrations import moved_modules

if TYPE_CHECKING:
    from .analysis import average, averages_of, combine, load_runs, locate
    from .analysis.score import score
    from .analysis.select import select_frames
    from .analysis.transport import transport_of
    from .api import phase_diagram
    from .averages import Result, reweight
    from .diagram import Diagram
    from .errors import QuorumError, UnfinishedError
    from .exchange.from_python import replica_exchange
    from .learning import learn
    from .models import load_potential
    from .models.calibrate import calibrate
    from .models.density.fit import fit_potential
    from .tuning import tune
    from .verification import verify

MODULES = {
    **dict.fromkeys(("average", "averages_of", "combine", "load_runs", "locate"), "analysis"),
    **dict.fromkeys(("Result", "reweight"), "averages"),
    **dict.fromkeys(("QuorumError", "UnfinishedError"), "errors"),
    "Diagram": "diagram",
    "calibrate": "models.calibrate",
    "fit_potential": "models.density.fit",
    "learn": "learning",
    "load_potential": "models",
    "phase_diagram": "api",
    "replica_exchange": "exchange.from_python",
    "score": "analysis.score",
    "select_frames": "analysis.select",
    "transport_of": "analysis.transport",
    "tune": "tuning",
    "verify": "verification",
}
__all__ = [
    "Diagram",
    "QuorumError",
    "Result",
    "UnfinishedError",
    "average",
    "averages_of",
    "calibrate",
    "combine",
    "fit_potential",
    "learn",
    "load_potential",
    "load_runs",
    "locate",
    "phase_diagram",
    "replica_exchange",
    "reweight",
    "score",
    "select_frames",
    "transport_of",
    "tune",
    "verify",
]


def __getattr__(name: str) -> Any:
    if name not in MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f".{MODULES[name]}", __name__), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *MODULES})


moved_modules.install()
if "PLUMED_KERNEL" in os.environ or "CONDA_PREFIX" in os.environ:  # before numpy is imported
    importlib.import_module(".base.plumed", __name__).load_runtime()
