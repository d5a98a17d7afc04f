"""The start of a phases.toml without [dft], which is all that other packages may use."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ...base.files import STOPPED, OutOfTime
from ...base.progress_log import logger
from ...errors import QuorumError
from ...phases.execution.preparation import find_phases
from ...phases.execution.runner import LammpsRunner
from ...phases.execution.workflow import run_with
from ...phases.fit.fitted_diagram import FittedDiagram
from ...phases.system.input import has_surrogate, read_phases
from ...phases.system.surrogate_rounds import FOLDER as SURROGATE_FOLDER
from ..common.labels import LABELS
from .loop import SurrogateLoop


def _has_begun(folder: Path) -> bool:
    """Return whether an output folder has labels of a surrogate, or blocks."""
    patterns = f"{SURROGATE_FOLDER}/*/{LABELS}", "*/*/*.npz"
    return any(any(folder.glob(pattern)) for pattern in patterns)


def run_with_potential(
    path: str,
    world: Any,
    *,
    only: str | None = None,
    began: float | None = None,
    after_pass: Callable[[FittedDiagram], None] = lambda _: None,
) -> int:
    """Run a phases.toml without [dft] by the route that it asks for, as `phases.run` does."""
    began = time.monotonic() if began is None else began
    run = partial(run_with, path=path, world=world, began=began)
    run = partial(run, only=only, after_pass=after_pass)
    file = read_phases(path)
    if world.rank == 0 and _has_begun(file.folder):  # loading a model may take minutes
        logger.info(f"resuming the run in {file.settings.output.folder}")
    if not has_surrogate(file):
        return run(LammpsRunner())
    if only is not None:
        raise QuorumError(f"--only: {path} has a surrogate, which all phases share; leave it out")
    if not find_spec("torch"):
        raise file.error("potential", "surrogate: its fit needs PyTorch; run `pip install torch`")
    try:
        file = find_phases(file, world, began)
    except OutOfTime:
        return STOPPED
    return SurrogateLoop(file, world, run, began).run()
