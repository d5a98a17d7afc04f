"""Made-up compounds and alloys, whose runs a potential other than the members' mean has driven."""

from dataclasses import replace

import numpy as np
import pytest
import test_phases_melting_range as alloy
import test_phases_ordered as ordered

from quorum_md.diagram import Diagram
from quorum_md.phases.blocks.store import Store


def change_gaps(monkeypatch, compute_gaps_eV):
    """Let all blocks be stored as those of a driver, with gaps from their phase and content."""
    write = Store.write

    def write_changed(store, kind, state, number, block):
        if "gaps_eV" in block:
            block = {**block, "gaps_eV": compute_gaps_eV(store.phase, block), "needs_centring": 1}
        write(store, kind, state, number, block)

    monkeypatch.setattr(Store, "write", write_changed)


@pytest.mark.slow
def test_the_range_of_a_compound_with_stronger_bonds_and_other_zeros(tmp_path, monkeypatch):
    def add_zeros(phase, block):
        x = block.get("fraction", np.full(len(block["gaps_eV"]), phase.stoichiometry))
        gaps_eV = block["gaps_eV"] if block["gaps_eV"].size else np.zeros((len(x), 3))
        return gaps_eV + phase.n_atoms * 3.0 * x[:, None]

    change_gaps(monkeypatch, add_zeros)
    bonds_eV = ordered.BOND_EV * np.array([1.06, 1.08, 1.1])
    compound = replace(ordered.COMPOUND, bonds_eV=tuple(bonds_eV))
    diagram = ordered.make_diagram(tmp_path, monkeypatch, compound, use=ordered.use)
    scores, ends = ordered.score_ends(diagram, bonds_eV.mean())
    assert np.abs(scores).max() < 3 < np.abs(ordered.score_ends(diagram)[0]).max()
    assert {x.verdict for x in ends} == {"ok"}
    diagram.save(tmp_path / "saved.json")
    assert str(Diagram.load(tmp_path / "saved.json")) == str(diagram)


@pytest.mark.slow
def test_the_melting_range_of_an_alloy(tmp_path, monkeypatch):
    for name, changes_eV in ("fcc", [0, 1, 2, 3]), ("melt", [0.03, 1, 1.97, 3.02]):
        monkeypatch.setitem(alloy.MEMBERS_EV, name, np.tile(changes_eV, (8, 1)))
    change_gaps(monkeypatch, lambda _, block: block["gaps_eV"])
    (found,) = alloy.made_up(tmp_path, monkeypatch).melting_ranges
    values, errors = (alloy.column(found, key) for key in ("mean", "sampling_error"))
    of_mean, of_driver = (np.abs((values - alloy.exact(k)) / errors).max() for k in (0, None))
    assert of_mean < 3 < of_driver
