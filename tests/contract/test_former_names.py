"""Programs written for a released version keep working: former names and arguments."""

import dataclasses
import importlib
import inspect
import pkgutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from ase.io import write
from quorum_md.former import KEYWORDS, MODULES, NAMES, RENAMED
from quorum_md.tables import NumberRows

from quorum_md import averages
from quorum_md.averages import expansion
from quorum_md.averages.ensemble import ensemble
from quorum_md.averages.reweighting import summarise
from quorum_md.averages.timeseries import Variance
from quorum_md.errors import QuorumError
from quorum_md.exchange import layout
from quorum_md.models import Potential, load, load_potential
from quorum_md.observables import compute
from quorum_md.swaps import CanonicalSwap, SwapMonteCarlo

PACKAGE = Path(averages.__file__).parents[1]
STORED = Path(__file__).parents[1] / "stored" / "c219a29"


@pytest.mark.parametrize("former", MODULES)
def test_former_modules_are_those_of_today(former):
    today = importlib.import_module(f"quorum_md.{MODULES[former]}")
    assert importlib.import_module(f"quorum_md.{former}") is today
    assert today.__spec__.name == f"quorum_md.{MODULES[former]}"
    assert not [*PACKAGE.glob(f"{former.replace('.', '/')}*")]  # else it would be hidden


@pytest.mark.parametrize("former", NAMES)
def test_former_names_in_modules(former):
    module = importlib.import_module(f"quorum_md.{former}")
    for name, place in NAMES[former].items():
        today = importlib.import_module(f"quorum_md.{place}")
        assert getattr(module, name) is getattr(today, name)
    with pytest.raises(AttributeError, match="has no attribute 'nothing'"):
        _ = module.nothing
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("quorum_md.nothing")


@pytest.mark.parametrize("module", RENAMED)
def test_renamed_things_have_their_former_names(module):
    place = importlib.import_module(f"quorum_md.{module}")
    for former, today in RENAMED[module].items():
        assert former not in vars(place)  # else it would be another thing
        assert getattr(place, former) is vars(place)[today]


@pytest.mark.parametrize("module", KEYWORDS)
def test_former_keywords_stand_for_arguments_of_today(module):
    for name, keywords in KEYWORDS[module].items():
        function = pkgutil.resolve_name(f"quorum_md.{module}:{name}")
        arguments = {*inspect.signature(function).parameters}
        assert function.former_keywords == keywords
        assert arguments >= {*keywords.values()} and arguments.isdisjoint(keywords)


def test_an_estimate_without_trend_and_heaviest_frame_is_summarised():
    rng = np.random.default_rng(0)
    x, energies = rng.normal(size=(600, 3)), 0.01 * rng.normal(size=(600, 4))
    run = ensemble(energies, 0.05, "mean", None)
    fields = vars(expansion.estimate(x, run, method="cumulant", order=1))
    estimate = expansion.Estimate(*[*fields.values()][:12])
    rest = {"kT_eV": 0.05, "n_frames": 600, "method": "cumulant", "order": 1, "shape": (3,)}
    result = summarise(estimate, left=expansion.overlap(run), entailed=None, **rest)
    expected = averages.reweight(x, energies, kT_eV=0.05, method="cumulant")
    np.testing.assert_array_equal(result.statistical_error, expected.statistical_error)


def test_renamed_fields_are_given_and_read_by_their_former_names():
    variance = Variance(value=1.0, slow=2.0, doubt=3.0)
    assert variance.doubt == variance.error_variance == 3.0
    assert dataclasses.replace(variance, doubt=4.0) == Variance(1.0, 2.0, 4.0)


def test_readers_take_former_arguments(tmp_path):
    write(path := tmp_path / "two.extxyz", [bulk("Nb"), bulk("Mo")])
    assert load.read_with_ase(path, "-1").symbols[0] == "Mo"
    assert len(load.read_with_ase(path, index=":")) == 2

    rows = NumberRows("file", "columns")
    rows.add("1 2", 1)
    with pytest.raises(QuorumError, match="file, line 7: got 1 numbers, expected 2"):
        rows.add(row="3", line=7)
    assert rows.finish().tolist() == [[1, 2]]


def test_states_of_lammps_keep_what_crossed_has_displaced():
    class Replica:
        """Stands for LAMMPS: a configuration is a number, which is its energy."""

        def __init__(self, held):
            self.held = held

        def configuration(self):
            return self.held

        def place(self, configuration, factor, forces):
            self.held = configuration

        def energy_eV(self, forbidden=False):
            return self.held

    states = object.__new__(layout.Ensemble)
    states.replicas = {0: Replica(1.0), 1: Replica(2.0)}
    states.states = SimpleNamespace(temperatures_K=(300, 300), variables={})
    states.world = SimpleNamespace(allgather=lambda part: [part])
    states.layout = SimpleNamespace(
        own=[0, 1], move=lambda sources, here: {s: here[k] for s, k in enumerate(sources) if k != s}
    )
    samples = [SimpleNamespace(energy_eV=energy) for energy in (1.0, 2.0)]
    energies_eV = states.crossed(samples, np.ones((2, 2), dtype=bool))
    assert energies_eV.tolist() == [[1, 1], [2, 2]]
    states.exchange(np.arange(2), energies_eV)  # no exchange: both get their own again
    assert [replica.held for replica in states.replicas.values()] == [1, 2]


def test_averages_take_former_arguments():
    rng = np.random.default_rng(0)
    x, kT_eV = rng.normal(size=600), 0.05
    energies = 0.05 * x[:, None] * np.arange(1, 5) + 0.01 * rng.normal(size=(600, 4))
    squares = averages.function_of_averages(
        lambda a, b: b - a**2, [x], energies, kT_eV=kT_eV, averaged=lambda x: (x, x * x)
    )
    assert squares.mean == pytest.approx(x.var())

    driving = energies[:, 1] + 0.01 * x
    running = averages.RunningAverage(kT_eV=kT_eV, reference="given")
    for rows in (slice(100), slice(100, None)):
        more = {"reference_energies_eV": driving[rows], "log_weights": 0.3 * x[rows] + 800}
        running.add(x[rows], energies[rows], **more)
    weights = np.exp(0.3 * x)
    whole = averages.reweight(x, energies, kT_eV=kT_eV, reference=driving, weights=weights)
    np.testing.assert_allclose(running.result().members, whole.members)

    how = {"kT_eV": kT_eV, "target_kT_eV": 0.06}
    found = averages.temperature_weights(driving, volume_A3=x, pressure_eV_A3=0.2, **how)
    expected = averages.temperature_weights(driving + 0.2 * x, **how)
    np.testing.assert_allclose(found.values, expected.values)

    states = np.stack([driving / 0.05, driving / 0.06])
    one, same = (averages.mbar_weights(states, [300, 300], t) for t in (1, states[1]))
    np.testing.assert_array_equal(one.values, same.values)

    points = [900.0, 1000.0], [-0.01, 0.01], [1e-4, 1e-4], None
    rows = [(900.0, 0.18, 0.01), (1000.0, 0.2, 0.01)]
    former = {"enthalpies_eV": [0.18, 0.2], "enthalpy_errors_eV": [0.01, 0.01]}
    melting = averages.melting_point(*points, **former)
    assert melting.temperature_K == averages.melting_point(*points, enthalpies=rows).temperature_K


def test_own_potentials_and_moves_take_former_arguments():
    inner = load_potential(STORED / "models" / "fitted.pt")

    class Own(Potential):
        species, n_members, name = inner.species, inner.n_members, "own"
        interaction_range_A = inner.interaction_range_A

        def forward(self, structures, gradients, centers):
            assert centers is None
            return inner.forward(structures, gradients)

    class Swap(CanonicalSwap):
        def start(self, numbers, eligible):
            self.seen = len(numbers), len(eligible.sites), eligible.species
            atoms.numbers = numbers
            super().start(atoms, eligible.sites, eligible.species)

    atoms = bulk("Nb", cubic=True) * 2
    atoms.symbols[:8] = "Mo"
    how = {"temperature_K": 2000, "seed": 7}
    chain = SwapMonteCarlo(atoms, Own(), move=Swap(), check_every=10, **how)
    chain.run(50)
    assert chain.move.seen == (16, 16, (41, 42)) and "evaluation" in chain.how
    same = SwapMonteCarlo(atoms, inner, **how)
    same.run(50)
    assert chain.energy_eV == pytest.approx(same.energy_eV)


def test_observables_take_former_options_and_functions_a_frame(tmp_path):
    rng, box = np.random.default_rng(0), bulk("Nb", cubic=True) * 3
    box.symbols[:20] = "Mo"
    frames = [box.copy() for _ in range(20)]
    for k, atoms in enumerate(frames):
        atoms.rattle(0.05, rng=rng)
        atoms.info["step"] = 10 * k
    write(path := tmp_path / "run.extxyz", frames)

    def values(name, **options):
        return compute(name, path, **options).values

    np.testing.assert_allclose(values("cell:repeat=(3,3,3)")[:, 0], 3.3)
    np.testing.assert_allclose(values("volume:per_atom=True"), 3.3**3 / 2)
    np.testing.assert_allclose(values("lattice_parameter:atoms_per_cell=2"), 3.3)
    q = values("steinhardt:6,neighbours=8,per_atom=True")
    assert q.shape == (20, 54, 1)
    molybdenum = values("steinhardt:6,neighbours=8,element=Mo")
    np.testing.assert_allclose(molybdenum, q[:, :20].mean(axis=1))
    # Q6 of the mean over all bonds is less than the mean Q6 of the atoms
    assert (values("steinhardt:6,neighbours=8,over=bonds") < q.mean(axis=1)).all()
    assert values("msd:Nb,max_lag=5").shape == (15, 5)

    def of_frame(frame):
        first, second, vectors = frame.neighbours(3.5)
        apart = frame.positions[second[0]] - frame.positions[first[0]] - vectors[0]
        return frame.step, frame.volume_A3, frame.bead, *np.linalg.solve(frame.cell.T, apart) % 1

    found = values(of_frame)
    np.testing.assert_allclose(found[:, :3], [(10 * k, 9.9**3, 0) for k in range(20)])
    np.testing.assert_allclose(np.cos(2 * np.pi * found[:, 3:]), 1, atol=1e-6)


def test_parsers_of_frames_take_bytes():
    """The expected columns are those that ba2aae3 returned."""
    from quorum_md.observables.formats import Columns, LammpsFormat, XyzFormat, shown

    xyz = [b"2\n", b'Lattice="3 0 0 0 4 0 0 0 5" Properties=id:I:1:species:S:1:pos:R:3 \xe5\n']
    dump = (
        b"ITEM: TIMESTEP\n7\nITEM: NUMBER OF ATOMS\n2\nITEM: BOX BOUNDS pp pp pp\n0 3\n0 4\n0 5\n"
    )
    dump += b"ITEM: ATOMS type id x y z ix iy iz\n"
    of_dump = Columns(8, (2, 3, 4), unwrapped=True, image=(5, 6, 7), kind=0, identity=1)
    for parser, lines, columns in (
        (XyzFormat(), xyz, Columns(5, (2, 3, 4), symbol=1)),
        (LammpsFormat("metal"), dump.splitlines(keepends=True), of_dump),
    ):
        assert parser.starts_frame(lines[0]) and not parser.starts_frame(b"Fe 0 0 0\n")
        rest = iter([*lines[1:], b"atom\n"])
        assert parser.header_lines(lines[0], rest) == lines and next(rest) == b"atom\n"
        header = parser.header(lines)
        assert (header.n_atoms, header.cell[::4], header.columns) == (2, (3, 4, 5), columns)
    assert shown(b"Fe 0\n") == "'Fe 0'"


@pytest.mark.parametrize(
    "words",
    [
        "a --pool b --also c --stride 2 --driven-by 1 --member-column c_m",
        "a --also b --pool c --every 2 --reference 1 --members c_m",
    ],
)
def test_renamed_options_are_stored_under_both_names(words):
    from quorum_md.cli import parser_of

    args = parser_of("reweight").parse_args(words.split())
    expected = [["b"], ["c"]], 2, 1, ["c_m"]
    assert (args.pool, args.stride, args.driven_by, args.member_column) == expected
    assert (args.also, args.every, args.reference, args.members) == expected
    plain = parser_of("reweight").parse_args(["a"])
    assert plain.also is plain.pool is plain.every is plain.stride is None


def test_a_namespace_with_former_names_is_read(monkeypatch):
    from argparse import Namespace

    from quorum_md.cli import parser_of, reweight

    monkeypatch.setattr(reweight, "load_runs", lambda *files, **options: options)
    changed = parser_of("reweight").parse_args("a --stride 9".split())
    changed.also, changed.every, changed.reference, changed.members = [["b"]], 2, 1, "c_m"
    current = ("pool", "stride", "driven_by", "member_column")
    built = Namespace(**{name: x for name, x in vars(changed).items() if name not in current})
    for args in (changed, built):
        options = reweight.runs_of(args)
        read = [options[name] for name in ("pool", "stride", "driven_by", "member_columns")]
        assert read == [[["b"]], 2, 1, ["c_m"]]
