"""Conversion factors. Internal units: eV, Å, fs, K.

CODATA 2018 throughout. i-PI 3.3 rounds its own electronvolt (1e-7) and ångström (1e-9), so energies
that went through its unit conversion agree with ours to that and no better.
"""

from dataclasses import dataclass

# CODATA 2018, https://physics.nist.gov/cuu/Constants/ (Tiesinga et al., Rev. Mod. Phys. 93, 025010)
HARTREE_EV = 27.211386245988
BOHR_A = 0.529177210903
BOLTZMANN_EV_K = 8.617333262145179e-05
ATOMIC_TIME_FS = 0.024188843265857
DALTON_ELECTRON_MASSES = 1822.888486209
DALTON_A3_G_CM3 = 1.66053906660  # density of 1 Da per Å³
EV_A3_GPA = 160.2176634
EV_A3_BAR = 1.602176634e6
ATMOSPHERE_BAR = 1.01325
KCAL_MOL_EV = 0.0433641153087705
KJ_MOL_EV = 0.010364269656262174
EV_DA = 9648.533  # 1 eV/Da in Å²/ps²
HBAR_EV_FS = HARTREE_EV * ATOMIC_TIME_FS
EV_A_PJ_M = 1602.176634  # 1 eV/Å in pJ/m
COULOMB_EV_A = HARTREE_EV * BOHR_A  # e²/(4πε₀) in eV Å

ENERGY_EV = {
    "ev": 1.0,
    "electronvolt": 1.0,
    "mev": 1e-3,
    "hartree": HARTREE_EV,
    "atomic_unit": HARTREE_EV,
    "rydberg": HARTREE_EV / 2,
    "kelvin": BOLTZMANN_EV_K,
    "kcal/mol": KCAL_MOL_EV,
    "cal/mol": KCAL_MOL_EV / 1000,
    "kj/mol": KJ_MOL_EV,
    "j/mol": KJ_MOL_EV / 1000,
}


@dataclass(frozen=True)
class LammpsUnits:
    """Units of a LAMMPS `units` style: their names in i-PI's spelling, and conversion factors."""

    energy: str
    pressure: str
    time: str
    energy_eV: float
    pressure_bar: float
    time_fs: float

    @property
    def pressure_GPa(self) -> float:
        """GPa per unit of pressure."""
        return self.pressure_bar * EV_A3_GPA / EV_A3_BAR


# the styles with physical units and lengths in Å
LAMMPS_UNITS = {
    "metal": LammpsUnits("electronvolt", "bar", "picosecond", 1.0, 1.0, 1e3),
    "real": LammpsUnits("kcal/mol", "atmosphere", "femtosecond", KCAL_MOL_EV, ATMOSPHERE_BAR, 1.0),
}

# units of i-PI 3.3 in eV, K, fs, Å, Å³ and bar, without prefixes; "ase" is ase.units: eV, Å, Da, K
ATOMIC_UNIT = "atomic_unit"
IPI_UNITS = {
    "energy": {
        ATOMIC_UNIT: HARTREE_EV,
        "electronvolt": 1.0,
        "ase": 1.0,
        "j/mol": KJ_MOL_EV / 1000,
        "cal/mol": 1.5946679e-6 * HARTREE_EV,  # i-PI's number, 7e-4 more than the calorie
        "kelvin": BOLTZMANN_EV_K,
    },
    # i-PI's own factor, so that a RESTART file gives back the kelvin of the input
    "temperature": {"kelvin": 1.0, "ase": 1.0, ATOMIC_UNIT: 1 / 3.1668152e-06},
    "time": {
        ATOMIC_UNIT: ATOMIC_TIME_FS,
        "second": 1e15,
        "ase": ATOMIC_TIME_FS / BOHR_A * (DALTON_ELECTRON_MASSES * HARTREE_EV) ** 0.5,
    },
    "length": {"angstrom": 1.0, "ase": 1.0, "meter": 1e10, "bohr": BOHR_A, ATOMIC_UNIT: BOHR_A},
    "volume": {ATOMIC_UNIT: BOHR_A**3, "angstrom3": 1.0, "ase": 1.0},
    "pressure": {
        ATOMIC_UNIT: HARTREE_EV / BOHR_A**3 * EV_A3_BAR,
        "bar": 1.0,
        "atmosphere": ATMOSPHERE_BAR,
        "pascal": 1e-5,
        "ev/ang3": EV_A3_BAR,
        "ase": EV_A3_BAR,
    },
}
_LARGE = ("kilo", "mega", "giga", "tera", "peta", "exa", "zetta", "yotta")
_SMALL = ("milli", "micro", "nano", "pico", "femto", "atto", "zepto", "yocto")
_IPI_PREFIXES = {name: float(f"1e{3 * k}") for k, name in enumerate(_LARGE, 1)}
_IPI_PREFIXES |= {name: float(f"1e-{3 * k}") for k, name in enumerate(_SMALL, 1)}


def ipi_unit(kind: str, unit: str) -> float | None:
    """Size of an i-PI unit in eV, K, fs, Å, Å³ or bar. An empty name means atomic units.

    `kind` is energy, temperature, time, length, volume or pressure. Returns None for a name that is
    not a unit of that kind.
    """
    name, factor = unit.strip(), 1.0
    for prefix, size in _IPI_PREFIXES.items():
        if name.startswith(prefix):
            name, factor = name[len(prefix) :], size
            break
    name = name.lower()
    base = IPI_UNITS[kind].get(ATOMIC_UNIT if name in ("", "automatic") else name)
    return None if base is None else factor * base


_ENERGY_PREFIXES = {"milli": 1e-3, "kilo": 1e3, "m": 1e-3, "k": 1e3}


def energy_unit_eV(unit: str) -> float | None:
    """eV per `unit`, spelt as by i-PI or "kj/mol", "mHartree"; None if it is not an energy."""
    name = unit.strip().lower()
    if not name or name in ENERGY_EV:
        return ENERGY_EV.get(name)
    for prefix, factor in _ENERGY_PREFIXES.items():
        if name.startswith(prefix) and name[len(prefix) :] in ENERGY_EV:
            return factor * ENERGY_EV[name[len(prefix) :]]
    return ipi_unit("energy", name)


def thermal_energy_eV(temperature_K: float) -> float:
    """kT in eV."""
    return BOLTZMANN_EV_K * temperature_K


# kJ/mol per eV in PLUMED 2.10, from older constants than those above
PLUMED_EV_KJ_MOL = 96.48530749925792

# units that training data state for their labels, in lower case
LABEL_ENERGIES_EV = ENERGY_EV | {"ha": HARTREE_EV, "ry": HARTREE_EV / 2}
LABEL_STRESSES_GPA = {"gpa": 1.0, "mpa": 1e-3, "kbar": 0.1, "kb": 0.1, "bar": 1e-4, "pa": 1e-9}
LABEL_LENGTHS_A = {**dict.fromkeys(("å", "a", "ang", "angstrom"), 1.0), "bohr": BOHR_A}

BAR_GPA = EV_A3_GPA / EV_A3_BAR
_TIMES_FS = {"fs": 1.0, "ps": 1e3, "ns": 1e6, "s": 1e15, "femtosecond": 1.0, "picosecond": 1e3}
# For each unit that may end a name ("cutoff_A"): the units that people may type, and their sizes.
TYPED_UNITS: dict[str, dict[str, float]] = {
    "K": {"K": 1.0, "kelvin": 1.0},
    "A": {"Å": 1.0, "A": 1.0, "angstrom": 1.0, "nm": 10.0, "pm": 0.01, "bohr": BOHR_A},
    "GPa": {
        **{"GPa": 1.0, "MPa": 1e-3, "Pa": 1e-9, "kbar": 1e3 * BAR_GPA, "bar": BAR_GPA},
        **{"atm": ATMOSPHERE_BAR * BAR_GPA, "gigapascal": 1.0, "megapascal": 1e-3},
    },
    "eV": {"eV": 1.0, "meV": 1e-3, "electronvolt": 1.0},
    "THz": {"THz": 1.0, "GHz": 1e-3, "terahertz": 1.0},
    "steps": {"steps": 1.0, "step": 1.0},
    **{unit: {k: x / _TIMES_FS[unit] for k, x in _TIMES_FS.items()} for unit in ("fs", "ps", "s")},
}
