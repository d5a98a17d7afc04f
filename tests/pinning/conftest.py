import pytest


@pytest.fixture
def infinite_box(monkeypatch):
    """Made-up data have no effect of size, so their errors must hold without its allowance."""
    monkeypatch.setattr("quorum_md.pinning.melting.SIZE_ERROR_KT", 0.0)
