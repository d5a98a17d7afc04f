"""The range of the training data: its measurement, and its text in a model file."""

import numpy as np
import pytest

from quorum_md.models.data_range import DataRange, ElementRange, common, from_text, measure

TEXT = """format 1
cutoff_A 5.0
number spread_eV gas_spread_eV least_density most_density distance_A
41 0.25 0.5 1.5 4.5 2
42 0.125 0.125 0 5 1.75"""


def test_the_text_of_format_1_stays_as_it_is():
    rows = {42: ElementRange(0.125, 0.125, 0, 5, 1.75), 41: ElementRange(0.25, 0.5, 1.5, 4.5, 2)}
    assert DataRange(5.0, rows).text() == TEXT
    assert from_text(TEXT) == DataRange(5.0, rows)
    assert from_text(DataRange(4.1, {}).text()) == DataRange(4.1, {})


@pytest.mark.parametrize(
    ("old", "new"),
    [("format 1", "format 2"), (" 1.75", ""), ("1.75", "nan"), ("1.75", "x"), ("5.0", "-5"),
     ("most_density", "other"), (TEXT, "")],
)  # fmt: skip
def test_another_format_or_a_damaged_text_is_no_range(old, new):
    assert from_text(TEXT.replace(old, new)) is None


def test_extremes_of_each_element_with_a_gas_apart():
    # a chain Nb Mo Mo with bonds of 3 and 4 Å, a dimer of Mo, a free Nb; one edge is too long
    numbers, spread_eV = [41, 42, 42, 42, 42, 41], [0.1, 0.2, 0.3, 7.0, 7.0, 0.4]
    first, distances_A = [0, 1, 1, 2, 3, 4, 0], [3.0, 3.0, 4.0, 4.0, 1.0, 1.0, 7.0]
    found = measure(*map(np.array, (numbers, spread_eV, first, distances_A)), 5.0)
    assert found.elements[42] == pytest.approx((0.2, 7.0, 0.36**3, 0.96**3, 1.0))
    assert found.elements[41] == pytest.approx((0.4, 0.4, 0.0, 0.64**3, 3.0))  # only in a gas


def test_calibration_scales_the_spread_alone():
    assert from_text(TEXT).with_spread_times(2).elements[41] == (0.5, 1.0, 1.5, 4.5, 2)


def test_a_committee_has_what_the_data_of_its_parts_have_in_common():
    one, other = from_text(TEXT), DataRange(5.0, {41: ElementRange(1, 1, 1.0, 4.0, 2.25)})
    longer = DataRange(6.0, {41: ElementRange(1, 1, 3.0, 9.0, 2.0)})
    expected = {41: (0, 0, 1.5, 4.0, 2.25), 42: (0, 0, 0, 5, 1.75)}
    assert common([one, other, longer]) == DataRange(5.0, expected)
    assert common([one, None]) is None
