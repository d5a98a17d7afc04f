"""The result that the user's own DFT would have given, from single points on frames of a run.

The difference ΔV = V_DFT − V_model is known in a few frames. A cheap function is fitted to its
forces, energies and stress (`difference`), and evaluated in all frames. Perturbation theory turns
it into the shift of an average or a free energy, and what the fit misses is measured in frames that
it has not seen (`shifts`). So a bad fit gives a large error, not a wrong number.
"""

from .averages import frames_to_verify, verify
from .melting import frames_of_both_phases, verify_melting_point
from .results import Verification, Verified
from .single_points import Dft
from .transitions import frames_of_phases, verify_transitions

__all__ = [
    "Dft",
    "Verification",
    "Verified",
    "frames_of_both_phases",
    "frames_of_phases",
    "frames_to_verify",
    "verify",
    "verify_melting_point",
    "verify_transitions",
]
