"""Pickles of each release load whole: they print, give their numbers, and can be saved again.

`make_pickles.py` made the archives "objects", and `make_results.py` the archives "pickles". The
archive "kinds" has the `results` of tests/contract/released_types.py.
"""

import copy
import dataclasses
import io
import json
import pickle
import tarfile
from pathlib import Path

import pytest
from make_pickles import describe, list_results

from quorum_md import Diagram, average
from quorum_md.analysis.reports import as_json
from quorum_md.migrations.pickles import Restorable
from quorum_md.runs.run import Run

HERE = Path(__file__).parent
OBJECTS = sorted(HERE.glob("*/results/objects.tar.xz"))
KINDS = HERE / "3fce7431/results/kinds.tar.xz"
RUN = HERE / "0.4.0/results/run.tar.xz"  # its table names a module that only this release had
ARCHIVES = [*sorted(HERE.glob("*/results/pickles.tar.xz")), *OBJECTS, KINDS, RUN]


def name_archive(path):
    return f"{path.parents[1].name}-{path.name.partition('.')[0]}"


def read_files(archive, suffix=".pkl"):
    with tarfile.open(archive) as content:
        entries = (x for x in content if x.name.endswith(suffix))
        return {Path(x.name).stem: content.extractfile(x).read() for x in entries}


def list_dataclass_objects(thing):
    """Return the objects of the package's dataclasses that a pickle of a thing would hold."""
    found = []

    class Collector(pickle.Pickler):
        def persistent_id(self, part):
            is_ours = type(part).__module__.startswith("quorum_md")
            if is_ours and dataclasses.is_dataclass(part):
                found.append(part)

    Collector(io.BytesIO()).dump(thing)
    return found


@pytest.mark.parametrize("archive", ARCHIVES, ids=name_archive)
def test_every_pickled_dataclass_gets_its_new_fields(archive):
    parts = [
        x for y in read_files(archive).values() for x in list_dataclass_objects(pickle.loads(y))
    ]
    assert parts or archive.parents[1].name in ("0.2.0", "0.3.0")
    assert {type(x) for x in parts if not isinstance(x, Restorable)} == set()
    fields = ((x, field.name) for x in parts for field in dataclasses.fields(x))
    assert {(type(x), name) for x, name in fields if name not in vars(x)} == set()


@pytest.mark.parametrize("archive", ARCHIVES, ids=name_archive)
def test_pickled_results_print_and_are_saved(archive, tmp_path):
    for name, content in read_files(archive).items():
        thing = pickle.loads(content)
        assert repr(thing) and describe(pickle.loads(pickle.dumps(thing))) == describe(thing), name
        for _, result in list_results(thing):
            assert result.verdict in str(result), name
            assert repr(result) and json.dumps(as_json(result.numbers())), name
        if isinstance(thing, Diagram):
            assert all(phase in str(thing) for phase in thing.phases), name
            thing.save(tmp_path / "again.json")
            assert Diagram.load(tmp_path / "again.json").phases == thing.phases, name


@pytest.mark.parametrize("archive", OBJECTS, ids=name_archive)
def test_pickled_results_keep_their_names_and_values(archive):
    """Diagrams are left out, as their results are computed anew with today's corrections."""
    expected = json.loads(read_files(archive, ".json")["expected"])
    things = {name: pickle.loads(x) for name, x in read_files(archive).items() if name in expected}
    assert {name: describe(thing) for name, thing in things.items()} == expected


def test_pickled_results_keep_their_reasons():
    expected = json.loads(read_files(KINDS, ".json")["expected"])
    assert sum(len(x["reasons"]) for x in expected.values()) > 10
    for name, content in read_files(KINDS).items():
        thing = pickle.loads(content)
        found = {key: getattr(thing, key, []) for key in ("reasons", "reason_kinds")}
        assert found | {"results": describe(thing)} == expected[name], name


@pytest.mark.parametrize(
    ("archive", "of_runs", "of_average", "observable", "options"),
    [
        *((x, "runs_of_log", "average", "vol", {}) for x in (RUN, *OBJECTS)),
        *((x, "runs_of_remd", "pooled", "potential", {"at_K": 53}) for x in OBJECTS),
    ],
    ids=lambda x: name_archive(x) if isinstance(x, Path) else "",
)
def test_a_pickled_run_is_averaged_again(archive, of_runs, of_average, observable, options):
    files = read_files(archive)
    runs, before = (pickle.loads(files[name]) for name in (of_runs, of_average))
    assert all(isinstance(run, Run) for run in runs)
    now = average(runs, observable, **options)
    assert now.mean == pytest.approx(before.mean, abs=before.sampling_error)
    assert now.model_error == pytest.approx(before.model_error, rel=0.1, nan_ok=True)


@dataclasses.dataclass(frozen=True)
class Grown(Restorable):
    """A class whose first release had only `name`."""

    name: str
    count: int = 3
    parts: list = dataclasses.field(default_factory=list)
    label: str = ""

    def __post_init__(self):
        object.__setattr__(self, "label", self.label or self.name)


def test_new_fields_get_their_default_or_their_derived_value():
    former = object.__new__(Grown)
    vars(former)["name"] = "bcc"
    first, second = (pickle.loads(pickle.dumps(former)) for _ in range(2))
    assert vars(first) == {"name": "bcc", "count": 3, "parts": [], "label": "bcc"}
    assert first.parts is not second.parts


def test_a_whole_object_is_copied_as_it_is():
    whole = Grown("bcc", 5, [1])
    vars(whole)["label"] = ""
    assert vars(copy.deepcopy(whole)) == vars(whole)


def test_the_state_of_a_doubt_opens_under_its_released_module():
    """`analyse` of 0.6.0 puts it into a diagram; one that is loaded from JSON has plain tuples."""
    state = pickle.loads(b"cquorum_md.phases._grid\nState\n(F900.0\nF0.0\nF0.5\ntR.")
    assert (state.temperature_K, state.fraction) == (900, 0.5)


@pytest.mark.parametrize("place", (HERE / "pickled_names.txt").read_text().split())
def test_every_class_that_a_stored_result_may_hold_is_found(place):
    """If this fails after a move, give the name a row in data/moved_names.txt."""
    module, _, name = place.partition(":")
    found = pickle.loads(f"c{module}\n{name}\n.".encode())
    assert callable(found) and found.__module__.startswith("quorum_md.")


def test_a_former_module_offers_nothing_but_its_pickled_names():
    with pytest.raises(ImportError):
        from quorum_md._io.tables import read_rows  # noqa: F401
