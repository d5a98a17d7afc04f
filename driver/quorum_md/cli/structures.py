"""``quorum cv``, ``score`` and ``view``: what models say of structures."""

import argparse
import hashlib
import io
import json
import re
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase import Atoms
from ase.neighborlist import neighbor_list

from ..checks import at_least, expect
from ..errors import QuorumError, progress
from ..files import GrowingFile, reading
from ..models import Potential, load_potential
from ..models.load import load_quietly, output_named, output_of
from ..observables import load_function
from ..order_parameters import open_variables
from ..outputs import BiasForcesFile, PageFile
from ..runs.extxyz import POTENTIALS
from ..structures.beside import facts_beside
from ..structures.formats import STATE
from ..structures.read import iter_frames, read_frames
from ..structures.scan import frame_format, scan
from ..units import LAMMPS_UNITS
from . import write_report
from .reweight import stated_cell


def run_cv(args: argparse.Namespace) -> None:
    """Evaluate a PLUMED input on all frames, and only then print or write."""
    variables = open_variables(args.input, args.backend)
    results = [variables.evaluate(atoms) for atoms in read_frames(args.structure, **unsaid(args))]
    if args.forces is not None:
        if len({len(result.forces) for result in results}) > 1:
            raise QuorumError("--forces: frames differ in size; give one at a time")
        forces = np.array([result.forces for result in results])
        virial = np.array([result.virial for result in results])
        if len(results) == 1:
            forces, virial = forces[0], virial[0]
        stream = io.BytesIO()
        np.savez(stream, bias_forces=forces, bias_virial=virial)
        BiasForcesFile(args.forces).write(stream.getvalue())
    bias = "bias" if variables.natural else "bias_eV"
    if args.json:
        write_report("-", [{"values": result.values, bias: result.bias} for result in results])
        return
    print(f"# {variables.backend} backend; values in the units of {args.input}")
    width = max(map(len, (bias, *results[0].values)))
    for number, result in enumerate(results):
        if len(results) > 1:
            print(f"# frame {number}")
        for name, value in {**result.values, bias: result.bias}.items():
            print(f"{name:{width}}  {value: .12g}")


_ATOMS_PER_CALL = 2000
# of names of properties, by which a reader knows whose members these are
_ENDINGS = {None: "", "independent": "_ensemble", "paired": "_members"}


def run_score(args: argparse.Namespace) -> None:
    """Evaluate all frames that the output does not have yet."""
    source, out = Path(args.trajectory), Path(args.output)
    at_least("--stride", args.stride)
    at_least("--batch", args.batch or 1)
    loading = (args.device, args.dtype, args.extensions)
    potential = load_potential(args.models, *loading)
    n_members, driving = potential.n_members, args.driven_by
    if isinstance(driving, int):
        expect(0 <= driving < n_members, "--driven-by", driving, f"0 to {n_members - 1}")
    elif driving not in (None, "mean"):
        driving = load_quietly(driving, *loading)
    properties = {}
    for name in args.property:
        function = _property(name, potential, args)
        key = name.partition(",")[0].rpartition(":")[2].removesuffix("_ensemble")
        properties[key + _ENDINGS[getattr(function, "committee", None)]] = function
    if len(properties) < len(args.property):
        raise QuorumError("--property: got the same name twice; write one to another --output")
    names = potential.member_names
    settings = [source.resolve(), potential.digest, args.driven_by, args.stride, *args.property]
    mark = hashlib.sha256(" ".join(map(str, settings)).encode()).hexdigest()[:12]

    n_frames, n_bytes = _count_scored(out, f" scored={mark}")
    frames = islice(_frames(source, args), n_frames * args.stride, None, args.stride)
    bar = progress(None, str(source), "frames", done=n_frames)
    with closing(GrowingFile(out, n_bytes)) as file, bar:
        while batch := _next(frames, args.batch):
            predictions = potential.evaluate(batch, forces=False)
            energies, text = _driving_eV(driving, batch, predictions), io.StringIO()
            for atoms, prediction, energy in zip(batch, predictions, energies, strict=True):
                info: dict[str, Any] = {"step": int(atoms.info["step"])}
                info |= {key: x for key, x in atoms.info.items() if key.lower() in STATE}
                info |= {} if energy is None else {"driving_energy": float(energy)}
                info |= {"energy_ensemble": prediction.member_energies_eV, "scored": mark}
                info |= {POTENTIALS: " | ".join(names)} if names else {}
                info |= {key: np.asarray(f(atoms), dtype=float) for key, f in properties.items()}
                scored = Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc)
                scored.info = info
                for name in {"masses", "initial_charges"} & {*atoms.arrays}:
                    scored.set_array(name, atoms.arrays[name])
                ase.io.write(text, scored, format="extxyz")
            file.append(text.getvalue())
            n_frames += len(batch)
            bar.update(len(batch))
    if not n_frames:
        raise QuorumError(f"{source}: has no frame; give a trajectory with at least one")
    print(f"{out}: {n_frames} frames, {n_members} members")
    print(f"next: quorum reweight {out} --temperature KELVIN")


def _property(name: str, potential: Potential, args: argparse.Namespace) -> Any:
    """The function of atoms that a value of --property names."""
    options = {"device": args.device, "extensions": args.extensions}
    output = output_named(name, **options)
    if output is not None:
        return output
    if ":" in name.replace("::", ""):
        return load_function(name)
    return output_of(potential, name, **options)


def _count_scored(out: Path, mark: str) -> tuple[int, int]:
    """Number of whole frames that a stopped run has written, and their size in bytes."""
    if not out.exists():
        return 0, 0
    done = end = 0
    with reading(out), open(out, "rb") as file:
        while first := file.readline():
            comment = file.readline()
            whole = comment.endswith(b"\n")
            if not first.strip().isdigit() or (whole and mark.encode() not in comment):
                raise QuorumError(f"{out} holds other frames, models or options; give another -o")
            rows = [file.readline() for _ in range(int(first))]
            if not rows[-1].endswith(b"\n"):
                break
            done, end = done + 1, file.tell()
    return done, end


def unsaid(args: argparse.Namespace) -> dict[str, Any]:
    """The options of `options.add_unsaid`, as `read_frames` takes them."""
    return {"elements": args.elements, "units": args.units, "cell": stated_cell(args.cell)}


def _frames(source: Path, args: argparse.Namespace) -> Iterator[Atoms]:
    """Structures with the step in ``info``, and with the energy of the run where it is known."""
    first = next(scan(source, lambda _: None), None) if frame_format(source) == "xyz" else None
    if first is not None:
        bead = first.header.bead
        second = Path(re.sub(r"(_0*)0(\.\w+)$", r"\g<1>1\2", str(source)))
        several = bead is not None and (bead > 0 or (second != source and second.exists()))
        if several or first.header.columns.centroid:
            raise QuorumError(
                f"{source}: is of a path integral, whose averages need the energies of all beads; "
                "let i-PI write those of the committee (inputs/ipi/path_integrals.xml)"
            )
    # i-PI's own replica exchange lets files follow replicas
    for record in [*source.parent.glob("*.remd_idx"), *source.parent.glob("*.PARATEMP")]:
        follows = f"_{record.stem}." in f"_{source.name}" and source.name[:4] != "SRT_"
        if follows and record.stat().st_size:
            raise QuorumError(
                f"{source}: changes its temperature as {record} says; run i-pi-remdsort first"
            )
    # `dump extxyz` has the energy in the units of its run
    of_lammps = first is not None and "Timestep" in first.header.pairs
    name = (args.units or facts_beside(str(source)).units) if of_lammps else None
    units = LAMMPS_UNITS.get(name or "")
    for index, atoms in enumerate(iter_frames(source, **unsaid(args))):
        atoms.info.setdefault("step", index)
        if units and "Potential_energy" in atoms.info:
            atoms.info.setdefault("energy", atoms.info["Potential_energy"] * units.energy_eV)
        yield atoms


def _next(frames: Iterator[Atoms], size: int | None) -> list[Atoms]:
    """Frames for one call of the model; empty at the end."""
    first = next(frames, None)
    if first is None:
        return []
    size = size or _ATOMS_PER_CALL // len(first) or 1
    return [first, *islice(frames, size - 1)]


def _driving_eV(driving: Any, batch: list[Atoms], predictions: list[Any]) -> list[Any]:
    """Energies that drove the frames: those in them, of the mean or a member, or of a potential."""
    if driving is None:
        known = [atoms.info | (atoms.calc.results if atoms.calc else {}) for atoms in batch]
        return [info.get("energy") for info in known]
    if driving == "mean":
        return [prediction.energy_eV for prediction in predictions]
    if isinstance(driving, int):
        return [prediction.member_energies_eV[driving] for prediction in predictions]
    return [prediction.energy_eV for prediction in driving.evaluate(batch, forces=False)]


# chemiscope's own program and the data, in one file that needs no network
_PAGE = """<!doctype html>
<meta charset="utf-8"><title>{title}</title>
<style>
  body {{ margin: 0; font-family: sans-serif }}
  * {{ box-sizing: border-box }} .both {{ display: flex; height: 98vh }}
  .both > div {{ flex: 1; min-width: 0; padding: 8px }}
  .side {{ display: flex; flex-direction: column }} #map, #structure {{ flex: 1; min-height: 0 }}
</style>
<div class="both"><div class="side"><div id="meta"></div><div id="map"></div></div>
<div class="side"><div id="structure"></div><div id="info"></div></div></div>
<script>{program}</script>
<script id="data" type="application/json">{data}</script>
<script>
  const places = {{ meta: "meta", map: "map", structure: "structure", info: "info" }};
  const data = JSON.parse(document.getElementById("data").textContent);
  Chemiscope.DefaultVisualizer.load(places, data, new Chemiscope.Warnings())
    .then(() => {{ document.body.dataset.ready = "yes" }});
</script>
"""


def run_view(args: argparse.Namespace) -> None:
    try:
        import chemiscope
    except ModuleNotFoundError as error:
        raise QuorumError("chemiscope is not installed; pip install 'quorum-md[plot]'") from error

    at_least("--most", args.most)
    frames = read_frames(args.structures, **unsaid(args))
    chosen = np.unique(np.linspace(0, len(frames) - 1, args.most).astype(int))
    frames = [frames[k] for k in chosen]
    potential = load_potential(args.model, extensions=args.extensions)
    try:
        for atoms in frames:
            potential.check_elements(atoms, args.structures)
    except QuorumError as error:
        raise QuorumError(f"{error}; give a --model that knows it") from error
    predictions = [potential.evaluate(atoms, forces=False)[0] for atoms in frames]
    sizes = np.array([len(atoms) for atoms in frames])
    properties: dict[str, dict[str, Any]] = {}

    def add(name: str, units: str, target: str, values: Any) -> None:
        properties[name] = {"target": target, "values": np.hstack(values)}
        if units:
            properties[name]["units"] = units

    add("energy", "eV/atom", "structure", [p.energy_eV for p in predictions] / sizes)
    add("frame", "", "structure", chosen)
    add("unlike neighbours", "", "atom", [unlike_neighbours(atoms) for atoms in frames])
    add("height", "Å", "atom", [atoms.positions[:, 2] for atoms in frames])
    several = potential.n_members > 1
    if several:
        add(
            "uncertainty", "meV/atom", "structure", [1e3 * p.spread_eV for p in predictions] / sizes
        )
    members: list[Any] = [p.atom_member_energies_eV for p in predictions]
    if members[0] is not None:
        add("atom energy", "eV", "atom", [p.atom_energies_eV for p in predictions])
        if several:
            add("spread", "meV", "atom", [1e3 * table.std(axis=1, ddof=1) for table in members])
    for atoms in frames:
        atoms.calc, atoms.info = None, {}
        atoms.arrays = {name: atoms.arrays[name] for name in ("numbers", "positions")}
    data = chemiscope.create_input(
        frames,
        metadata={"name": f"{args.structures}, {potential.name}"},
        properties=properties,
        environments=chemiscope.all_atomic_environments(frames, cutoff=4.0),
        settings=chemiscope.quick_settings(
            x="energy",
            y="uncertainty" if several else "frame",
            map_color="frame",
            structure_color="spread" if "spread" in properties else "unlike neighbours",
            periodic=bool(frames[0].pbc.any()),
        ),
    )
    program = Path(chemiscope.__file__).parent / "sphinx" / "static" / "chemiscope.min.js"
    page = _PAGE.format(
        title=Path(args.structures).name,
        program=program.read_text("utf-8").replace("</script", "<\\/script"),
        data=json.dumps(data).replace("<", "\\u003c"),
    )
    PageFile(args.output).write(page)
    print(f"{args.output}: {len(frames)} frames; open it in a browser")


def unlike_neighbours(atoms: Atoms) -> Any:
    """(N,) share of the nearest neighbours that are of another element."""
    n = len(atoms)
    volume = atoms.get_volume() if atoms.pbc.all() else np.prod(np.ptp(atoms.positions, 0) + 3)
    i, j = neighbor_list("ij", atoms, 1.2 * (volume / n) ** (1 / 3))
    unlike = np.bincount(i, atoms.numbers[i] != atoms.numbers[j], minlength=n)
    return unlike / np.maximum(np.bincount(i, minlength=n), 1)
