"""``quorum cv``, ``score`` and ``view``: what models say of structures."""

import argparse
import io
import shlex
from typing import Any

import numpy as np

from ..analysis.score import score
from ..base.checks import at_least
from ..base.outputs import BiasForcesFile, PageFile
from ..errors import QuorumError
from ..figures.page import page_of
from ..models import load_potential
from ..models.load import several
from ..order_parameters import open_variables
from ..structures.read import read_frames
from . import write_report
from .reweight import stated_cell


def run_cv(args: argparse.Namespace) -> None:
    """Evaluate a PLUMED input on all frames, and only then print or write."""
    variables = open_variables(args.input, args.backend, read_only=True)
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
    if write_report(args.json, [{"values": x.values, bias: x.bias} for x in results]):
        return
    print(f"# {variables.backend} backend; values in the units of {args.input}")
    width = max(map(len, (bias, *results[0].values)))
    for number, result in enumerate(results):
        if len(results) > 1:
            print(f"# frame {number}")
        for name, value in {**result.values, bias: result.bias}.items():
            print(f"{name:{width}}  {value: .12g}")


def run_score(args: argparse.Namespace) -> None:
    """Evaluate all frames that the output does not have yet."""
    for pattern in args.models:
        if (matches := several(pattern)) != [str(pattern)]:
            print(f"{pattern}: matches {' '.join(matches)}")
    out, n_frames, n_members, driving = score(
        args.trajectory,
        args.models,
        args.output,
        driven_by=args.driven_by,
        stride=args.stride,
        properties=args.property,
        batch_size=args.batch,
        device=args.device,
        dtype=args.dtype,
        extensions=args.extensions,
        reading=unsaid(args),
    )
    print(f"{out}: {n_frames} frames, {n_members} members")
    command = f"quorum reweight {shlex.quote(str(out))} --temperature KELVIN"
    print(f"a run at constant pressure needs its log: quorum reweight LOG --committee {out}")
    if driving == "known":
        print(f"next: {command}")
        return
    by_models = "mean" if n_members == 1 else "mean|MEMBER"
    print(f"next, if the models drove the run: {command} --driven-by {by_models}")
    if driving == "assumed":
        print(f"next, if the energy in the frames drove it: {command} --driven-by energy")
    else:
        print("if another potential drove it, score again with --driven-by MODEL and another -o")


def unsaid(args: argparse.Namespace) -> dict[str, Any]:
    """The options of `options.add_unsaid`, as `read_frames` takes them."""
    stated = {"elements": args.elements, "units": args.units, "cell": stated_cell(args.cell)}
    if "add" in args:  # a fit, where an option may be for some of the files
        stated["together"] = [*args.data, *args.add, *filter(None, [args.held_out])]
    return stated


def run_view(args: argparse.Namespace) -> None:
    at_least("--most", args.most)
    frames = read_frames(args.structures, **unsaid(args))
    n_shown = min(args.most, len(frames))
    chosen = np.unique(np.linspace(0, len(frames) - 1, n_shown).astype(int)).tolist()
    frames = [frames[k] for k in chosen]
    potential = load_potential(args.model, extensions=args.extensions)
    try:
        for atoms in frames:
            potential.check_elements(atoms, args.structures)
    except QuorumError as error:
        raise QuorumError(f"{error}; give a --model that knows it") from error
    PageFile(args.output).write(page_of(frames, chosen, potential, args.structures))
    print(f"{args.output}: {len(frames)} frames; open it in a browser")
