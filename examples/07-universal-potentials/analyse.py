"""The lattice parameter that each potential gives, by reweighting one run: table and figure."""

import json
import subprocess
import sys
from pathlib import Path

import numpy as np

from quorum_md.analysis import averages_of, load_runs, report_of
from quorum_md.averages import reweight
from quorum_md.cli.table import footer, table

N_PBE = 4  # the first potentials of members.py: one functional, one set of data


def quorum(work, *words):
    """Run a command of `quorum`; it says itself what is wrong."""
    if subprocess.run([sys.executable, "-m", "quorum_md.cli", *words], cwd=work).returncode:
        sys.exit(2)


def analyse(work, temperature_K):
    """Averages under each potential by itself, and of those of PBE as a committee."""
    scored = work / "scored.extxyz"
    runs = load_runs(scored, each="potential", temperature_K=temperature_K)
    sections = averages_of(
        runs, "lattice_parameter:rocksalt", each="potential", trajectories=scored
    )
    print(*table(sections), *footer(sections, default=False), sep="\n")
    report = report_of(sections, each="potential")
    (work / "potentials.json").write_text(json.dumps(report, indent=1))  # for `quorum plot`
    rows = []
    for potential in report["potentials"]:
        (average,) = potential["observables"]
        rows.append(
            {
                "name": potential["inputs"]["potential"],
                "lattice_A": average["mean"],
                "effective_samples": average["effective_samples"][0],
            }
            | {key: average[key] for key in ("sampling_error", "verdict", "reasons")}
        )
    (run,) = runs
    n_atoms = int((work / "scored.extxyz").read_text().split()[0])
    lattice_A = np.cbrt(8 * run.observable("volume").values / n_atoms)
    options = {"kT_eV": run.kT_eV, "reference": run.reference}
    differences_kT = reweight(lattice_A, run.energies_eV, **options).sigma_h
    for row, difference_kT in zip(rows, differences_kT, strict=True):
        row["sigma_kT"] = float(difference_kT)
    pbe = reweight(lattice_A, run.energies_eV[:, :N_PBE], **options)
    return {
        "temperature_K": temperature_K,
        "n_atoms": n_atoms,
        "n_frames": len(lattice_A),
        "potentials": rows,
        "together": {
            "lattice_A": float(pbe.mean),
            "sampling_error": float(pbe.statistical_error),
            "model_error": float(pbe.model_error),
            "model_error_noise": float(pbe.model_error_noise),
            "verdict": pbe.verdict,
            "reasons": pbe.reasons,
        },
    }


def summary(pbe):
    """The potentials of PBE as a committee, in one line."""
    spread = f"{pbe['model_error']:.4f}" if pbe["model_error"] else "less than this run resolves"
    return (
        f"the {N_PBE} of PBE: {pbe['lattice_A']:.4f} ± {pbe['sampling_error']:.4f} (sampling) "
        f"± {spread} (between models) Å, {pbe['verdict']}"
    )


if __name__ == "__main__":
    here = Path.cwd()
    report = analyse(here, 300.0)
    (here / "results.json").write_text(json.dumps(report, indent=1) + "\n")
    print(summary(report["together"]), flush=True)
    quorum(here, "plot", "potentials.json", "-o", "results.png")
