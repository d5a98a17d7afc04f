"""The masses of a run of i-PI, from its input or its RESTART file."""

import xml.etree.ElementTree as ElementTree
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from xml.etree.ElementTree import Element

from .._io.tables import PathLike
from .._io.text import read_text
from .._parsing.elements import _OF_IPI_DA, ISOTOPES_DA, _is_natural, _natural_Da
from ..errors import QuorumError
from ..structures._masses import Masses
from ..units import DALTON_ELECTRON_MASSES
from .ipi_files import _last, _list, _numbers, _text, read_ipi_input, system_elements

_MOST_INPUTS = 50
_Particles = tuple[list[str], list[float]]  # names, and masses in Da


def masses_of_input(path: PathLike, prefix: str) -> Masses:
    """The masses of a system that are not the natural ones; none if its start file is gone."""
    with suppress(QuorumError, ElementTree.ParseError, ValueError, LookupError):
        names, masses_Da = _particles(Path(path), prefix)
        pairs = enumerate(zip(names, masses_Da, strict=True))
        own = {
            k: mass
            for k, (name, mass) in pairs
            if name in _OF_IPI_DA or name in ISOTOPES_DA or not _is_natural(mass, _natural_Da(name))
        }
        return Masses(str(path), own)
    return Masses()


def masses_beside(trajectory: PathLike) -> Masses:
    """The masses of the RESTART beside a trajectory, or else those on which its inputs agree."""
    path = Path(trajectory)
    for inputs in ([path.with_name("RESTART")], sorted(path.parent.glob("*.xml"))[:_MOST_INPUTS]):
        if found := [masses for file in inputs for masses in _if_it_writes(file, path.name)]:
            return found[0] if all(x.of_atoms == found[0].of_atoms for x in found) else Masses()
    return Masses()


def _if_it_writes(path: Path, name: str) -> Iterator[Masses]:
    with suppress(QuorumError):  # another kind of file
        inputs = read_ipi_input(path)
        system = inputs.system_of(name)
        stems = [inputs.file(stem, system).name for stem in inputs.positions]
        if name.startswith(tuple(stem + mark for stem in stems for mark in "_.")):
            yield masses_of_input(path, system.prefix)


def _particles(path: Path, prefix: str | None = None) -> _Particles:
    """The atoms of a system as i-PI initialises them; without `prefix` those of a checkpoint."""
    systems = system_elements(ElementTree.fromstring(read_text(path, "an input of i-PI")))
    system = next((x for x in systems if x.get("prefix", "").strip() == prefix), systems[0])
    names, masses_Da = _list(_last(system, "beads/names")), _in_Da(_last(system, "beads/m"))
    for element in _last(system, "initialize") if prefix is not None else ():
        if element.tag not in ("file", "masses", "labels"):
            continue
        if (mode := element.get("mode", "chk").strip()) != "manual":
            new = _of_file(path.parent / _text(element), mode)
        else:
            new = (_list(element), []) if element.tag == "labels" else ([], _in_Da(element))
        index = int(element.get("index", -1))
        part = slice(None) if index < 0 else slice(index, index + 1)
        if element.tag != "masses":
            names[part] = new[0]
        if element.tag != "labels":
            masses_Da[part] = new[1]
    return names, masses_Da


def _in_Da(element: Element) -> list[float]:
    is_dalton = element.get("units", "").strip().lower() == "dalton"
    return [mass / (1 if is_dalton else DALTON_ELECTRON_MASSES) for mass in _numbers(element)]


def _of_file(path: Path, mode: str) -> _Particles:
    """The atoms of a start file. Only the modes "ase" and "chk" read masses."""
    from ..structures.trajectory import Trajectory

    if mode == "chk":
        return _particles(path)
    if mode == "pdb":
        lines = read_text(path, "a PDB file").partition("\nEND")[0].splitlines()
        return _weigh([x[12:16].strip() for x in lines if x.startswith(("ATOM", "HETATM"))])
    trajectory = Trajectory(path, cell=())
    trajectory.needs_steps = False
    first = trajectory.first()
    names = [first.elements[kind] for kind in first.species[0]]
    if mode == "xyz":
        return _weigh(names)
    return names, first.masses_Da[0].tolist()


def _weigh(names: list[str]) -> _Particles:
    """Atoms with the masses that i-PI gives to their names."""
    return names, [_OF_IPI_DA.get(name) or _natural_Da(name) for name in names]
