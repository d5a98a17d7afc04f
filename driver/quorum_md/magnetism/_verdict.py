"""The verdict on a Curie temperature."""

import numpy as np

from .._messages.limits import MAGNON_SPINS
from .._messages.reasons import Kind, Reason, verdict_of
from ..averages.equilibration import transient
from ..averages.timeseries import variance_of_mean
from ..averages.verdict import INDEPENDENT_DOUBTFUL, INDEPENDENT_INVALID
from ._ground_state import collinear_order
from ._magnon_verdict import of_moments
from ._moments import has_moments
from .couplings import Couplings, _mean, _symmetrised
from .spins import Sampled

_MOST_SIZE_ERROR = 0.02  # of the Curie temperature; it was measured on lattices with less
_LONGEST_START = 0.2  # part of the measurements in which the order may still relax


def judge(large: Sampled, curie_K: float, size_error_K: float) -> tuple[str, list[str]]:
    """Verdict and reasons, from the order of the large lattice at the transition."""
    order2 = large.order2[:, np.abs(large.temperatures_K - curie_K).argmin()]
    n_independent = float(order2.var() / variance_of_mean(order2))
    reasons: list[str] = []
    if n_independent < INDEPENDENT_DOUBTFUL:
        reasons.append(
            Reason(
                Kind.SHORT_RUN,
                f"only {int(n_independent)} independent measurements at the transition, expected "
                f"{INDEPENDENT_DOUBTFUL:.0f}",
                "take more --measurements",
                level="invalid" if n_independent < INDEPENDENT_INVALID else "doubtful",
            )
        )
    if (n_start := transient(order2)) > _LONGEST_START * len(order2):
        reasons.append(
            Reason(
                Kind.DRIFT,
                f"the order still relaxes in the first {n_start} of {len(order2)} measurements",
                "take more --measurements",
            )
        )
    if size_error_K > _MOST_SIZE_ERROR * curie_K:
        reasons.append(
            Reason(
                Kind.FINITE_SIZE,
                f"the size of the lattices changes the result by {size_error_K / curie_K:.1%}, "
                f"expected at most {_MOST_SIZE_ERROR:.0%}",
                "take more --spins",
            )
        )
    return verdict_of(reasons), reasons


def judge_order(couplings: Couplings) -> list[str]:
    """A reason if the best collinear order contradicts the moments of the files."""
    if not has_moments(couplings) or len(couplings.atoms) > MAGNON_SPINS:  # the search is dense
        return []
    mean = _symmetrised(_mean(couplings, range(couplings.n_members)))
    flips, signs = collinear_order(mean)
    in_next_cell = -signs if flips.any() else signs
    return of_moments(np.tile(mean.moments_muB[0], 2), np.append(signs, in_next_cell))
