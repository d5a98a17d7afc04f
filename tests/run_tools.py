"""Short ways to read COLVAR files and to remove a bias, as `quorum reweight --bias` does."""

from quorum_md.runs.bias_energy import StatedBias
from quorum_md.runs.colvar import read_latest_rows
from quorum_md.runs.pool import remove_bias


def read_colvar(path):
    """Return the columns of a COLVAR file, with the last row of each time."""
    return read_latest_rows(path)[0]


def without_bias(run, bias_eV, name):
    """Return a run whose frames are weighted to remove a bias, shape (n_frames,)."""
    return remove_bias(run, StatedBias(name, bias_eV, bias_eV))[0]
