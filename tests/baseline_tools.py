"""A committee with a baseline, joined in Python; `quorum baseline` joins them in a file."""

from quorum_md.models import load_potential
from quorum_md.models.calculators import JoinedPotential
from quorum_md.models.load import load_quietly
from quorum_md.models.potential import WeightedBaseline, offsets_table


def with_baseline(committee, baseline, sigma_eV, *, correction=False, offsets_eV=None):
    """Return the joined potential. `offsets_eV` are added to the baseline, for each atom."""
    parts = [load_potential(committee), load_quietly(baseline)]
    weighting = WeightedBaseline(sigma_eV, correction)
    return JoinedPotential(parts, weighting, offsets_table(offsets_eV or {}))
