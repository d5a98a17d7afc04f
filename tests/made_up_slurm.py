"""A stand-in for the commands of Slurm, whose jobs wait until a test ends them."""

import os
from pathlib import Path

# It acts by the name of its link. The file `limit` has the most jobs that may wait, and `cluster`
# names a cluster other than the default one. While `busy` exists, the controller does not answer.
_PROGRAM = r"""#!/usr/bin/env bash
name=${0##*/}; queue=${0%/*}; words=" $* "
if [ -e "$queue/busy" ]; then
    echo "$name: error: Socket timed out on send/recv operation" >&2; exit 1
fi
cluster=$(< "$queue/cluster")
is_visible() { [ -z "$cluster" ] || [[ $words = *" --clusters=$cluster "* ]]; }
exec 9> "$queue/lock"; flock 9
case $name in
sbatch)
    number=$(($(wc -l < "$queue/jobs") + 100))
    if [ "$(grep -c PENDING "$queue/jobs")" -ge "$(< "$queue/limit")" ]; then
        echo "sbatch: error: QOSMaxSubmitJobPerUserLimit" >&2
        echo "sbatch: error: Batch job submission failed: Job violates accounting/QOS policy" >&2
        exit 1
    fi
    echo "$number|PENDING|$PWD" >> "$queue/jobs"; exec 9>&-
    if [[ $words = *" --parsable "* ]]; then echo "$number${cluster:+;$cluster}"
    else echo "Submitted batch job $number${cluster:+ on cluster $cluster}"; fi
    [[ $words = *" --wait "* ]] && exec tail -f /dev/null;;
squeue) is_visible && cat "$queue/jobs";;
scancel) is_visible && for x; do sed -i "s/^$x|PENDING/$x|CANCELLED/" "$queue/jobs"; done;;
esac
exit 0
"""


class MadeUpSlurm:
    """A queue in a folder; `path` is the PATH that has its commands."""

    def __init__(self, folder, limit=1000, cluster=""):
        self.folder = Path(folder).resolve()
        self.folder.mkdir()
        texts = {"slurm": _PROGRAM, "jobs": "", "limit": str(limit), "cluster": cluster}
        for name, text in texts.items():
            (self.folder / name).write_text(text)
        (self.folder / "slurm").chmod(0o755)
        for name in ("sbatch", "squeue", "sacct", "scontrol", "scancel"):
            (self.folder / name).symlink_to("slurm")
        self.path = f"{self.folder}{os.pathsep}{os.environ['PATH']}"

    @property
    def jobs(self):
        """The number, state and folder of each job."""
        return [line.split("|") for line in (self.folder / "jobs").read_text().splitlines()]

    @property
    def pending(self):
        """The folders of the jobs that wait, by number."""
        return {number: Path(place) for number, state, place in self.jobs if state == "PENDING"}

    def end_jobs(self, calculate, n_lost=0):
        """Call a function with the folder of each pending job, except the first `n_lost`."""
        text = (self.folder / "jobs").read_text()
        for folder in [*self.pending.values()][n_lost:]:
            calculate(folder)
        text = text.replace("PENDING", "NODE_FAIL", n_lost).replace("PENDING", "COMPLETED")
        (self.folder / "jobs").write_text(text)
