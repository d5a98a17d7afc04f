"""Results of a calculator object, which runs in this process and keeps no folder."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ase import Atoms

from ...errors import progress, warn
from ...structures.dft_outputs import check_calculation
from .batches import LabelsAhead
from .calculate import calculate
from .electrons import record_output
from .inputs import name_of
from .labeller import fails_too_often
from .reference import Reference
from .store import NAME

_TICK_S = 0.02  # the times of files come from a coarse clock


class InProcessLabeller:
    """The counterpart of a `Labeller` for the `calculator` of a reference method."""

    def __init__(self, reference: Reference) -> None:
        self.source = reference.calculator
        self._n_done = 0
        self._n_failed = 0

    def label(self, structures: Sequence[Atoms]) -> list[Atoms]:
        """Return the results that succeed; raises the calculator's error if too many fail."""
        results = []
        ahead = LabelsAhead(self._find_calculator)
        with progress(len(structures), "DFT", "structures") as bar:
            for k, atoms in enumerate(structures):
                own = atoms.copy()
                calculator = self._find_calculator(own)
                waiting = ((n, structures[n].copy()) for n in range(k + 1, len(structures)))
                self._n_done += 1
                result = ahead.label(k, own, calculator, waiting) or self._calculate(
                    own, calculator
                )
                if result is not None:
                    result.info[NAME] = name_of(atoms)
                    results.append(result)
                bar.update()
        return results

    def _find_calculator(self, atoms: Atoms) -> Any:
        return self.source if hasattr(self.source, "get_potential_energy") else self.source(atoms)

    def _calculate(self, atoms: Atoms, calculator: Any) -> Atoms | None:
        start_s = time.time() - _TICK_S
        try:
            result = calculate(atoms, calculator)
            files = Path(getattr(calculator, "directory", ".")).glob("*")
            record_output(result, check_calculation(result, files, start_s))
        except Exception as error:  # each code has exceptions of its own
            self._n_failed += 1
            if fails_too_often(self._n_failed, self._n_done, self._n_failed < self._n_done):
                raise
            warn(f"{name_of(atoms)}, of step {atoms.info['step']}: is left out, as {error}")
            return None
        return result
