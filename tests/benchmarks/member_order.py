"""Model errors of the chemical order near a transition, against runs of single members.

    python tests/benchmarks/member_order.py FOLDER [NbMoTaW IrPdPtRhRu]

The most distant member is among those that run. Numbers are rms over the Warren-Cowley parameters
of unlike neighbours and over these members. Finished runs in the folder are kept.
"""

import os
import sys
from pathlib import Path

import numpy as np
from learned_swaps import ALLOYS, equilibrate, make_crystal

import quorum_md
from quorum_md.lammps import plugin
from quorum_md.models.committee import save
from quorum_md.models.density.properties import single_member

N_STEPS, N_OWN_STEPS, N_MEMBERS = 20000, 5000, 4


def run(name, alloy, n_steps, has_members):
    """Run an alloy with learned chains, unless that is done; return the name of its order."""
    names = " ".join(alloy.amounts)
    if not Path(f"{name}.done").exists():
        lmp = make_crystal(alloy, 1, f"{name}.log")
        lmp.command(f"write_dump all custom {name}.sites id element x y z modify element {names}")
        equilibrate(lmp, alloy, True, 1)
        lmp.commands_string(f"""
            compute members all pair quorum
            thermo_style custom step temp pe vol {"c_members[*]" if has_members else ""}
            thermo_modify format float %.15g
            thermo 20
            dump frames all custom 20 {name}.dump id element x y z
            dump_modify frames sort id element {names}
            run {n_steps}""")
        lmp.close()
        Path(f"{name}.done").touch()
    return f"short_range_order:{alloy.lattice[:3]},shells=1,sites={name}.sites"


def average(name, order, **options):
    return quorum_md.average(f"{name}.log", order, trajectories=f"{name}.dump", **options)


def compare(name, alloy):
    order = run(name, alloy, N_STEPS, has_members=True)
    first = average(name, order, method="cumulant")
    found = average(name, order)
    is_unlike = [len({*pair.split(",")[0].split("-")}) == 2 for pair in first.origin.parts]
    farthest = int(((first.members - first.mean) ** 2).sum(axis=(1, 2)).argmax())
    members = [*dict.fromkeys([farthest, *range(2, 2 + N_MEMBERS)])][:N_MEMBERS]
    own = []
    for k in members:
        save(single_member(alloy.model, k), Path("member.pt"))
        single = alloy._replace(model="member.pt", learning_steps=3000)
        own.append(average(f"{name}-{k}", run(f"{name}-{k}", single, N_OWN_STEPS, False)))
    means = np.array([x.mean for x in own])

    def rms(values):
        return np.sqrt(np.mean(np.square(values)[..., is_unlike]))

    errors = [np.hypot(x.sampling_error, first.sampling_error) for x in own]
    print(
        f"{name} at {alloy.temperature_K:g} K, members {members}: their own runs are "
        f"{rms(means - first.mean):.3f} from the mean, with sampling errors of {rms(errors):.3f}"
    )
    for result in (first, found):
        misses = result.members[members] - means
        print(
            f"  {result.method:9} misses them by {rms(misses):.3f}, the most distant by "
            f"{rms(misses[0]):.3f}; model error {rms(result.model_error):.3f}, {result.verdict}",
            flush=True,
        )


if __name__ == "__main__":
    os.environ["LAMMPS_PLUGIN_PATH"] = str(plugin.build())
    Path(sys.argv[1]).mkdir(exist_ok=True)
    os.chdir(sys.argv[1])
    for name in sys.argv[2:] or ["NbMoTaW", "IrPdPtRhRu"]:
        compare(name, ALLOYS[name])
