"""An unchanged run file still belongs to the folder that a released version made for it."""

import json
from pathlib import Path

import pytest
from identities import RECORDED, identity_of, write_inputs

from quorum_md.errors import QuorumError

pytestmark = pytest.mark.filterwarnings("ignore")  # many of the inputs are odd on purpose


@pytest.mark.parametrize("record", sorted(RECORDED.glob("*.jsonl")), ids=lambda path: path.stem)
def test_run_files_keep_their_identity(record, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_inputs()
    released = dict(map(json.loads, record.read_text().splitlines()))
    assert len(released) > 80
    # Its structure and its script disagree on a mass, which 0.2.0 did not notice.
    if released.pop("rounded_mass", None):
        with pytest.raises(QuorumError, match="masses_Da"):
            identity_of("rounded_mass")
    for name, identity in released.items():
        for phase, facts in () if name.startswith("pin_") else identity.items():
            Path(name, phase).mkdir(parents=True)
            content = {"format": "quorum-md phases", "version": 1} | facts
            Path(name, phase, "phase.json").write_text(json.dumps(content))
        now = identity_of(name)
        assert {key: now.get(key) for key in identity} == identity, name
