"""Outputs of DFT codes for structures with results, with only the lines that are read."""

import numpy as np
from ase.units import create_units

from label_tools import OF_VASP
from quorum_md.units import BOHR_A, EV_A3_BAR, HARTREE_EV

_OF_PW = create_units("2006")
_KBAR = -EV_A3_BAR / 1e3  # codes print a pressure


def table(rows, form="{x}"):
    """Lines of numbers x, which `form` may give their number k from 1."""
    texts = (" ".join(f"{x:.10f}" for x in row) for row in np.atleast_2d(rows))
    return "".join(form.format(x=x, k=k) + "\n" for k, x in enumerate(texts, 1))


def outcar_head(atoms, cutoff=400):
    return (
        " vasp.6.4.2\n" + " POTCAR:    PAW_PBE Cu 22Jun2005\n" * 2
        + f" ions per type = {len(atoms)}\n ISPIN = 1\n NELM = 3;\n EDIFF = 0.1E-05\n"
        f" ENCUT  =  {cutoff:.1f} eV\n direct lattice vectors\n{table(atoms.cell)}"
        f" position of ions in cartesian coordinates\n{table(atoms.positions)}"
    )  # fmt: skip


def outcar_step(atoms, converges=True, ml=""):
    """A step of DFT, or with ml="ML " one of VASP's force field, whose numbers are all wrong."""
    factor, change = 2 if ml else 1, "0.1E-07" if converges else "0.3E+00"
    energy_eV = factor * atoms.get_potential_energy()
    iteration = f"--- Iteration 1(   3) ---\n total energy-change (2. order) : {change}\n"
    stress = atoms.calc.results.get("stress")
    return (
        ("" if ml else f"{iteration}--- aborting loop because EDIFF is reached ---\n")
        + ("" if stress is None else table(factor * _KBAR * stress[OF_VASP], "  in kB {x}"))
        + f" direct lattice vectors\n{table(atoms.cell)} POSITION          TOTAL-FORCE\n ---\n"
        + table(np.hstack([atoms.positions, factor * atoms.get_forces()]))
        + f"  {ml}FREE ENERGIE OF THE ION-ELECTRON SYSTEM (eV)\n ---\n"
        f"  free  energy {ml}  TOTEN  = {energy_eV} eV\n\n"
        f"  {ml}energy  without entropy= {energy_eV}  energy(sigma->0) = {energy_eV}\n"
    )


def vasprun(frames):
    def array(name, rows):
        return f'<varray name="{name}">\n{table(rows, "<v>{x}</v>")}</varray>\n'

    def structure(atoms, name=""):
        cell, places = array("basis", atoms.cell), array("positions", atoms.get_scaled_positions())
        return f'<structure name="{name}"><crystal>{cell}</crystal>{places}</structure>\n'

    elements = "".join(f"<rc><c>{x}</c></rc>" for x in frames[0].symbols)
    text = f"<modeling>\n<kpoints>{array('kpointlist', [0, 0, 0])}{array('weights', 1)}</kpoints>"
    text += f'<atominfo><array name="atoms"><set>{elements}</set></array></atominfo>\n'
    text += structure(frames[0], "initialpos")
    for atoms in frames:
        names, energy_eV = ("e_fr_energy", "e_0_energy"), atoms.get_potential_energy()
        energies = "".join(f'<i name="{x}">{energy_eV}</i>' for x in names)
        text += f"<calculation>\n<scstep><energy>{energies}</energy></scstep>\n{structure(atoms)}"
        text += array("forces", atoms.get_forces())
        text += array("stress", _KBAR * atoms.get_stress(voigt=False))
        text += f"<energy>{energies}</energy>\n</calculation>\n"
    return text + "</modeling>\n"


def pw(atoms, accuracy_Ry=1e-7, cutoff_Ry=30):
    """A single point of pw.x, whose threshold is 1e-6 Ry; with no accuracy it gives up."""
    bohr_A, rydberg_eV = _OF_PW.Bohr, _OF_PW.Ry
    text = (
        f" Program PWSCF v.7.5\n number of atoms/cell = {len(atoms)}\n number of atomic types = 1\n"
        f" kinetic-energy cutoff = {cutoff_Ry:.4f} Ry\n scf convergence threshold = 1.0E-06\n"
        " celldm(1)= 1.0\n crystal axes:\n"
        + table(atoms.cell / bohr_A, " a({k}) = ( {x} )")
        + " site n. atom positions (alat units)\n"
        + table(atoms.positions / bohr_A, f" {{k}} {atoms[0].symbol} tau( {{k}}) = ( {{x}} )")
        + " End of self-consistent calculation\n"
    )
    if accuracy_Ry is None:
        return text + "\n convergence NOT achieved after 100 iterations: stopping\n"
    return (
        f"{text}!    total energy = {atoms.get_potential_energy() / rydberg_eV} Ry\n"
        f" estimated scf accuracy < {accuracy_Ry:.8f} Ry\n convergence has been achieved\n"
        " Forces acting on atoms\n\n"
        + table(atoms.get_forces() * bohr_A / rydberg_eV, " atom {k} type 1 force = {x}")
        + " total   stress\n"
        + table(-atoms.get_stress(voigt=False) * bohr_A**3 / rydberg_eV)
    )


def cp2k(atoms, version=2025, converges=True):
    """A single point in the layout of CP2K 7, 9 or 2025."""
    element, forces = atoms[0].symbol, atoms.get_forces() * BOHR_A / HARTREE_EV
    pressures_bar = -EV_A3_BAR * atoms.get_stress(voigt=False)
    text = " DBCSR| Multiplication driver\n"
    text += "".join(
        table(edge, f" CELL| Vector {x} [angstrom]: {{x}}")
        for x, edge in zip("abc", atoms.cell, strict=True)
    )
    text += " ATOMIC COORDINATES IN angstrom\n\n Atom Kind Element X Y Z Z(eff) Mass\n"
    text += table(atoms.positions, f" {{k}} 1 {element} 29 {{x}} 11.0 63.5")
    text += f" *** SCF run {'converged in 9 steps' if converges else 'NOT converged'} ***\n"
    unit = {7: "(a.u.):", 9: "[a.u.]:", 2025: "[hartree]"}[version]
    text += f" ENERGY| Total FORCE_EVAL ( QS ) energy {unit} "
    text += f"{atoms.get_potential_energy() / HARTREE_EV}\n\n"
    if version == 2025:
        text += " FORCES| Atomic forces [hartree/bohr]\n FORCES| Atom x y z |f|\n"
        text += table(forces, " FORCES| {k} {x} 1.0") + " FORCES| Sum 0.0 0.0 0.0\n\n"
    else:
        text += " ATOMIC FORCES in [a.u.]\n\n # Atom Kind Element X Y Z\n"
        text += table(forces, f" {{k}} 1 {element} {{x}}") + " SUM OF ATOMIC FORCES\n\n"
    if version == 7:
        return f"{text} STRESS TENSOR [GPa]\n\n X Y Z\n" + table(pressures_bar / 1e4, " X {x}")
    unit, size = ("GPa", 1e4) if version == 9 else ("bar", 1)
    text += f" STRESS| Analytical stress tensor [{unit}]\n STRESS| x y z\n"
    return text + table(pressures_bar / size, " STRESS| x {x}")


def aims(frames, failing=()):
    """Dynamics of FHI-aims without a cell. The steps `failing` have not converged."""
    element = frames[0][0].symbol
    text = f" Invoking FHI-aims ...\n | Number of atoms : {len(frames[0])}\n"
    text += " | Number of Kohn-Sham states (occupied + empty): 9\n | Number of spin channels : 1\n"
    text += " The structure contains 4 atoms, and a total of 116.0 electrons.\n"
    text += " Complete information for previous time-step:\n | Atomic structure:\n | Atom x y z\n"
    text += table(frames[0].positions, f" | {{k}}: Species {element} {{x}}")
    text += " Parsing geometry.in\n" + table(frames[0].positions, f" atom {{x}} {element}")
    text += " Completed first pass over input file geometry.in\n"
    for k, atoms in enumerate(frames):
        text += " Begin self-consistency loop: Re-initialization.\n" if k else ""
        text += " Begin self-consistency iteration # 1\n\n\n"
        failure = "* WARNING! SELF-CONSISTENCY CYCLE DID NOT CONVERGE"
        text += f" {failure if k in failing else 'Self-consistency cycle converged.'}\n"
        for name in ("Total energy uncorrected", "Electronic free energy"):
            text += f" | {name} : {atoms.get_potential_energy()} eV\n"
        text += " Total atomic forces\n" + table(atoms.get_forces(), " | {k} {x}")
        text += " Atomic structure (and velocities) as used in the preceding time step:\n"
        text += table(atoms.positions, f" atom   {{x}} {element}")
    return text + " Have a nice day.\n"
