# The commands of this project. Each of them sets up .venv on first use; `make help` lists them.

# Variables for the command line, as in `make table5b PROFILE=imagenet SEEDS=1`. ARGS takes any other option of the program.
EXPERIMENT_VARIABLES = PROFILE SEEDS CELL TABLES GPU GPUS ARGS
SLURM_VARIABLES = SUBMIT ACCOUNT PARTITION NODES GPUS_PER_NODE JOBS TIME SBATCH
# Programs read these from the environment, where make puts every variable of its command line.
ENVIRONMENT_VARIABLES = HARNESS_% RAY_% MLFLOW_% CUDA_% CLUSTER_%

# A misspelt variable would otherwise be ignored.
GIVEN = $(foreach name,$(.VARIABLES),$(if $(filter command,$(origin $(name))),$(name)))
UNKNOWN := $(filter-out $(EXPERIMENT_VARIABLES) $(SLURM_VARIABLES) $(ENVIRONMENT_VARIABLES),$(GIVEN))
$(if $(UNKNOWN),$(error unknown variable $(UNKNOWN); use $(EXPERIMENT_VARIABLES) or $(SLURM_VARIABLES), as in ARGS='--set epochs=10'; environment variables go before make))

# In the environment, names such as TIME mean something else, so only the command line may set them.
GPU =
GPUS =
ARGS =
SUBMIT =
ACCOUNT =
PARTITION =
NODES =
GPUS_PER_NODE =
JOBS =
TIME =
SBATCH =

# An exported PROFILE is only a default, which the harness reads itself.
OPTIONS = $(if $(and $(PROFILE),$(filter PROFILE,$(GIVEN))),--profile $(PROFILE))
OPTIONS += $(if $(SEEDS),--seeds $(SEEDS))
OPTIONS += $(if $(CELL),--cell '$(CELL)')
OPTIONS += $(if $(GPU),--gpu $(GPU))
OPTIONS += $(if $(GPUS),--gpus $(GPUS))
OPTIONS += $(if $(filter-out 0 no false,$(SUBMIT)),--submit)
OPTIONS += $(if $(ACCOUNT),--account $(ACCOUNT))
OPTIONS += $(if $(PARTITION),--partition $(PARTITION))
OPTIONS += $(if $(NODES),--nodes $(NODES))
OPTIONS += $(if $(GPUS_PER_NODE),--gpus-per-node $(GPUS_PER_NODE))
OPTIONS += $(if $(JOBS),--jobs $(JOBS))
OPTIONS += $(if $(TIME),--time $(TIME))
OPTIONS += $(if $(SBATCH),--sbatch="$$SBATCH")
OPTIONS += $(ARGS)

# With exec, the SIGTERM that make passes on reaches the harness, and not a shell around it.
HARNESS = exec .venv/bin/harness
# FFCV takes a minute to compile, and the laptop profile's few images load fast enough without it.
INSTALLED = .venv/ready $(if $(filter-out laptop,$(PROFILE))$(filter-out 0 no false,$(SUBMIT)),.venv/ffcv)
# Keep compiled byte code: Ray starts many Python processes, each of which would otherwise compile every module again.
unexport PYTHONDONTWRITEBYTECODE
# `srun make` starts a copy for each task. The first copy sets up .venv and uses the whole job, so the others run no recipe.
# A command that is typed in a terminal has no copies.
ifneq ($(and $(if $(RAY_ADDRESS),,$(filter-out 0,$(SLURM_PROCID))),$(shell test -t 0 || echo copy)),)
SHELL = true
endif

.DEFAULT_GOAL := help
.PHONY: help setup tables figures all plan report status doctor ui sync test test-rest test-all test-cluster soak calibrate check bench-loader
.PHONY: bench-step bench-gpu accept accept-imagenette accept-deepmind findings paper docs format lock try-fresh
.DELETE_ON_ERROR:

##@ Get started
help: ## list these commands
	@awk -F ':.*## ' '/^##@ / {printf "\n%s:\n", substr($$0, 5)} /^[a-z0-9% -]+:.*## / {printf "  make %-27s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo; echo "Start with: make table5b. Sweeps and your own methods: .venv/bin/harness sweep --help"
	@echo "List all tables, figures and profiles: .venv/bin/harness list"
	@echo "Variables: $(EXPERIMENT_VARIABLES)"
	@echo "On SLURM: $(SLURM_VARIABLES)"

.venv/ready: .python-version requirements.lock pyproject.toml tools/setup.sh $(wildcard tools/torch/*.txt)
	@bash tools/setup.sh

.venv/ffcv: .venv/ready tools/ffcv.sh
	@bash tools/ffcv.sh

setup: ## create .venv with all dependencies, including FFCV; rerun it to install anything missing
	@bash tools/setup.sh
	@bash tools/ffcv.sh
	@echo 'setup: `source .venv/bin/activate` puts `harness` on your PATH'

##@ Make tables and figures
table%: $(INSTALLED) ## train and evaluate what a table such as table5b still needs, then print the table
	@$(HARNESS) run $@ $(OPTIONS)

figure%: $(INSTALLED) ## train and evaluate what a figure such as figure3a still needs, then draw the figure
	@$(HARNESS) run $@ $(OPTIONS)

tables: $(INSTALLED) ## make Tables 1-22 of the BYOL paper, or a selection such as TABLES="5a table14 figure3b"
	@$(HARNESS) run $(or $(TABLES),tables) $(OPTIONS)

figures: $(INSTALLED) ## make all figures
	@$(HARNESS) run $(or $(TABLES),figures) $(OPTIONS)

all: $(INSTALLED) ## make every table and figure, including RAFT's, with the findings and the HTML page
	@$(HARNESS) run $(or $(TABLES),all) $(OPTIONS)

##@ Plan and test before a long sweep
plan-table% plan-figure%: .venv/ready ## estimate the cost of a table or figure without running anything
	@$(HARNESS) plan $(@:plan-%=%) $(OPTIONS)

smoke-test-table% smoke-test-figure%: $(INSTALLED) ## try each type of run in a table for a few steps, and report problems
	@$(HARNESS) smoke-test $(@:smoke-test-%=%) $(OPTIONS)

accept-imagenette: .venv/ffcv ## train BYOL and SimCLR on Imagenette, on CPUs or one GPU, and compare with lightly's results
	@$(HARNESS) prepare imagenette --download
	@$(HARNESS) run experiments/accept_imagenette/experiment.yaml --replace $(OPTIONS)

# These two targets are meant for GPUs, and tools/setup.sh reads PROFILE to choose the build of torch.
accept-deepmind: export PROFILE = imagenette
accept-deepmind: .venv/ffcv ## train BYOL on Imagenette for 1000 epochs on one GPU, and compare with DeepMind's result
	@$(HARNESS) prepare imagenette --download
	@$(HARNESS) run experiments/accept_deepmind.yaml --replace $(OPTIONS)

accept: export PROFILE = imagenet
accept: .venv/ffcv ## train BYOL on ImageNet for 40 epochs, and compare it with the published result
	@$(HARNESS) run experiments/accept.yaml --replace $(OPTIONS)

plan: .venv/ready ## estimate the cost of Tables 1-22 without running anything [GPU=h100] [GPUS=64] [TABLES=all]
	@$(HARNESS) plan $(or $(TABLES),tables) $(OPTIONS)

##@ Report on finished runs
report-table% report-figure%: .venv/ready ## write one table, or draw one figure, from finished runs [ARGS='--from FILE']
	@$(HARNESS) report $(@:report-%=%) $(OPTIONS)

report: .venv/ready ## write all tables, figures and the HTML page from finished runs [ARGS='--from FILE']
	@$(HARNESS) report $(or $(TABLES),all) $(OPTIONS)

findings: .venv/ready ## compare the papers' findings with ours, from finished runs [ARGS='--from FILE']
	@$(HARNESS) report findings $(OPTIONS)

paper: .venv/ready ## typeset the findings and all finished tables and figures as a PDF file [ARGS='--columns 2']
	@$(HARNESS) report --pdf $(or $(TABLES),all) $(OPTIONS)

##@ Inspect runs and machines
status: .venv/ready ## show what is running; TABLES=table5b lists every run
	@$(HARNESS) status $(TABLES) $(OPTIONS)

doctor: $(INSTALLED) ## check this machine or the cluster at RAY_ADDRESS, and suggest fixes
	@$(HARNESS) doctor $(or $(TABLES),tables) $(OPTIONS)

sync: .venv/ready ## send all records and metrics to MLflow
	@$(HARNESS) mlflow sync $(ARGS)

ui: .venv/ready ## show the runs in MLflow's web interface [ARGS='--port 5000']
	@$(HARNESS) mlflow ui $(ARGS)

# The Python packages for tests and checks are installed on first use, because the tables do not need them.
.venv/dev: .venv/ready tests/requirements.txt
	@echo "setup: installing the packages for tests and checks"
	@.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --require-hashes --build-constraints requirements.lock \
	  -r tests/requirements.txt
	@touch $@

.venv/test_tools: .venv/ready tools/test_tools.sh
	@bash tools/test_tools.sh

PYTEST = OMP_NUM_THREADS=1 .venv/bin/python -m pytest
CORES = $$(nproc 2>/dev/null || sysctl -n hw.ncpu)
# The tests of a file stay on one worker, where they share fixtures; tests/conftest.py orders the files. Each worker
# spends about 20 s of CPU time on imports.
BY_FILE = --dist loadfile --no-loadscope-reorder --maxprocesses 8

##@ Test the code
test: .venv/dev .venv/ffcv ## test the code that computes numbers and keys, and make a short table; takes minutes
	@$(PYTEST) -n $(CORES) $(BY_FILE) -m "not (slow or server or browser or soak or calibrate or cluster)" $(ARGS)

# There are more workers than cores, because some tests wait for servers and clusters.
test-rest: .venv/dev .venv/ffcv .venv/test_tools ## run the other tests: commands, a full-length table, faults, clusters, servers and browsers
	@$(PYTEST) -n $$(($(CORES) + 1)) $(BY_FILE) -m "(slow or server or browser) and not (soak or calibrate or cluster)" tests $(ARGS)

test-all: test test-rest ## run both, as CI does

# Machines with older drivers get this torch. On PYTHONPATH, the folder hides the torch of .venv.
.venv/cuda12/ready: .venv/ready tools/torch/cuda12.txt
	@echo "setup: installing the torch for CUDA 12, for the tests on mock GPUs"
	@rm -rf $(@D)
	@.venv/bin/uv pip install --quiet --python .venv/bin/python --target $(@D) --no-deps --require-hashes --no-cache \
	  -r tools/torch/cuda12.txt
	@touch $@

soak: .venv/dev .venv/ffcv .venv/test_tools .venv/cuda12/ready ## run the exhaustive and random tests, the mock GPUs with the torch for CUDA 12, and a sweep under random faults [ARGS='--seed 0 1']
	@$(PYTEST) -n $(CORES) --dist worksteal -m soak tests
	@PYTHONPATH="$(CURDIR)/.venv/cuda12" $(PYTEST) -n $(CORES) --dist worksteal tests/test_gpu_tests.py tests/end_to_end/test_mock_gpus.py
	@.venv/bin/python -m tests.support.stress.chaos $(ARGS)

test-cluster: .venv/dev ## run the commands of docs/cluster.md on a real SLURM on this machine; needs root [CLUSTER_FOLDER=keep] [CLUSTER_DEBIAN=bookworm]
	@$(PYTEST) --verbose --durations=0 -m cluster tests/cluster/test_real_slurm.py $(ARGS)

calibrate: .venv/dev .venv/ffcv ## recount the FLOPs and memory of networks and training steps, and compare them with the stored costs
	@$(PYTEST) -n $(CORES) --dist worksteal -m calibrate tests

SCHEMA = .venv/bin/check-jsonschema --force-filetype yaml

check: .venv/dev ## check style, types, imports, declared dependencies, shell scripts, schemas, and known vulnerabilities of the locked packages
	@.venv/bin/ruff check
	@.venv/bin/ruff format --check
	@.venv/bin/mypy
	@.venv/bin/lint-imports
	@.venv/bin/deptry harness
	@PATH=".venv/bin:$$PATH" shellcheck --external-sources --shell=bash .ci/run cluster/*/*.sbatch tools/*.sh tests/support/*/*.sh
	@.venv/bin/hadolint --failure-threshold info cluster/docker/Dockerfile
	@$(SCHEMA) --builtin-schema vendor.github-workflows .github/workflows/*
	@$(SCHEMA) --builtin-schema vendor.github-issue-forms .github/ISSUE_TEMPLATE/*
	@$(SCHEMA) --builtin-schema vendor.citation-file-format CITATION.cff
	@$(SCHEMA) --schemafile .venv/lib/python*/site-packages/ray/autoscaler/ray-schema.json cluster/ray/*
	@$(SCHEMA) --schemafile tools/rayjob.schema.yaml cluster/kubernetes/rayjob.yaml
	@.venv/bin/python tools/check_kubernetes.py
	@.venv/bin/python tools/audit.py

# The packages for the benchmarks and the documentation site are installed on first use, into separate folders.
.venv/bench/ready .venv/docs/ready: .venv/%/ready: .venv/ready %/requirements.txt
	@.venv/bin/uv pip install --quiet --python .venv/bin/python --target $(@D) --no-deps --require-hashes \
	  -r $*/requirements.txt
	@touch $@

##@ Measure speed
bench-loader: .venv/bench/ready .venv/ffcv ## compare the data loader's speed with others: ARGS='PARQUET_OF_JPEGS [--json FILE]'
	@.venv/bin/python bench/loader.py $(ARGS)

bench-step: .venv/dev ## compare the speed of a training step with lightly and plain PyTorch, on one CPU core
	@.venv/bin/python -W ignore -m bench.step $(ARGS)

bench-gpu: export PROFILE = imagenet
bench-gpu: .venv/dev .venv/ffcv ## measure one GPU beside the predictions, lightly and compiled PyTorch; please send us the result
	@.venv/bin/python -m bench.gpu $(ARGS)

##@ Maintain the project
docs: .venv/docs/ready ## update the generated parts of docs/, and build the site in build/site; a broken link is an error
	@$(HARNESS) report 5b figurecollapse --profile cpu-evening --seeds 1 --from docs/results/cpu-evening.json.gz
	@cp $(addprefix tables/built/cpu-evening-1seed-from-cpu-evening/,table5b.* supporting/table5b.* figurecollapse.svg figurecollapse.csv) docs/results
	@$(HARNESS) report length --test chosen --from docs/results/cpu-evening.json.gz
	@cp tables/built/cpu-evening-from-cpu-evening/length.svg docs/results
	@.venv/bin/python -m tools.site.picture
	@SOURCE_DATE_EPOCH=0 .venv/bin/python -m tools.site.results # a fixed date makes the PDF reproducible, for one version of TeX and of fontTools
	@.venv/bin/python -m tools.site.catalogue
	@PROFILE= .venv/bin/python -m tools.site build/site-sources
	@rm -rf build/site
	@PYTHONPATH=.venv/docs .venv/bin/python -m sphinx --quiet --fail-on-warning --conf-dir docs \
	  --doctree-dir build/site-sources/.doctrees build/site-sources build/site
	@echo "site: build/site/index.html"

format: .venv/dev ## format the code with ruff
	@.venv/bin/ruff check --fix
	@.venv/bin/ruff format

try-fresh: ## test the README's first commands in bare Debian systems; needs root, debootstrap, micromamba [ARGS=trixie:root]
	@bash tools/try_fresh.sh $(ARGS)

lock: .venv/ready ## lock the latest release of every package, for tables, tests, docs and the image
	@bash tools/lock.sh
