"""The spellings of a binary system in `[search]`."""

import pytest

from quorum_md.errors import QuorumError
from quorum_md.phases.system.prototypes import elements_in


@pytest.mark.parametrize("text", ["Cu-Ni", "Cu–Ni", "cu — NI", "Cu−Ni"])
def test_any_dash_names_a_binary(text):
    assert elements_in(text) == {"Cu": 0, "Ni": 0}


@pytest.mark.parametrize(("text", "whole"), [("Fe-Fe3C", "Fe-C"), ("Cu70-Ni30", "Cu-Ni")])
def test_a_part_of_a_binary_is_not_taken_for_the_whole(text, whole):
    with pytest.raises(QuorumError, match=f'expected "{whole}" for all compositions'):
        elements_in(text)
