"""Reweighting against runs of single members: python member_runs.py FOLDER [c4 l4 c8 l7].

The crystal is the template `npt` as it is. The liquid is the template `melt` with nbmotaw2, whose
members differ by 4 % in volume there. The verdict refuses that, so they are brought four times
closer to their mean. The most distant member is among those that run. All take 25 core-minutes.
"""

import os
import re
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

import numpy as np
from metatomic.torch import ModelMetadata

import quorum_md
from quorum_md.base.files import sha256_of
from quorum_md.models.committee import save
from quorum_md.models.density import export
from quorum_md.models.density.properties import potential_of, single_member

INPUTS = Path(__file__).resolve().parents[2] / "inputs" / "lammps"
CLOSER = 0.25
# name, template, cells along an edge, steps of the committee and of a member, members that run
SYSTEMS = [
    ("c4", "npt", 4, 30000, 6000, 5),
    ("l4", "melt", 4, 30000, 10000, 5),
    ("c8", "npt", 8, 30000, 2500, 4),
    ("l7", "melt", 7, 20000, 4000, 4),
]


def run(name, script, steps):
    if not Path(f"log.{name}").exists():
        Path(f"in.{name}").write_text(script)
        words = (
            f"lmp -in in.{name} -log log.{name} -var name {name} -var steps {steps} -screen none"
        )
        subprocess.run(words.split(), check=True)
    return quorum_md.load_runs(f"log.{name}")[0]


def closer(frames):
    """The same run by a committee with the same mean and a smaller spread."""
    module, types = potential_of("nbmotaw2")
    module.deviation_weight.data *= CLOSER
    module.deviation_shift.data *= CLOSER
    save(export(module, types, ModelMetadata(), "float32"), path := Path("closer.pt"))
    mean_eV = frames.energies_eV.mean(axis=1, keepdims=True)
    table = replace(frames.table, models={sha256_of(path): path.name})
    return replace(
        frames, table=table, energies_eV=mean_eV + CLOSER * (frames.energies_eV - mean_eV)
    )


def compare(name, template, n_cells, steps, own_steps, n_members):
    script = (INPUTS / f"in.{template}").read_text().replace("0 4 0 4 0 4", f"0 {n_cells} " * 3)
    model = "nbmotaw3" if template == "npt" else "nbmotaw2"
    script = re.sub(r"(?m)^restart.*", "", script).replace("nbmotaw3", model)
    script = re.sub(r"run +3000", "run 1500", re.sub(r"run +2000", "run 1000", script))
    frames = run(name, script, steps)
    if template == "melt":
        frames, model = closer(frames), "closer.pt"
    farthest = int(quorum_md.average(frames, "vol").sigma_h.argmax())
    members, runs = [*dict.fromkeys([farthest, *range(n_members)])][:n_members], []
    for k in members:
        save(single_member(model, k), Path("member.pt"))
        own = re.sub(r"quorum nbmotaw\d", "quorum member.pt", script).replace(" c_members[*]", "")
        own = re.sub(r"(?m)^dump.*", "", re.sub(r"thermo +(20|100)", "thermo 10", own))
        runs.append(run(f"{name}-{k}", own, own_steps))
    for observable in ("vol", "pe"):
        own = [quorum_md.average(x, observable) for x in runs]
        means, errors = np.transpose([(x.mean, x.sampling_error) for x in own])
        print(f"{name}, {frames.n_atoms} atoms, {observable}: members {members} by their own runs")
        print(f"  spread {means.std(ddof=1):.3g}, sampling error {np.sqrt(np.mean(errors**2)):.2g}")
        for title, files in (("log", ()), ("trajectory", f"{name}.dump")):
            found = quorum_md.average(frames, observable, trajectories=files)
            chosen = found.members[members]
            print(
                f"  {title:10} spread {chosen.std(ddof=1):.3g}, miss "
                f"{np.std(chosen - means, ddof=1):.2g}, noise {found.model_error_noise:.2g}; all "
                f"members {found.model_error:.3g}, {found.verdict}",
                flush=True,
            )


if __name__ == "__main__":
    folder = sys.argv[1] if sys.argv[1:] else tempfile.mkdtemp()
    Path(folder).mkdir(exist_ok=True)
    os.chdir(folder)
    for system in SYSTEMS:
        if system[0] in sys.argv[2:] or not sys.argv[2:]:
            compare(*system)
