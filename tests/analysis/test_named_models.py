"""An analysis opens the model that a run names only if that cannot be a stranger's code."""

from types import SimpleNamespace

from quorum_md.analysis.same_run import model_of
from quorum_md.base.files import sha256_of
from quorum_md.models.files import DATA
from quorum_md.models.known_files import remember


def make_run(path, name=None):
    return SimpleNamespace(table=SimpleNamespace(models={sha256_of(path): name or str(path)}))


def test_a_download_is_opened_only_after_its_user_has_opened_it(tmp_path):
    path = tmp_path / "downloaded.model"
    path.write_text(f"never opened before: {tmp_path} {tmp_path.stat().st_mtime_ns}")
    run = make_run(path)
    assert model_of(run) is None
    remember(path)
    assert model_of(run) == path
    path.write_text("replaced")
    assert model_of(run) is None


def test_a_python_file_is_never_run(tmp_path):
    """Its content may be known, while a module that it imports from its folder is not."""
    path = tmp_path / "members.py"
    path.write_text("from neighbour import members")
    remember(path)
    assert model_of(make_run(path)) is None


def test_a_shipped_model_is_found_by_its_name():
    shipped = DATA / "nbmotaw3.pt"
    assert model_of(make_run(shipped, "/elsewhere/nbmotaw3.pt")) == shipped
