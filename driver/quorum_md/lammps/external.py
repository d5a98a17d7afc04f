"""A committee in LAMMPS through `fix external`: one rank, no compiler.

For machines where the plugin (`pair_style quorum`) cannot be built; inputs/lammps/README.md has an
example.
"""

import ctypes
import functools
import os
import re
import sys
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
from ase import Atoms
from ase.data import chemical_symbols

from ..base.arrays import Array
from ..base.files import with_digests
from ..errors import QuorumError
from ..models import load_potential
from ..models.potential import Potential
from ..runs.members import ALL_WEIGHTS, STATEMENT
from ..units import LAMMPS_UNITS
from .atom_types import check_masses

# LAMMPS's order of virials: xx yy zz xy xz yz
_ROWS, _COLUMNS = [0, 1, 2, 0, 0, 1], [0, 1, 2, 1, 2, 2]


def attach(
    lmp: Any,
    model: Any,
    elements: str | list[str],
    *,
    fix: str = "members",
    pair_style: str | None = "zero 2.0 nocoeff",
    **options: Any,
) -> Potential:
    """Let a committee act on the atoms of a LAMMPS instance.

    ``f_members[*]`` are the energies of the members. ``f_members`` is the energy of the committee,
    which is part of ``pe`` and of `compute pe/atom`. There is no spread per atom.

    Args:
        lmp: `lammps.lammps` on one rank, with its box and atoms defined.
        model: as in `quorum_md.models.load_potential`.
        elements: chemical symbols of the atom types, in order.
        fix: ID of the fix, so the members are f_ID[1] … f_ID[K] in thermo output.
        pair_style: a placeholder, as LAMMPS needs one (2 Å of ghosts: the model finds its own
            neighbours). None keeps the script's pair style, which then adds to the model.
        options: device, dtype and extensions of `load_potential`.

    Raises:
        QuorumError: LAMMPS has several ranks, no box, or units other than metal and real; or an
            atom type lacks an element that the model knows. A later error ends the run, and is
            raised by the method of `lmp` that started it.
    """
    n_ranks, units = lmp.extract_setting("world_size"), lmp.extract_global("units")
    if n_ranks != 1:
        raise QuorumError(
            f"fix external: LAMMPS runs on {n_ranks} ranks, expected one; for several build the "
            "plugin (`quorum lammps build`) and use pair_style quorum"
        )
    if units not in LAMMPS_UNITS:
        raise QuorumError(f"fix external: units: got {units}, expected metal or real")
    if not lmp.extract_setting("box_exist"):
        raise QuorumError("fix external: LAMMPS has no box yet; read or create its atoms first")
    symbols = elements.split() if isinstance(elements, str) else list(elements)
    with own_blas():
        potential = load_potential(model, **options)
    n_types, known = lmp.extract_setting("ntypes"), potential.species or chemical_symbols[1:]
    if len(symbols) != n_types or not set(symbols) <= set(known):
        raise QuorumError(
            f"fix external: elements: got {' '.join(symbols)} for {n_types} atom types; expected, "
            f"for each, one that {potential.name} knows: {' '.join(potential.species) or 'all'}"
        )
    masses = lmp.numpy.extract_atom("mass")  # None where atoms have their own
    if masses is not None:
        check_masses("fix external: elements", symbols, masses[1 : len(symbols) + 1])
    if pair_style is not None:
        lmp.command(f"pair_style {pair_style}")
        if pair_style.split()[0] != "none":
            lmp.command("pair_coeff * *")
    if digest := getattr(potential, "digest", ""):  # as pair_style quorum does, for readers of logs
        name = re.sub(r"[^\w./-]", "_", potential.name, flags=re.ASCII)
        lmp.command(f'print "  {with_digests({digest: name})}"')
    if potential.has_remainders:
        lmp.command(f'print "  {STATEMENT}{ALL_WEIGHTS}"')
    lmp.command(f"fix {fix} all external pf/callback 1 1")
    lmp.command(f"fix_modify {fix} energy yes virial yes")
    lmp.fix_external_set_vector_length(fix, potential.n_members)
    failures: list[QuorumError] = []
    weak_lmp = weakref.ref(lmp)  # a strong reference would keep the instance from closing

    def callback(caller: Any, step: int, n: int, tag: Array, x: Array, f: Array) -> None:
        """Fill `f` with the forces on the `n` atoms with IDs `tag` and positions `x`.

        LAMMPS calls this at each step. An error is stored in `failures`, and ends the run.
        """
        f[:] = 0.0
        lmp = weak_lmp()
        if failures or lmp is None:  # the run ends after this step
            return
        try:
            _apply(lmp, fix, potential, np.array(["X", *symbols]), tag[:n].reshape(-1), x[:n], f)
        except Exception as failure:  # noqa: BLE001  an exception cannot pass through C++
            failures.append(QuorumError(f"fix external at step {step}: {failure}"))
            failures[0].__cause__ = failure
            lmp.lib.lammps_force_timeout(lmp.lmp)

    lmp.set_fix_external_callback(fix, callback, None)
    for name in ("command", "commands_list", "commands_string", "file"):  # may run dynamics
        setattr(lmp, name, _raising(getattr(lmp, name), failures))
    return potential


@contextmanager
def own_blas() -> Iterator[None]:
    """Make torch, if imported in this context, use its own BLAS; a mix with LAMMPS's crashes."""
    flags = sys.getdlopenflags()
    if any(hasattr(ctypes.CDLL(None), name) for name in ("sgemm_", "cblas_sgemm_batch")):
        sys.setdlopenflags(flags | getattr(os, "RTLD_DEEPBIND", 0))
    try:
        yield
    finally:
        sys.setdlopenflags(flags)


def _raising(method: Callable[..., Any], failures: list[QuorumError]) -> Callable[..., Any]:
    """Wrap a method of `lammps.lammps`, so that it raises errors that the callback stored.

    `failures` is the list to which the callback of `fix external` appends, as an exception cannot
    pass through C++. The error is removed from it when it is raised.
    """

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        """Call the method, and then raise any error that was stored meanwhile."""
        result = method(*args, **kwargs)
        if failures:
            raise failures.pop()
        return result

    return call


def _apply(
    lmp: Any, fix: str, potential: Potential, symbol_of_type: Array, tag: Array, x: Array, f: Array
) -> None:
    """Evaluate the potential on LAMMPS's atoms, and hand the results to `fix external`.

    The fix gets the total and member energies, any per-atom energies, and the virial (NaN if the
    model has none). Raises `QuorumError` if there are no atoms, or if a fix inserts and deletes
    atoms.

    Args:
        fix: ID of that fix.
        symbol_of_type: Chemical symbols, indexed by the atom type, which counts from 1.
        tag, x: IDs (N,) and positions (N, 3) of the atoms, in LAMMPS's order.
        f: Array (N, 3) that is overwritten with the forces, in LAMMPS's units.
    """
    if lmp.extract_setting("nall") < len(x) or not len(x):
        raise QuorumError("LAMMPS has no atoms; expected at least one")
    if any(re.match("Fix[A-Za-z]+:", name or "") for name in lmp.available_ids("group")):
        raise QuorumError(
            "a fix that inserts and deletes atoms (gcmc, widom) hides them from pair styles alone; "
            "build the plugin (`quorum lammps build`) and use pair_style quorum"
        )
    unit_eV = LAMMPS_UNITS[lmp.extract_global("units")].energy_eV
    order = np.argsort(tag, kind="stable")
    types = lmp.numpy.extract_atom("type")[: len(x)].reshape(-1)[order]
    low, high, xy, yz, xz, periodic, _ = lmp.extract_box()
    lx, ly, lz = np.subtract(high, low)
    cell = [[lx, 0, 0], [xy, ly, 0], [xz, yz, lz]]
    atoms = Atoms(symbol_of_type[types], x[order], cell=cell, pbc=np.array(periodic, dtype=bool))
    result = potential.evaluate(atoms, forces=True, virial=potential.has_virial)[0]
    assert result.forces_eV_A is not None
    f[order] = result.forces_eV_A / unit_eV
    lmp.fix_external_set_energy_global(fix, result.energy_eV / unit_eV)
    for k, energy_eV in enumerate(result.member_energies_eV):
        lmp.fix_external_set_vector(fix, k + 1, energy_eV / unit_eV)
    virial = np.full((3, 3), np.nan) if result.virial_eV is None else result.virial_eV
    lmp.fix_external_set_virial_global(fix, (virial[_ROWS, _COLUMNS] / unit_eV).tolist())
    if result.atom_energies_eV is not None:
        energies = np.empty(len(x))
        energies[order] = result.atom_energies_eV / unit_eV
        lmp.fix_external_set_energy_peratom(fix, energies.tolist())
