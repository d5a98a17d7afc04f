"""A report names the level of theory of a calculator's file, and cites its papers."""

import pytest

from quorum_md.cli.html.papers import find_papers
from quorum_md.models.dft.code import Code, name_calculator, name_teacher

IMPORTS = """from sevenn.calculator import SevenNetCalculator as Net
from mace.calculators import MACECalculator, mace_mp
from ase.calculators.dftd3 import DFTD3
import gpaw
"""


@pytest.mark.parametrize(
    ("source", "name", "cited"),
    [
        (
            "Net('7net-MF-ompa', modal='mpa')",
            "SevenNetCalculator('7net-MF-ompa', modal='mpa')",
            ["Park2024", "Kim2025"],
        ),
        (
            "A = '7net-omni'; B = 'omat24'; Net(model=A, modal=B, device='cpu')",
            "SevenNetCalculator('7net-omni', modal='omat24')",
            ["Park2024", "Kim2026"],
        ),
        ("A = '7net-omni'; A = '7net-0'; Net(A)", "SevenNetCalculator(A)", ["Park2024"]),
        ("A = {'dispersion': True}; mace_mp(**A)", "mace_mp(dispersion=True)", ["Batatia2025"]),
        ("A = dict(model='small'); mace_mp(**A)", "mace_mp('small')", ["Batatia2025"]),
        ("MACECalculator(model_paths='a.model')", "MACECalculator('a.model')", []),
        ("DFTD3(dft=gpaw.GPAW())", "dft.py:calculator", []),
    ],
)
def test_the_level_of_theory_is_named_and_cited(tmp_path, source, name, cited):
    (tmp_path / "dft.py").write_text(IMPORTS + source)
    assert name_calculator(Code(tmp_path, "", "dft.py:calculator")) == name
    assert [paper.key for paper in find_papers(name)] == cited


@pytest.mark.parametrize(
    ("source", "teacher"),
    [
        ("Net('7net-0')", "SevenNet-0"),
        ("mace_mp('small')", "MACE small"),
        ("gpaw.GPAW()", "DFT"),
        ("from ase.calculators.emt import EMT; EMT()", "DFT"),
    ],
)
def test_only_a_known_model_takes_the_place_of_the_word_dft(tmp_path, source, teacher):
    (tmp_path / "MACE.py").write_text(IMPORTS + source)
    assert name_teacher(name_calculator(Code(tmp_path, "", "MACE.py:calculator"))) == teacher
