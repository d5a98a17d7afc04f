"""Short ways to read COLVAR files and to remove a bias, as `quorum reweight --bias` does."""

from quorum_md.runs._bias_energy import StatedBias
from quorum_md.runs.colvar import _last_rows
from quorum_md.runs.pool import _freed


def read_colvar(path):
    """Return the columns of a COLVAR file, with the last row of each time."""
    return _last_rows(path)[0]


def without_bias(run, bias_eV, name):
    """Return a run whose frames are weighted to remove a bias, shape (n_frames,)."""
    return _freed(run, StatedBias(name, bias_eV, bias_eV))[0]
