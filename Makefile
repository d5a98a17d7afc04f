# `make demo` and `make test` do all set-up on a fresh machine (python3 >= 3.11, a C++ compiler, make).
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
EXTRAS := ipi,lammps,plumed,mpi,plot,calphad,measured,train,dpdata,docs,dev
# one thread per process unless the user says otherwise: pools that wait busily on shared cores
# make each other several times slower
export OMP_NUM_THREADS ?= 1
# set in many containers; every process would compile our modules anew
unexport PYTHONDONTWRITEBYTECODE

.PHONY: env install melting-point demo docs check test test-all test-rest test-times test-quick test-plugin plumed test-plumed test-fix-plumed test-slow test-slow-part test-slow-new slurm test-gpu validate pictures simulate lint ruff layers mypy bench clean

PIP = $(BIN)/pip install --quiet --disable-pip-version-check

env: $(VENV)/.installed

# packages that quorum-md hardly uses; Python compiles their modules if it needs them
UNUSED := /(tests|testing|sympy|pandas|networkx|torchmetrics|huggingface_hub|IPython|mypyc?|pygments|_inductor|_dynamo|distributed|onnx)/

# pip would compile everything, on one core; a few files are no valid Python
COMPILE = $(BIN)/python -W ignore -m compileall -qq -j 4 -x '$(UNUSED)' $(VENV)/lib || true

$(VENV)/.installed: pyproject.toml constraints.txt
	$(PYTHON) -m venv $(VENV)
	$(PIP) --no-compile -c constraints.txt -e '.[$(EXTRAS)]'
	$(COMPILE)
	touch $@

# the demo needs no torch; an environment with everything serves as well
$(VENV)/.demo: pyproject.toml constraints.txt without-torch.txt
	$(PYTHON) -m venv $(VENV)
	$(PIP) -c constraints.txt -r without-torch.txt
	$(PIP) --no-deps -e .
	touch $@

demo: $(VENV)/.demo
	bash examples/01-uncertain-alloy/run.sh

# What phase diagrams need. Torch is that for CPUs; `make install CUDA=1` takes PyPI's, for GPUs.
TORCH_INDEX ?= https://download.pytorch.org/whl/cpu

$(VENV)/.diagrams: pyproject.toml constraints.txt
	$(PYTHON) -m venv $(VENV)
	@echo "installing 1.8 GB of packages into $(VENV); this takes a few minutes"
ifneq ($(CUDA),1)
	$(PIP) --no-compile --no-deps --index-url $(TORCH_INDEX) -c constraints.txt torch || { \
		echo "error: torch for CPUs was not found; give a mirror as TORCH_INDEX=URL, or CUDA=1"; exit 1; }
endif
	$(PIP) --no-compile -c constraints.txt -e '.[ipi,lammps,mpi,plot,measured]'
	$(COMPILE)
	touch $@

install: $(VENV)/.diagrams
	$(BIN)/quorum lammps build
	@echo "In every new terminal, run: . $(abspath $(BIN))/activate"

melting-point: install
	test -f build/copper/phases.toml || $(BIN)/quorum new phases build/copper > /dev/null
	$(BIN)/quorum phases build/copper/phases.toml --plot build/copper/phases.png

# the cache of ruff misses that a new folder changes the order of imports in other files
export RUFF_NO_CACHE := true

lint: ruff layers mypy

ruff: env
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .

layers: env
	$(BIN)/lint-imports --no-cache

mypy: env
	$(BIN)/mypy

# warnings are errors: a link that leads nowhere is one
docs: env
	$(BIN)/sphinx-build -W --keep-going -q -c docs . build/docs
	@echo build/docs/docs/index.html

# three processes for two cores, since tests often wait for ranks and sockets; files stay together,
# for what their tests share
TEST_PROCESSES ?= 3
SIDE_BY_SIDE = -n $(TEST_PROCESSES) --dist loadfile --no-loadscope-reorder --durations 40

# the linter, every main path, and the cheapest tests; see tests/selection.py
test:
	$(MAKE) --jobs $(TEST_PROCESSES) plumed test-plugin ruff layers
	$(MAKE) --jobs 2 test-plumed test-quick MARKS='not gpu' SELECT=--select=short

test-rest:
	$(MAKE) --jobs $(TEST_PROCESSES) plumed test-plugin mypy docs
	$(MAKE) --jobs 2 test-plumed test-quick MARKS='not gpu' SELECT=--select=rest

test-all: test
	$(MAKE) test-rest

# the linter, the layers and a test of every package, in an environment that exists
check:
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports --no-cache
	$(BIN)/pytest -q -m "not slow and not gpu" -n 2 --dist loadfile $$(grep -v '^#' tests/check.tsv | cut -f 2)

# writes tests/quick_tests.tsv; TESTS=tests/ipi takes one folder
test-times: env
	$(BIN)/pytest -m "not slow and not gpu" --times $(SIDE_BY_SIDE) $(TESTS)

MARKS = not slow and not gpu
SELECT =

test-quick: env
	$(BIN)/pytest -m "not plumed and $(MARKS)" $(SELECT) $(SIDE_BY_SIDE)

# in the cache of tests/conftest.py; processes of the tests would wait idly while one builds it
test-plugin: env
	XDG_CACHE_HOME="$(CURDIR)/build/test-cache" $(BIN)/quorum lammps build

# The tests with a real kernel of PLUMED: that of PLUMED_KERNEL, or else conda-forge's (0.3 GB), if
# micromamba is on PATH. It needs a newer C++ runtime than many systems have.
PLUMED := $(CURDIR)/build/plumed

$(PLUMED)/lib/libplumedKernel.so:
	micromamba create --yes --quiet --prefix $(PLUMED) --override-channels -c conda-forge 'plumed=2.10.1=mpi_mpich*'

ifeq ($(PLUMED_KERNEL),)
ifneq ($(shell command -v micromamba),)
plumed: $(PLUMED)/lib/libplumedKernel.so
test-plumed: KERNEL := PLUMED_KERNEL=$(PLUMED)/lib/libplumedKernel.so LD_PRELOAD=$(PLUMED)/lib/libstdc++.so.6
endif
endif

# conda-forge's LAMMPS has `fix plumed`, which that of pip lacks (1.7 GB)
LMP_PLUMED := $(CURDIR)/build/lammps-plumed/bin/lmp

$(LMP_PLUMED):
	micromamba create --yes --quiet --prefix $(CURDIR)/build/lammps-plumed --override-channels -c conda-forge 'lammps=2025.07.22=cpu*nompi*'

ifeq ($(QUORUM_TESTS_LMP_PLUMED),)
ifneq ($(shell command -v micromamba),)
test-fix-plumed: $(LMP_PLUMED)
test-fix-plumed: export QUORUM_TESTS_LMP_PLUMED := $(LMP_PLUMED)
endif
endif

test-fix-plumed: env
	$(BIN)/pytest tests/ensembles/test_fix_plumed.py

test-plumed: env plumed
	$(KERNEL) $(BIN)/pytest -m "plumed and $(MARKS)" $(SELECT) --durations 10 $$(grep -rl --include='test_*.py' mark.plumed tests)

# where Debian's packages are not to be had, the tests that need Slurm skip
slurm:
	-timeout 300 bash tests/cluster/fetch_slurm.sh

test-slow: env slurm
	$(BIN)/pytest --durations 40

# the part of tests/slow_tests.tsv that the commit picks; no file is begun that may last beyond UNTIL
COMMIT ?= $(shell git rev-parse HEAD)
UNTIL ?= inf

test-slow-part: env slurm
	$(BIN)/pytest -m "not gpu" --slow-part $(COMMIT) --slow-until $(UNTIL) $(SIDE_BY_SIDE)

# slow tests that this table lacks; it gets those that pass. TESTS=tests/ipi takes one folder
test-slow-new: env slurm
	$(BIN)/pytest -m "not gpu" --slow-new --durations 40 $(TESTS)

# results on a GPU against those of the CPU, then its speed
test-gpu: env
	$(BIN)/pytest -m gpu -n 4 tests/gpu
	$(BIN)/python tests/benchmarks/gpu.py

# all runs behind docs/validation.md; it resumes where it was stopped
validate: env
	$(BIN)/python examples/12-validation/repeat.py build/validation

# the T–x diagrams of the manual, from their stored JSON
pictures: env
	$(BIN)/python docs/redraw.py

# the planner on simulated binaries, without and with a committee, and on single elements
simulate: env
	mkdir -p build && rm -f build/simulated.jsonl build/committees.jsonl build/elements.jsonl
	$(BIN)/python tests/simulated/survey.py build/simulated.jsonl $$(seq 200 242)
	$(BIN)/python tests/simulated/report.py build/simulated.jsonl
	$(BIN)/python tests/simulated/survey.py build/committees.jsonl $$(seq 0 7) --members 8
	$(BIN)/python tests/simulated/report.py build/committees.jsonl
	$(BIN)/python tests/simulated/survey.py build/elements.jsonl $$(seq 0 99) --elements --members 8
	$(BIN)/python tests/simulated/report.py build/elements.jsonl

bench: env
	for f in tests/benchmarks/[a-z]*.py; do $(BIN)/python $$f || exit 1; done

clean:
	rm -rf $(VENV) build .pytest_cache .mypy_cache .ruff_cache .hypothesis driver/*.egg-info examples/*/run
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
