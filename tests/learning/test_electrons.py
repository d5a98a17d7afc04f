"""The smearing and the electronic entropy in the outputs of DFT codes."""

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator
from dft_tools import labelled
from scipy.special import erfc, expit, xlogy

from quorum_md import QuorumError
from quorum_md.models.dft import electrons
from quorum_md.models.dft.store import Store
from quorum_md.structures.dft_outputs import check_calculation
from quorum_md.structures.dft_steps import parse_settings

ESPRESSO = """     Program PWSCF v.7.5
     number of k points=     8  {} smearing, width (Ry)=  {:.4f}
     smearing contrib. (-TS)   =      {:.8f} Ry
"""
RYDBERG_EV = 13.605693
# lines of outputs with kT = 0.128 eV and TS = 0.4 eV
OUTPUTS = {
    "espresso": ESPRESSO.format("Fermi-Dirac", 0.128 / RYDBERG_EV, -0.4 / RYDBERG_EV),
    "outcar": " vasp.6.4.2\n   ISMEAR =    -1;   SIGMA  =   0.13  broadening in eV\n"
    "  entropy T*S    EENTRO =        -0.10000000\n  entropy T*S    EENTRO =        -0.40000000\n",
    "vasprun": '<modeling>\n<i name="ISMEAR">    -1</i>\n<i name="SIGMA">  0.12800000</i>',
    "aims": "  Invoking FHI-aims\n  Occupation type: Fermi function, width =   0.128000E+00 eV.\n"
    "  | Total energy uncorrected : -0.10E+02 eV\n  | Electronic free energy : -0.104E+02 eV\n",
    "cp2k": " CP2K| version string: 2024.2\n    Electronic temperature [K]:     1485.4\n"
    "  Electronic entropic energy:          -0.01469973\n",
    "gpaw": "gpaw:   /usr/lib/gpaw\nOccupation numbers: Fermi-Dirac: width=0.1280 eV\n",
}


def record(folder, text, half_entropy_eV=0.0):
    result = Atoms("Al")
    result.calc = SinglePointCalculator(result, energy=half_entropy_eV, free_energy=0.0)
    (folder / "output").write_text(text)
    electrons.record_output(result, folder / "output")
    return result


@pytest.mark.parametrize("code", OUTPUTS)
def test_thermal_electrons_are_recognised(tmp_path, code):
    result = record(tmp_path, OUTPUTS[code], 0.2 if code in ("vasprun", "gpaw") else 0.0)
    assert result.info[electrons.ENTROPY] == pytest.approx(0.4, abs=1e-6)
    assert electrons.has_thermal_electrons(result, 0.128)
    assert not electrons.has_thermal_electrons(result, 0.12)


def sum_band_eV(kind, width_eV):
    """Return the free energy and TS of a half-filled band with 0.7 states per eV."""
    levels_eV, step_eV = np.linspace(-5, 5, 20001, retstep=True)
    x = levels_eV / width_eV
    filling = erfc(x) / 2 if kind == "Gaussian" else expit(-x)
    entropies = -xlogy(filling, filling) - xlogy(1 - filling, 1 - filling)
    if kind == "Gaussian":
        entropies = np.exp(-x * x) / (2 * np.sqrt(np.pi))
    entropy_eV = 0.7 * step_eV * width_eV * entropies.sum()
    return 0.7 * step_eV * filling @ levels_eV - entropy_eV, entropy_eV


@pytest.mark.parametrize("kind", ["Gaussian", "Fermi-Dirac"])
def test_the_missing_free_energy_is_that_of_a_flat_band(tmp_path, kind):
    free_energy_eV, entropy_eV = sum_band_eV(kind, 0.02 * RYDBERG_EV)
    result = record(tmp_path, ESPRESSO.format(kind, 0.02, -entropy_eV / RYDBERG_EV))
    exact_eV = sum_band_eV("Fermi-Dirac", 0.2)[0] - free_energy_eV
    assert electrons.estimate_missing_eV(result, 0.2) == pytest.approx(exact_eV, rel=1e-3)


@pytest.mark.parametrize(("entropy_Ry", "expected_eV"), [(1e-4, np.nan), (0.0, 0.0)])
def test_cold_smearing_tells_only_whether_there_is_a_gap(tmp_path, entropy_Ry, expected_eV):
    result = record(tmp_path, ESPRESSO.format("Marzari-Vanderbilt", 0.02, entropy_Ry))
    assert str(electrons.read_smearing(result)) == "Marzari–Vanderbilt smearing of 0.272 eV"
    np.testing.assert_equal(electrons.estimate_missing_eV(result, 0.2), expected_eV)


def test_no_break_spaces_do_not_hide_a_smearing(tmp_path):
    result = record(tmp_path, OUTPUTS["espresso"].replace("= ", "=\u00a0"))
    assert electrons.has_thermal_electrons(result, 0.128)


@pytest.mark.parametrize(
    "text",
    [
        OUTPUTS["espresso"].replace("Fermi-Dirac smearing, width", "gaussian broad."),
        OUTPUTS["outcar"].replace("0.13", "0.00"),
    ],
)
def test_a_smearing_of_unknown_width_is_not_taken_for_a_gap(tmp_path, text):
    assert np.isnan(electrons.estimate_missing_eV(record(tmp_path, text), 0.2))


@pytest.mark.parametrize(
    "given",
    ["mode=PW(ecut=600.0),\n  xc=XC(name='PBE')", "mode: {ecut: 600.0}\n  xc: PBE", "mode=PW()"],
)
def test_the_cutoff_of_gpaw_is_not_that_of_its_poisson_solver(tmp_path, given):
    later = "poisson solver:\n  ecut: 4800.0  # eV\nCutoff: 600.0 eV\nxc functional:\n  name: PBE\n"
    result = record(tmp_path, f"gpaw: /usr/lib/gpaw\n  {given}\n{later}")
    assert (
        result.info["dft_settings"] == "the code: GPAW; the cutoff in eV: 600; the functional: PBE"
    )


@pytest.mark.parametrize(("has_output", "cutoff"), [(True, "600"), (False, None)])
def test_stored_settings_that_were_misread_are_read_again(tmp_path, has_output, cutoff):
    store = Store(tmp_path)
    result = labelled(bulk("Cu"))
    if has_output:
        folder = store.prepare("c1", result)
        result.write(folder / "output.extxyz")
        (folder / "gpaw.txt").write_text("gpaw: x\n mode=PW(ecut=600.0)\n")
    result.info = {"calculation": "c1", "dft_settings": "the code: GPAW; the cutoff in eV: 4800"}
    of_aims = labelled(bulk("Al"))
    of_aims.info = {"dft_settings": "the code: FHI-aims", electrons.ENTROPY: 0.0}
    store.add([result, of_aims])
    result, of_aims = Store(tmp_path).frames
    assert parse_settings(result).get("the cutoff in eV") == cutoff
    assert electrons.ENTROPY not in of_aims.info


def test_an_occupied_highest_band_fails_the_calculation(tmp_path):
    (tmp_path / "OUTCAR").write_text(
        "|  Your highest band is occupied at some k-points! Unless |\n"
    )
    with pytest.raises(QuorumError, match="raise NBANDS"):
        check_calculation(Atoms("Al"), tmp_path.iterdir(), 0.0)
