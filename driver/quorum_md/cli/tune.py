"""``quorum tune``: a committee that also meets measured values."""

import argparse

from ..base.files import STOPPED
from ..tuning import tune
from . import write_report
from .learn import signals_as_ctrl_c
from .verify import tell


def run_tune(args: argparse.Namespace) -> int:
    """Tune a model; 1 if a new run has not confirmed a transition."""
    try:
        with signals_as_ctrl_c():
            tuning = tune(
                args.model,
                args.sources,
                args.target,
                args.output,
                trajectories=args.trajectory,
                data=args.data,
                n_confirmations=args.confirmations,
                ranks=args.ranks,
                folder=args.folder,
                n_atoms=args.atoms,
                discard=args.discard,
                temperature_K=args.temperature,
                reading={"elements": args.elements, "units": args.lammps_units},
                tell=tell,
            )
    except KeyboardInterrupt:
        tell("interrupted; resume with the same command")
        return STOPPED
    if not write_report(args.json, tuning.report()):
        print(tuning)
    return int(not tuning.is_met)
