"""The probe of the potential of pin.toml, which all its jobs share."""

from __future__ import annotations

from contextlib import chdir
from dataclasses import replace

import numpy as np
from ase import Atoms

from ..base.files import read_json
from ..errors import QuorumError
from ..lammps.box import Frame
from ..lammps.box_probe import ProbedFrame, add_types, read_probed_frame
from ..lammps.members import Members
from ..lammps.probe import (
    Probe,
    describe_net_charge,
    hash_files,
    rattle,
    refuse_unless_begun,
    take_probe,
    thin_forces,
)
from ..models.checks.derivatives import check_stress
from ..models.load import list_files_behind
from ..models.loaded import load_once
from ..models.one_member import choose_driver
from .crystal import build_box, frame_of, open_box
from .input import PinFile, read_force_field
from .jobs import JOB


def probe_potential(file: PinFile, crystal: Atoms) -> ProbedFrame:
    """Evaluate the potential on a test structure, by which later runs detect a change of it.

    Args:
        crystal: the atoms of the box. They give the test structure unless the folder has one.

    Raises:
        QuorumError: the potential does not fit the crystal, or differs from that of stored jobs.
    """
    table = file.settings.potential
    n_members = _read_member_count(file)
    stored = None if n_members is None else read_probed_frame(file.folder)
    frame = stored.frame if stored else frame_of(file, crystal)
    if file.settings.liquid.fractions and not stored:
        frame = add_types(frame, [1, 2] if len({*crystal.numbers}) == 1 else [1])
    if table.uses_lammps:
        with open_box(file, frame) as box:
            probe = take_probe(box, table.elements, stored.probe.members if stored else n_members)
    else:
        probe = _probe_model(file, frame, is_begun=n_members is not None)
    if stored:
        stored.check_same(probe, file.folder)
    if probe.charges_e:
        charges_e = dict(zip(table.elements, probe.charges_e, strict=True))
        if problem := describe_net_charge(charges_e, crystal.symbols.formula.count()):
            if n_members is None:
                raise file.error("potential", f"the crystal {problem}")
            faults = refuse_unless_begun(f"the crystal {problem}", is_begun=True)
            probe = replace(probe, faults=(*probe.faults, *faults))
    probe.warn(table.script or table.model)
    return ProbedFrame(frame, replace(stored.probe, faults=probe.faults) if stored else probe)


def find_members(file: PinFile) -> Members:
    """Return how the energies of the committee members are obtained in LAMMPS.

    The stored probe of the run says so. Without one, as for an engine that is used alone, a
    potential with pair_style hybrid/scaled is probed now.
    """
    stored = read_probed_frame(file.folder)
    if not stored and any("hybrid/scaled" in x.words for x in read_force_field(file).lines):
        stored = probe_potential(file, build_box(file).atoms)
    return stored.probe.members if stored else Members()


def _read_member_count(file: PinFile) -> int | None:
    """Return the number of committee members in the stored jobs; None if no job records one."""
    for path in sorted(file.folder.glob(f"*/{JOB}")):
        content = read_json(path, f"remove {path.parent} to run the job again")
        if isinstance(n_members := content.get("n_members"), int):
            return n_members
    return None


def _probe_model(file: PinFile, frame: Frame, is_begun: bool) -> Probe:
    """Evaluate a model that i-PI runs without LAMMPS, on a rattled copy of a test structure.

    Args:
        frame: the test structure.
        is_begun: whether the output folder already has jobs. A wrong stress of the model is then
            recorded as a fault of the probe; otherwise it raises `QuorumError`.

    Returns:
        The energies per atom, a sample of the forces, and the digests of the model's files.
    """
    table = file.settings.potential
    symbols = [table.elements[k - 1] for k in frame.types]
    positions_A = rattle(frame.scaled @ frame.cell_A, np.linalg.det(frame.cell_A))[0]
    with chdir(file.root):
        committee = load_once(table.model, table.device, None, table.extensions or None)
        files = hash_files(list_files_behind(table.model, committee))
        potential = choose_driver(committee, table.driven_by)
        atoms = Atoms(symbols, positions_A, cell=frame.cell_A, pbc=True)
        (found,) = potential.evaluate(atoms)
        try:
            faults = refuse_unless_begun(check_stress(potential, atoms), is_begun)
        except QuorumError as error:
            raise file.error("potential", f"model: {error}") from error
    assert found.forces_eV_A is not None
    energies_eV = np.array([[found.energy_eV, *found.member_energies_eV]])
    forces_eV_A = thin_forces([found.forces_eV_A])
    return Probe(energies_eV / len(symbols), forces_eV_A, files=files, faults=(*faults,))
