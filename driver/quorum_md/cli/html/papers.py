"""The papers that reports cite, as text and as BibTeX."""

import re
from typing import NamedTuple

from ..._version import __version__

_JCP, _CMS = "J. Chem. Phys.", "Comput. Mater. Sci."


class Paper(NamedTuple):
    """An article in a journal."""

    key: str
    authors: str  # as in BibTeX: "Family, G. and Family, G. and others"
    title: str
    journal: str
    volume: int
    page: str
    year: int
    doi: str

    @property
    def text(self) -> str:
        """The reference without its DOI."""
        names = (" ".join(reversed(x.split(", "))) for x in self.authors.split(" and "))
        authors = ", ".join(names).replace(", others", " et al.")
        place = f"{self.journal} {self.volume}, {self.page} ({self.year})"
        return f"{authors}, “{self.title}”, {place}"

    @property
    def bibtex(self) -> str:
        """The entry, in ASCII. Double braces keep the capitals of the title."""
        fields = {"author": self.authors, "title": f"{{{self.title}}}"}
        fields |= {"journal": self.journal, "volume": str(self.volume), "pages": self.page}
        return _entry("article", self.key, fields | {"year": str(self.year), "doi": self.doi})


def _entry(kind: str, key: str, fields: dict[str, str]) -> str:
    lines = "".join(f"  {name} = {{{text}}},\n" for name, text in fields.items() if text)
    return f"@{kind}{{{key},\n{lines}}}"


_TITLE = "quorum-md: uncertain thermodynamics from committees of machine-learning potentials"
SOFTWARE_BIBTEX = _entry(
    "misc",
    "quorum-md",
    {
        "author": "{The quorum-md developers}",
        "title": f"{{{_TITLE}}}",
        "note": f"Version {__version__}",
    },
)

# fmt: off
ALCHEMICAL = Paper(
    "Lopanitsyna2023",
    "Lopanitsyna, N. and Fraux, G. and Springer, M. A. and De, S. and Ceriotti, M.",
    "Modeling high-entropy transition metal alloys with alchemical compression",
    "Phys. Rev. Mater.", 7, "045802", 2023, "10.1103/PhysRevMaterials.7.045802",
)
BAROSTAT = Paper(
    "Shinoda2004", "Shinoda, W. and Shiga, M. and Mikami, M.",
    "Rapid estimation of elastic constants by molecular dynamics simulation under constant stress",
    "Phys. Rev. B", 69, "134103", 2004, "10.1103/PhysRevB.69.134103",
)
CHGNET = Paper(
    "Deng2023", "Deng, B. and Zhong, P. and Jun, K. and others",
    "CHGNet as a pretrained universal neural network potential for charge-informed atomistic "
    "modelling",
    "Nat. Mach. Intell.", 5, "1031", 2023, "10.1038/s42256-023-00716-3",
)
DIEP = Paper(
    "Tawfik2024", "Tawfik, S. A. and Nguyen, T. M. and Russo, S. P. and others",
    "Embedding material graphs using the electron-ion potential: application to material fracture",
    "Digit. Discov.", 3, "2618", 2024, "10.1039/D4DD00246F",
)
CUMULANTS = Paper(
    "Ceriotti2012", "Ceriotti, M. and Brain, G. A. R. and Riordan, O. and Manolopoulos, D. E.",
    "The inefficiency of re-weighted sampling and the curse of system size in high-order path "
    "integration",
    "Proc. R. Soc. A", 468, "2", 2012, "10.1098/rspa.2011.0413",
)
PSEUDO_LIKELIHOOD = Paper(
    "Besag1975", "Besag, J.",
    "Statistical analysis of non-lattice data",
    "The Statistician", 24, "179", 1975, "10.2307/2987782",
)
CALIBRATION = Paper(
    "Musil2019", "Musil, F. and Willatt, M. J. and Langovoy, M. A. and Ceriotti, M.",
    "Fast and accurate uncertainty estimation in chemical machine learning",
    "J. Chem. Theory Comput.", 15, "906", 2019, "10.1021/acs.jctc.8b00959",
)
COMMITTEE = Paper(
    "Imbalzano2021",
    "Imbalzano, G. and Zhuang, Y. and Kapil, V. and Rossi, K. and Engel, E. A. and Grasselli, F. "
    "and Ceriotti, M.",
    "Uncertainty estimation for molecular dynamics and sampling",
    _JCP, 154, "074102", 2021, "10.1063/5.0036522",
)
EINSTEIN_CRYSTAL = Paper(
    "Freitas2016", "Freitas, R. and Asta, M. and de Koning, M.",
    "Nonequilibrium free-energy calculation of solids using LAMMPS",
    _CMS, 112, "333", 2016, "10.1016/j.commatsci.2015.10.050",
)
FINITE_BEADS = Paper(
    "Takahashi1984", "Takahashi, M. and Imada, M.",
    "Monte Carlo calculation of quantum systems. II. Higher order correction",
    "J. Phys. Soc. Jpn.", 53, "3765", 1984, "10.1143/JPSJ.53.3765",
)
FINITE_SIZE = Paper(
    "Polson2000", "Polson, J. M. and Trizac, E. and Pronk, S. and Frenkel, D.",
    "Finite-size corrections to the free energies of crystalline solids",
    _JCP, 112, "5339", 2000, "10.1063/1.481102",
)
FLUIDS = Paper(
    "PaulaLeite2019", "Paula Leite, R. and de Koning, M.",
    "Nonequilibrium free-energy calculations of fluids using LAMMPS",
    _CMS, 159, "316", 2019, "10.1016/j.commatsci.2018.12.029",
)
I_PI = Paper(
    "Litman2024", "Litman, Y. and Kapil, V. and Feldman, Y. M. Y. and others",
    "i-PI 3.0: a flexible and efficient framework for advanced atomistic simulations",
    _JCP, 161, "062504", 2024, "10.1063/5.0215869",
)
LAMMPS = Paper(
    "Thompson2022", "Thompson, A. P. and Aktulga, H. M. and Berger, R. and others",
    "LAMMPS - a flexible simulation tool for particle-based materials modeling at the atomic, "
    "meso, and continuum scales",
    "Comput. Phys. Commun.", 271, "108171", 2022, "10.1016/j.cpc.2021.108171",
)
MACE_MP = Paper(
    "Batatia2025", "Batatia, I. and Benner, P. and Chiang, Y. and others",
    "A foundation model for atomistic materials chemistry",
    _JCP, 163, "184110", 2025, "10.1063/5.0297006",
)
MBAR = Paper(
    "Shirts2008", "Shirts, M. R. and Chodera, J. D.",
    "Statistically optimal analysis of samples from multiple equilibrium states",
    _JCP, 129, "124105", 2008, "10.1063/1.2978177",
)
NESTED_CHAINS = Paper(
    "Iftimie2000", "Iftimie, R. and Salahub, D. and Wei, D. and Schofield, J.",
    "Using a classical potential as an efficient importance function for sampling from an ab "
    "initio potential",
    _JCP, 113, "4852", 2000, "10.1063/1.1289534",
)
PERTURBATION = Paper(
    "Zwanzig1954", "Zwanzig, R. W.",
    "High-temperature equation of state by a perturbation method. I. Nonpolar gases",
    _JCP, 22, "1420", 1954, "10.1063/1.1740409",
)
PINNING = Paper(
    "Pedersen2013", "Pedersen, U. R.",
    "Direct calculation of the solid-liquid Gibbs free energy difference in a single equilibrium "
    "simulation",
    _JCP, 139, "104102", 2013, "10.1063/1.4818747",
)
PROTOTYPES = Paper(
    "Mehl2017", "Mehl, M. J. and Hicks, D. and Toher, C. and others",
    "The AFLOW library of crystallographic prototypes: Part 1",
    _CMS, 136, "S1", 2017, "10.1016/j.commatsci.2017.01.017",
)
QUASIRANDOM = Paper(
    "Zunger1990", "Zunger, A. and Wei, S.-H. and Ferreira, L. G. and Bernard, J. E.",
    "Special quasirandom structures",
    "Phys. Rev. Lett.", 65, "353", 1990, "10.1103/PhysRevLett.65.353",
)
REPLICA_EXCHANGE = Paper(
    "Sugita1999", "Sugita, Y. and Okamoto, Y.",
    "Replica-exchange molecular dynamics method for protein folding",
    "Chem. Phys. Lett.", 314, "141", 1999, "10.1016/S0009-2614(99)01123-9",
)
REWEIGHTING = Paper(
    "Torrie1977", "Torrie, G. M. and Valleau, J. P.",
    "Nonphysical sampling distributions in Monte Carlo free-energy estimation: Umbrella sampling",
    "J. Comput. Phys.", 23, "187", 1977, "10.1016/0021-9991(77)90121-8",
)
SEMI_GRAND = Paper(
    "Sadigh2012",
    "Sadigh, B. and Erhart, P. and Stukowski, A. and Caro, A. and Martinez, E. and Zepeda-Ruiz, L.",
    "Scalable parallel Monte Carlo algorithm for atomistic simulations of precipitation in alloys",
    "Phys. Rev. B", 85, "184203", 2012, "10.1103/PhysRevB.85.184203",
)
SEVENNET = Paper(
    "Park2024", "Park, Y. and Kim, J. and Hwang, S. and Han, S.",
    "Scalable parallel algorithm for graph neural network interatomic potentials in molecular "
    "dynamics simulations",
    "J. Chem. Theory Comput.", 20, "4857", 2024, "10.1021/acs.jctc.4c00190",
)
SEVENNET_MULTIFIDELITY = Paper(
    "Kim2025",
    "Kim, J. and Kim, J. and Kim, J. and Lee, J. and Park, Y. and Kang, Y. and Han, S.",
    "Data-efficient multifidelity training for high-fidelity machine learning interatomic "
    "potentials",
    "J. Am. Chem. Soc.", 147, "1042", 2025, "10.1021/jacs.4c14455",
)
SEVENNET_OMNI = Paper(
    "Kim2026", "Kim, J. and You, J. and Park, Y. and others",
    "Optimizing cross-domain transfer for universal machine learning interatomic potentials",
    "Nat. Commun.", 17, "3432", 2026, "10.1038/s41467-026-70195-8",
)
UHLENBECK_FORD = Paper(
    "PaulaLeite2016", "Paula Leite, R. and Freitas, R. and Azevedo, R. and de Koning, M.",
    "The Uhlenbeck-Ford model: Exact virial coefficients and application as a reference system in "
    "fluid-phase free-energy calculations",
    _JCP, 145, "194101", 2016, "10.1063/1.4967775",
)
WIGNER = Paper(
    "Wigner1932", "Wigner, E.", "On the quantum correction for thermodynamic equilibrium",
    "Phys. Rev.", 40, "749", 1932, "10.1103/PhysRev.40.749",
)
# fmt: on

# each paper on a foundation model, with a pattern for the call of its calculator
_OF_CALCULATORS = {
    SEVENNET: r"SevenNet(D3)?Calculator\b",
    SEVENNET_MULTIFIDELITY: r"SevenNet(D3)?Calculator\(.*(?i:net[-_]mf)",
    SEVENNET_OMNI: r"SevenNet(D3)?Calculator\(.*(?i:net[-_]omni)",
    MACE_MP: r"mace_mp\b",
    CHGNET: r"CHGNetCalculator\b",
    DIEP: r"diep\.make_calculator\b",
}


def find_papers(call: str) -> list[Paper]:
    """Return the papers on the foundation model of a call such as "mace_mp('medium')"."""
    return [paper for paper, pattern in _OF_CALCULATORS.items() if re.match(pattern, call)]
