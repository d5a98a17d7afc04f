"""Checks and plan of a run before it starts."""

from __future__ import annotations

import re
import tempfile
import time
import warnings
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.files import CONTINUE, sha256_of, writing
from ..base.rank_groups import choose_ranks_per_job, list_layouts, list_machines
from ..errors import QuorumError, QuorumWarning, warn
from ..lammps.cells import nearest_distance
from ..lammps.plugin import is_built, renew
from ..lammps.scripts import named_files, read_script
from ..models.potential import DATA
from ..order_parameters import selection
from ..order_parameters.pinned import FourierMode, PinnedVariable, PlumedVariable, density_of, named
from ..runs.plumed import ACTIONS, look_up
from ..runs.support import UNKNOWN
from ..structures.composition import Composition
from ..structures.symmetry import symmetry_of
from . import surroundings
from .crystal import Box, build_box, identity_of, with_found_lattice
from .engines import check_script
from .input import PinFile, read_force_field, unit_of, warn_of_unused_keys
from .ipi_with_lammps import choose_engine
from .jobs import JobFolder, Planned, Stage, is_of_earlier_release, planned_jobs, words


@dataclass(frozen=True)
class Ready:
    """A pin.toml that has passed all checks."""

    file: PinFile
    box: Box
    variable: PinnedVariable
    values: tuple[float, float]  # Q of the crystal, and of a disordered copy
    fixed: dict[str, Any]  # for job.json: settings and digests that must not change during a job

    def files(self) -> dict[str, str]:
        """Return the digests of the files that a run reads, keyed by file name."""
        own = Path(self.file.path).name
        name, _, digest = self.fixed["potential"].rpartition(" ")
        return {
            **self.fixed.get("plumed", {}),
            **self.fixed.get("potential_files", {}),
            own: sha256_of(self.file.place(own)),
            **({name: digest} if name else {}),
        }


def prepare_input(file: PinFile, scratch: Path | None = None) -> Ready:
    """Build the box and the order parameter, and run all checks that need no dynamics.

    Args:
        scratch: where a run with a goal writes the files of its default order parameter, if the
            output folder lacks them. By default they go into the output folder.

    Raises:
        QuorumError: a check fails.
    """
    settings = file.settings
    order = settings.order_parameter
    box = build_box(file)
    if not (settings.crystal.file or settings.crystal.lattice_A):
        box = with_found_lattice(file, box)
    distance = nearest_distance(box.atoms)
    if distance < 0.7:  # a lattice constant in another unit, or a doubled cell
        raise file.error("crystal", f"lattice_A: got atoms at {distance:.2f} Å, expected it in Å")
    variable: PinnedVariable
    if order.plumed:
        variable = _choose_plumed_value(file, box)
    elif order.rhok:
        variable = FourierMode((order.rhok[0], order.rhok[1], order.rhok[2]))
    elif settings.has_goal:
        variable = _count_crystalline_atoms(box, file.folder, scratch)
    else:
        variable = density_of(box.atoms)
    if len(settings.potential.elements) < 2 and settings.liquid.fractions:
        raise file.error("liquid", "fractions: got a melt of other composition of one element")
    if settings.potential.uses_lammps:
        check_script(file)
    model = settings.potential.model
    if settings.potential.engine == "lammps":
        if isinstance(variable, FourierMode) and variable.waves[2]:
            text = f"rhok: got a wave along z, {list(order.rhok)}, which LAMMPS cannot scale with"
            raise file.error("order_parameter", f'{text} L_z; expected 0, or engine = "i-pi"')
    elif re.fullmatch(r"[^ *?[]*\.[^ *?[]*", model) and not file.place(model).exists():
        raise file.error("potential", f"model: {model}: there is no such file")
    values = check_variable(file, box, variable)
    warn_of_unused_keys(file)
    return Ready(file, box, variable, values, _fixed(file, box, variable))


def _count_crystalline_atoms(box: Box, folder: Path, scratch: Path | None) -> PlumedVariable:
    """Return a goal's default Q; if `folder` lacks its input, write it there or to `scratch`."""
    path = folder / surroundings.INPUT
    if not path.exists():
        with writing(scratch or folder, CONTINUE):
            (scratch or folder).mkdir(parents=True, exist_ok=True)
        path = surroundings.write_input(box.atoms, scratch or folder)
    return named(path, "cv.morethan", "native")


def _choose_plumed_value(file: PinFile, box: Box) -> PlumedVariable:
    """Return the PLUMED value that pin.toml names as Q, after checks of its input file."""
    order = file.settings.order_parameter
    variable = named(file.place(order.plumed), order.value, order.backend)
    if is_of_earlier_release(file.folder):
        return replace(variable, keeps_all=True)
    _check_axes(file, box, variable)
    _check_left_out(variable)
    for line in variable.statements:
        if line.action == "RESTRAINT":
            warn(
                f"{line.place}: RESTRAINT is replaced by the bias of the pinned runs; to choose "
                "it yourself, give center and kappa_eV in [pin]"
            )
    with warnings.catch_warnings():  # `check_variable` reports the same problems
        warnings.simplefilter("ignore", QuorumWarning)
        return variable.prefer_native(displace_randomly(box.atoms, WARM))


def _check_left_out(variable: PlumedVariable) -> None:
    """Raise for an unknown PLUMED action (maybe a misspelt wall), unless a LOAD may define it."""
    if any(line.action == "LOAD" for line in variable.statements):
        return
    for line in variable.list_left_out():
        if look_up(line.action) is UNKNOWN:
            close = get_close_matches(line.action, ACTIONS, 1)
            advice = f"write {close[0]}, or remove it" if close else "remove it"
            raise QuorumError(
                f"{line.place}: got {line.action}, expected an action of PLUMED; {advice}"
            )


def _check_axes(file: PinFile, box: Box, variable: PlumedVariable) -> None:
    """Raise `QuorumError` if FCCUBIC has no angles, but the crystal is rotated against the box."""
    name = file.settings.order_parameter.plumed
    plumed = selection.parse(variable.needed, variable.folder)
    for entry in plumed.statements if box.angles and not plumed.needs_kernel else ():
        turned = any(word.upper().startswith(("PHI=", "THETA=", "PSI=")) for word in entry.words)
        if entry.action == "FCCUBIC" and not turned:
            phi, theta, psi = box.angles
            raise file.error(
                "order_parameter",
                f"plumed: {name}, line {entry.line}: FCCUBIC takes the axes of the box for those "
                f"of the crystal, which interface ({file.settings.crystal.interface}) turns; add "
                f"PHI={phi:.6f} THETA={theta:.6f} PSI={psi:.6f}",
            )


def _fixed(file: PinFile, box: Box, variable: PinnedVariable) -> dict[str, Any]:
    """Return all entries of job.json that must not change: conditions, crystal, size and Q."""
    fixed: dict[str, Any] = {"n_atoms": len(box.atoms), "order_parameter": variable.text}
    fixed |= identify_conditions(file) | {"crystal": identity_of(file, box.atoms)}
    if isinstance(variable, PlumedVariable):
        fixed["plumed"] = variable.digests()
    return fixed


def identify_conditions(file: PinFile) -> dict[str, Any]:
    """Return the entries of job.json that must not change and are known without the box.

    These are the pressure, elements, masses, engine, interval of the rows and the potential.
    """
    settings, potential = file.settings, file.settings.potential
    name = potential.script or potential.model
    place, shipped = file.place(name), DATA / f"{potential.model}.pt"
    fixed = {
        "pressure_GPa": settings.state.pressure_GPa,
        "elements": list(potential.elements),
        "engine": potential.engine,
        "masses_Da": list(potential.masses_Da),
        "potential": f"{name} {sha256_of(place)[:16]}" if place.is_file() else name,
        "interval_steps": settings.run.interval_steps,
    }
    if potential.uses_lammps:
        force_field = read_force_field(file)
        lines = [*force_field.lines]
        if potential.script:  # with the scripts that it includes
            lines = read_script(file.place, name, f"{file.path}: [potential]: script")
        files = named_files(file.place, lines)
        fixed["potential_files"] = {path: digest[:16] for path, digest in files.items()}
        fixed["force_field"] = force_field.fingerprint()
    else:
        fixed["timestep_fs"] = potential.timestep_fs
        if shipped.is_file() and not file.place(potential.model).is_file():
            fixed["potential_files"] = {shipped.name: sha256_of(shipped)[:16]}
        elif potential.script and (model := file.place(potential.model)).is_file():
            # "potential" has the digest of a script that i-PI does not use
            fixed["potential_files"] = {potential.model: sha256_of(model)[:16]}
    if potential.surrogate:
        fixed["is_surrogate"] = True
    if potential.driven_by != "mean" or (potential.uses_lammps and force_field.needs_centring):
        fixed["needs_centring"] = True
    return fixed


# --- Order parameter ------------------------------------------------------------------------------

DISORDERED = 0.35  # random displacement that leaves no order, in nearest-neighbour distances
WARM = 0.07  # displacement in a crystal near melting
_BETWEEN = (0.1, 0.15, 0.2, 0.25)
# factors that are tried on the lengths of an input, and the gain in contrast that is reported
_FACTORS, _BETTER = (0.5, 0.6, 0.7, 0.8, 0.9, 1.1, 1.25, 1.4, 1.6, 1.8), 5.0


def check_variable(file: PinFile, box: Box, variable: PinnedVariable) -> tuple[float, float]:
    """Check that an order parameter tells crystal from melt, on randomly displaced atoms.

    Returns:
        Q of a slightly displaced crystal, and Q of a disordered copy.

    Raises:
        QuorumError: the two hardly differ, or Q depends on only some of the atoms of an element.
    """

    def sampled(part: float) -> tuple[float, float, Any]:
        """Return Q's mean and deviation at displacement `part`, and which atoms Q depends on."""
        samples = [variable.evaluate(displace_randomly(box.atoms, part, k)) for k in range(4)]
        values = [value for value, _ in samples]
        felt = np.any([gradient.any(axis=1) for _, gradient in samples], axis=0)
        return float(np.mean(values)), float(np.std(values, ddof=1)), felt

    with warnings.catch_warnings():  # the checks below report the same problems
        warnings.simplefilter("ignore", QuorumWarning)
        crystal, std_s, felt_s = sampled(WARM / 2)
        disordered, std_l, felt_l = sampled(DISORDERED)
    scale = max(abs(crystal), abs(disordered), 1e-3)
    distinct = abs(crystal - disordered) > 0.05 * scale + 3 * (std_s + std_l)
    better = _advise_on_cutoffs(box, variable) if isinstance(variable, PlumedVariable) else ""
    if better and distinct:
        warn(f"{variable.text}: {better}")
    if not distinct:
        advice = (
            "its lengths must be those of this crystal (PLUMED takes nm unless the input has UNITS "
            "LENGTH=A ENERGY=eV), its directions or waves those of this box"
        )
        raise file.error(
            "order_parameter",
            f"{variable.text}: got {crystal:.4g} in the crystal and {disordered:.4g} when "
            f"disordered, expected values that tell the phases apart; {better or advice}",
        )
    felt = felt_s | felt_l
    for part in () if felt.all() else _BETWEEN:  # a counter is flat in both phases
        felt = felt | sampled(part)[2]
    # a list of atoms that covers only part of an element was written for another box
    symbols = np.array(box.atoms.get_chemical_symbols())
    for element in dict.fromkeys(symbols):
        n, n_felt = int((symbols == element).sum()), int(felt[symbols == element].sum())
        if 0 < n_felt < n:
            raise file.error(
                "order_parameter",
                f"{variable.text}: counts {n_felt} of {n} {element}, expected all of an element or "
                f"none; write SPECIES=1-{len(symbols)}, or SPECIES=@mdatoms",
            )
    return crystal, disordered


def _advise_on_cutoffs(box: Box, variable: PinnedVariable) -> str:
    """Return advice on how to scale the cutoffs of a variable to this crystal; "" if they fit.

    Scaling all lengths of the input up by a factor is the same as scaling the crystal down by it.
    """
    phases = [displace_randomly(box.atoms, part) for part in (WARM / 2, DISORDERED)]

    def difference(factor: float) -> float:
        """Return |Q_crystal − Q_disordered| with the cutoffs times `factor`; 0 if Q fails."""
        values = []
        for phase in phases:
            atoms = phase.copy()
            atoms.set_cell(atoms.cell / factor, scale_atoms=True)
            try:
                values.append(variable.evaluate(atoms)[0])
            except QuorumError:  # a cutoff beyond half the box
                return 0.0
        return abs(values[0] - values[1]) if values[0] else 0.0  # no neighbours, no order

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", QuorumWarning)
        contrast = {factor: difference(factor) for factor in (1.0, *_FACTORS)}
    good = [factor for factor, x in contrast.items() if x > 0.9 * max(contrast.values())]
    best = sorted(good)[len(good) // 2] if good else 1.0  # the middle of the good range
    if not contrast[best] > _BETTER * contrast[1.0]:
        return ""
    return (
        f"its cutoffs are those of another crystal: with all lengths times {best:g} crystal and "
        f"melt would differ by {contrast[best]:.4g}, not by {contrast[1.0]:.4g}"
    )


def displace_randomly(atoms: Atoms, part: float | Array, seed: int = 0) -> Atoms:
    """Return a copy of the atoms with Gaussian displacements.

    Args:
        part: their standard deviation in nearest-neighbour distances, one number or one per atom.
    """
    shaken = atoms.copy()
    noise = np.random.default_rng(seed).normal(size=(len(atoms), 3))
    shaken.positions += noise * (np.reshape(part, (-1, 1)) * nearest_distance(atoms))
    return shaken


# --- Stages of a job ------------------------------------------------------------------------------

RELEASE = "release"  # the stage without a bias, at whose end a run with a goal gets its centre
_WARM_UP_FRACTION = 0.5  # fraction of melt_steps for warming the crystal before one half is held
# fraction of the crystal's order that may be left after melting all of it, or its upper half
MAX_ORDER_BULK, _MAX_ORDER_PINNED = 0.35, 0.6
# largest |ρ_k|/√N of a melt: its mean square is S(k), which is 1 to 3 in any melt
MOLTEN = 4.0


def stages(ready: Ready, job: Planned, kappa_eV: float = 0.0, center: float = 0.0) -> list[Stage]:
    """List the stages of a job, from its first step to the recorded production.

    Args:
        kappa_eV: κ of the bias κ/2 (Q − a)², in eV per square of Q. Bulk jobs ignore it.
        center: the centre a of that bias.
    """
    crystal, disordered = ready.values
    box = ready.box
    run, temperature_K = ready.file.settings.run, job.temperature_K

    def melting(part: float, held: int) -> Stage:
        """Return a stage that melts all but `held` atoms to leave under `part` of the order."""
        order = disordered + part * (crystal - disordered)
        melt_K = run.melt_K or 2 * temperature_K
        if isinstance(ready.variable, FourierMode) and not held:
            order = min(order, MOLTEN)
        limits: dict[str, Any] = {"order": order, "order_from": crystal}
        return Stage("melt", run.melt_steps, melt_K, "fixed", held, fresh=True, **limits)

    if job.kind == "pinned":
        interval_steps = run.interval_steps
        n_intervals = int(_WARM_UP_FRACTION * run.melt_steps) // interval_steps
        warm_steps = max(interval_steps, n_intervals * interval_steps)
        steps = job.steps or run.production_steps
        production = Stage("produce", steps, temperature_K, "z", 0, kappa_eV, center, True)
        release = Stage(RELEASE, warm_steps, temperature_K, "z", fresh=True)
        return [
            Stage("warm", warm_steps, temperature_K, "fixed", fresh=True),
            melting(_MAX_ORDER_PINNED, box.n_held),
            Stage("cool", run.melt_steps, temperature_K, "fixed", box.n_held),
            *([release] if ready.file.settings.has_goal else []),
            replace(production, name="equilibrate", steps=run.equilibration_steps, recorded=False,
                    fresh=True),
            production,
        ]  # fmt: skip
    solid = job.kind == "solid"
    shape = "aniso" if solid and not box.cubic else "iso"
    # at the volume of the crystal a melt would freeze again
    melt = [melting(MAX_ORDER_BULK, 0), Stage("cool", run.melt_steps, temperature_K, shape)]
    return [
        *([] if solid else melt),
        Stage("equilibrate", run.bulk_equilibration_steps, temperature_K, shape, fresh=solid),
        Stage("produce", job.steps or run.bulk_steps, temperature_K, shape, recorded=True),
    ]


# --- Plan of a run --------------------------------------------------------------------------------

_TIMED_K = 50.0  # if no temperature is known yet
_STEPS = 100  # steps that `cost` times


def check_plugin(ready: Ready) -> None:
    """Raise `QuorumError` if LAMMPS needs the plugin and it is not built."""
    lammps = ready.file.settings.potential.engine == "lammps"
    if not (lammps and isinstance(ready.variable, PlumedVariable)):
        return
    renew()
    if not is_built():
        raise QuorumError("the LAMMPS plugin, for plumed, is not built; run `quorum lammps build`")


def describe(ready: Ready) -> str:
    """Return the text that summarises the crystal, box, order parameter and jobs of a run."""
    box, crystal, atoms = ready.box, ready.file.settings.crystal, ready.box.atoms
    counts = " ".join(f"{n} {e}" for e, n in atoms.symbols.formula.count().items())
    jobs = planned_jobs(ready.file)
    alloy = Composition([atoms.symbols.formula.count()])
    n_pinned = sum(job.kind == "pinned" for job in jobs)
    name = crystal.file or f"{crystal.structure} {crystal.formula}"
    if formula := ready.file.settings.search.formula:
        name = f"{formula} from the search"
    return "\n".join([
        f"crystal    {name}, interface ({crystal.interface}), {len(atoms)} atoms ({counts})",
        *([alloy.describe("alloy      the crystal")] if crystal.composition else []),
        f"symmetry   space group {symmetry_of(unit_of(ready.file))}; the solid "
        + ("keeps its shape" if box.cubic else "has three free edges"),
        f"box        {words(atoms.cell.lengths())} Å, {words(box.repeats)} cells of "
        f"{words(box.cell)} Å; atoms at {nearest_distance(atoms):.3f} Å; {box.n_held} stay solid",
        f"variable   {ready.variable.text}: {ready.values[0]:.4g} in the crystal, "
        f"{ready.values[1]:.4g} when disordered",
        *_describe_input(ready.variable),
        f"jobs       {len(jobs)}: {len(jobs) - n_pinned} bulk, {n_pinned} pinned at "
        f"{words(sorted({job.temperature_K for job in jobs}))} K; {_count_steps(ready)} steps\n"
        if jobs else "jobs       the goal chooses them, from a first guess of the melting point\n",
    ])  # fmt: skip


def _describe_input(variable: PinnedVariable) -> list[str]:
    """Return lines on the walls of a PLUMED input, and on its actions that are not run."""
    lines = [
        f"wall       {wall} acts {'above' if wall.side > 0 else 'below'} {wall.onset:g}, in the "
        "pinned runs only"
        for wall in variable.walls
    ]
    if isinstance(variable, PlumedVariable) and (left_out := variable.list_left_out()):
        actions = ", ".join(f"{line.action} (line {line.line})" for line in left_out)
        lines.append(f"left out   {actions}")
    return lines


def _count_steps(ready: Ready) -> int:
    """Return the total number of MD steps in all stages of all planned jobs, done or not."""
    return sum(stage.steps for job in planned_jobs(ready.file) for stage in stages(ready, job))


def list_jobs(file: PinFile) -> str:
    """Return a table of the planned jobs (number, name, status, attempt) and the next command."""
    lines = ["# number  job                                status    attempt"]
    n_left = 0
    for number, job in enumerate(planned_jobs(file)):
        content = JobFolder(file.folder, job).content()
        status = content.get("status", "new")
        n_left += status != "done"
        lines.append(f"{number:8d}  {job.name:34s} {status:8s}  {content.get('attempt', 0)}")
    n_left = n_left or int(not planned_jobs(file))
    step = f"{n_left} {'job is' if n_left == 1 else 'jobs are'} left: quorum pin run {file.path}"
    lines += ["", step if n_left else f"All jobs are done: quorum pin analyse {file.path}"]
    return "\n".join(lines) + "\n"


def count_most_ranks(ready: Ready) -> int:
    """Return the largest number of MPI ranks that ranks_per_job = "auto" gives to a job."""
    if ready.file.settings.potential.engine != "lammps":
        return 1
    return read_force_field(ready.file).count_most_ranks(len(ready.box.atoms))


def cost(ready: Ready, world: Any) -> str:
    """Time a few steps of the crystal, and return a line that estimates the cost of the run.

    All ranks of the MPI communicator `world` must call this, and all return the same text.
    """
    check_plugin(ready)
    ranks = ready.file.settings.potential.ranks_per_job
    if ranks == "auto":
        layouts = list_layouts(list_machines(world), count_most_ranks(ready))
        n_pinned = sum(job.kind == "pinned" for job in planned_jobs(ready.file))
        ranks = choose_ranks_per_job(layouts, n_pinned)
    group = world.Split(world.rank // ranks, world.rank) if world.size > 1 else world
    per_step = world.bcast(_measure_step_time_s(ready, group) if world.rank < ranks else 0.0)
    if ready.file.settings.has_goal:
        return (
            f"cost       {1e3 * per_step:.2f} ms per step of the crystal on {group.size} rank(s); "
            "each melt takes 50 000 steps, and ten times that if its interfaces are slow\n"
        )
    hours, n_groups = _count_steps(ready) * per_step / 3600, max(1, world.size // ranks)
    return (
        f"cost       {1e3 * per_step:.2f} ms per step of the crystal on {group.size} rank(s) of a "
        f"job (a melt takes about twice that): {hours:.2f} h for all, {hours / n_groups:.2f} h on "
        f"{n_groups} job(s) at a time\n"
    )


def _measure_step_time_s(ready: Ready, group: Any) -> float:
    """Measure the wall time of one step of the crystal on the ranks of `group`, in seconds."""
    job = Planned("solid", (*ready.file.settings.state.first_K, _TIMED_K)[0])
    scratch = tempfile.TemporaryDirectory(prefix="quorum-pin-") if group.rank == 0 else None
    folder = Path(group.bcast(scratch and scratch.name))
    kind = choose_engine(ready.file)
    engine = kind(ready.file, ready.variable, group, folder, job.name)
    state = folder / f"state{engine.suffix}"
    try:
        engine.begin(ready.box.atoms, job.temperature_K, 1, state)
        engine.open(stages(ready, job)[0], state, 1, True)
        engine.advance(_STEPS // 5)
        start = time.perf_counter()
        engine.advance(_STEPS)
        return (time.perf_counter() - start) / _STEPS
    finally:
        engine.close()
        group.Barrier()
        if scratch:
            scratch.cleanup()
