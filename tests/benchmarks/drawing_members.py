"""Time and memory of drawing members: python drawing_members.py DATA.extxyz COPIES.

DATA.extxyz has training data of nbmotaw2, of which so many copies stand for a larger set.
"""

import resource
import sys
import time

from quorum_md.models.density.redraw import with_new_members
from quorum_md.models.metatomic import MetatomicPotential
from quorum_md.models.potential import find_model
from quorum_md.structures.labels import take_results
from quorum_md.structures.read import read_frames


def measure(path, n_copies):
    take_results(frames := read_frames(path), path)
    frames *= n_copies
    start_s = time.process_time()
    with_new_members(MetatomicPotential(find_model("nbmotaw2")), frames)
    peak_GB = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6
    print(f"{len(frames)} structures: {time.process_time() - start_s:.0f} s, {peak_GB:.1f} GB")


if __name__ == "__main__":
    if len(sys.argv) == 3:
        measure(sys.argv[1], int(sys.argv[2]))
    else:  # as in `make bench`, which has no data
        print(__doc__)
