"""The columns of LAMMPS's thermo output: their other names, units and meanings."""

import re
from typing import Any

from ..columns import ColumnRoles
from ..run import REPLICA
from .script import Script, moving_edges

DRIVING = "PotEng"
_TERMS = "E_mol E_coul E_long E_bond E_angle E_dihed E_impro E_tail".split()
_ENERGIES = (*_TERMS, *"PotEng KinEng TotEng E_pair E_vdwl Enthalpy Ecouple Econserve".split())
_PRESSURES = tuple("Press Pxx Pyy Pzz Pxy Pxz Pyz".split())
_LENGTHS = "Lx Ly Lz Xlo Xhi Ylo Yhi Zlo Zhi Xy Xz Yz Xlat Ylat Zlat Cella Cellb Cellc".split()
_POSITIONS = (*_LENGTHS, *_TERMS, *"CellAlpha CellBeta CellGamma Volume Density".split())
_CLOCKS = tuple(
    "Step Elapsed Elaplong Dt Time CPU T/CPU S/CPU CPULeft Part TimeoutLeft Atoms Bonds Nbuild "
    "Ndanger".split()
)
# field of `ColumnRoles` for a compute, by the first part of its style
_ROLE_OF_COMPUTE = {
    **dict.fromkeys(("temp", "ke"), "momenta"),
    **dict.fromkeys(("pressure", "stress", "heat"), "forces"),
    **dict.fromkeys(
        "adf angle bond com count dihedral gyration improper msd rdf saed xrd".split(), "positions"
    ),
}
# length of the vector with which a fix counts its moves
COUNTERS = {"quorum/swap": 7, "atom/swap": 2, "sgcmc": 2, "gcmc": 8}
# keywords of thermo_style, and names of i-PI, for the columns
ALIASES = {
    **{word.lower(): word for word in (*_PRESSURES, *_POSITIONS, *_CLOCKS, "Temp", "Enthalpy")},
    **{"pe": "PotEng", "ke": "KinEng", "etotal": "TotEng", "vol": "Volume", "epair": "E_pair"},
    **{word.lower().replace("_", ""): word for word in (*_TERMS, "E_vdwl")},
    **{"tpcpu": "T/CPU", "spcpu": "S/CPU", "cpuremain": "CPULeft", "timeremain": "TimeoutLeft"},
    **{word: word.title() for word in "ecouple econserve angles fmax fnorm".split()},
    **{"eimp": "E_impro", "dihedrals": "Diheds", "impropers": "Impros"},
    **{"potential": "PotEng", "volume": "Volume", "pressure": "Press", "temperature": "Temp"},
}


def unit_of(name: str, script: Script) -> str:
    """Return the unit of the thermo column `name` under these settings; "" if it is unknown."""
    system, base = script.factors, name.split("[")[0]
    if base == script.members or name in script.member_columns:
        return system.energy
    if name[:2] == "f_":
        fix = script.fixes.get(name[2:])
        return system.energy if fix and fix.adds_energy else ""
    if name[:2] == "c_":
        style = script.all_computes.get(base[2:], ("",))[0].split("/")[0]
        name = "ke" if style == "temp" and name != base else style  # its vector holds energies
    units = {"Volume": "angstrom3", "Density": "g/cm3", "Time": system.time}
    units |= dict.fromkeys(("Temp", "temp"), "kelvin") | dict.fromkeys(_LENGTHS, "angstrom")
    units |= dict.fromkeys((*_PRESSURES, "pressure"), system.pressure)
    units |= dict.fromkeys((*_ENERGIES, "pe", "ke", "pair"), system.energy)
    return units.get(name, "")


def classify_columns(script: Script) -> ColumnRoles:
    """Assign roles to the thermo keywords, and to computes and fixes according to their styles.

    `columns.roles_of` extends the result to the variables and averages that use these columns.
    """
    lists = {
        "positions": [*_POSITIONS],
        "with_driving": ["TotEng", "Enthalpy", "Econserve", DRIVING],
        "momenta": ["Temp", "KinEng", "TotEng", "Enthalpy", "Econserve", *_PRESSURES],
        "forces": [*_PRESSURES, "Fmax", "Fnorm", "Enthalpy"],
        "with_members": [script.members] if script.members else [],
        "no_observable": [REPLICA, *_CLOCKS, "Ecouple", "Econserve"],
    }
    # the energy of `fix external` is not part of E_pair
    own = "positions" if script.is_external(script.members) else "with_members"
    lists[own] += ["E_pair", "E_vdwl"]
    for name, (style, *args) in script.all_computes.items():
        kind = _ROLE_OF_COMPUTE.get(style.split("/")[0])
        if style == "pair" and not " ".join(args).startswith("quorum"):
            kind = "positions"
        if kind:
            lists[kind].append(f"c_{name}")
        if style == "pressure" and args[:1] != ["NULL"]:
            lists["momenta"].append(f"c_{name}")
    for name, fix in script.fixes.items():
        n_counters = COUNTERS.get(fix.style, 0)
        lists["no_observable"] += [f"f_{name}[{k + 1}]" for k in range(n_counters)]
        if fix.is_thermostat:
            lists["no_observable"].append(f"f_{name}")
        elif fix.adds_energy or n_counters:
            lists["positions"].append(f"f_{name}")
    counted = [f"f_{name}" for name, fix in script.fixes.items() if fix.style in COUNTERS]
    for name, formula in script.formulas.items():  # acceptance ratios of Monte Carlo moves
        sources = re.findall(r"\b[cfv]_\w+|\b(?:vol|pe|temp|press)\b", formula)
        if sources and {*sources} <= {*counted}:
            lists["no_observable"].append(name)
    moving = {edge for fix in script.fixes.values() for edge in moving_edges(fix)}
    lists["pressures"] = ["Press"] if len(moving) == 3 else [f"P{x}{x}" for x in sorted(moving)]
    kinds: Any = {kind: tuple(names) for kind, names in lists.items()}
    return ColumnRoles(DRIVING, "Temp", "Volume", **kinds)
