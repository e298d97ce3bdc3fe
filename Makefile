# The commands of this project. Each of them sets up .venv on first use; `make help` lists them.
HARNESS_PRECISION := $(or $(PRECISION),$(HARNESS_PRECISION))
export HARNESS_PRECISION HARNESS_SITE HARNESS_DATA HARNESS_HOME HARNESS_EXPERIMENTS HARNESS_SCRATCH HARNESS_DEVICES HARNESS_THREADS HARNESS_GPU_SHARE HARNESS_COMPILE MLFLOW_TRACKING_URI RAY_ADDRESS
# Keep compiled byte code: Ray starts many Python processes, each of which would otherwise compile every module again.
unexport PYTHONDONTWRITEBYTECODE
from_command_line = $(if $(filter command,$(origin $(1))),$($(1)))
ROWS = $(foreach word,$(ENCODER),--encoder '$(word)') $(foreach word,$(METHOD),--method '$(word)') \
  $(if $(and $(LABEL),$(ENCODER)$(METHOD)$(call from_command_line,LABEL)),--label '$(subst ','\'',$(LABEL))')
STATISTICS = $(if $(BASELINE),--baseline '$(BASELINE)') $(if $(DIFFERENCES),--$(if $(filter 0,$(DIFFERENCES)),no-)differences) \
  $(if $(PLUS_MINUS),--plus-minus $(PLUS_MINUS))
# PROFILE in the environment reaches the harness by itself, as a default.
OPTIONS = $(if $(call from_command_line,PROFILE),--profile $(PROFILE)) $(if $(SEEDS),--seeds $(SEEDS)) $(foreach value,$(SET),--set '$(value)') \
  $(ROWS) $(STATISTICS) $(if $(CELL),--cell '$(CELL)')
REPORTING = $(OPTIONS) $(if $(FROM),--from '$(FROM)')
PLANNING = $(if $(GPU),--gpu $(GPU)) $(if $(GPUS),--gpus $(GPUS))
# Read SLURM variables only from the command line, because a name such as TIME means something else in the environment.
job_option = $(if $(call from_command_line,$(1)),--$(2)='$($(1))')
SLURM_OPTIONS = $(if $(filter-out 0,$(call from_command_line,SUBMIT)),--submit) $(call job_option,ACCOUNT,account) $(call job_option,PARTITION,partition) \
  $(call job_option,NODES,nodes) $(call job_option,GPUS_PER_NODE,gpus-per-node) $(call job_option,GPUS,gpus) \
  $(call job_option,JOBS,jobs) $(call job_option,TIME,time) $(call job_option,SBATCH,sbatch)
# With exec, the SIGTERM that make passes on reaches the harness, and not a shell around it.
HARNESS = exec .venv/bin/harness
# The prerequisites of the tables $(1). With the laptop profile, these tables and all figures use only the digits and need no FFCV.
DIGITS_TABLES = 1 1a 1b 2 2a 2b 5 5a 5b 6 7 8 9 14% 15% 16 17 18 19 20 21 22 extras fractions% raft% simclr_steps figure%
may_read_jpegs = $(filter-out laptop,$(PROFILE))$(filter --submit,$(SLURM_OPTIONS))$(findstring dataset,$(SET))$(filter-out $(DIGITS_TABLES),$(1:table%=%))
needs = .venv/ready $(if $(call may_read_jpegs,$(1)),.venv/ffcv)

# Stop if one of the variables $(1) is on the command line, but none of the requested targets $(2) would use it.
GOALS = $(or $(MAKECMDGOALS),help)
only_for = $(foreach name,$(1),$(if $(call from_command_line,$(name)),$(if $(filter $(2),$(GOALS)),, \
  $(error $(name) does not apply to `make $(GOALS)`, only to: $(subst %,*,$(2))))))
TABLE_TARGETS = table% figure% all plan% smoke-test-% report% findings paper status doctor
JOB_TARGETS = table% figure% all smoke-test-% accept% doctor
$(call only_for,CELL SET ENCODER METHOD LABEL BASELINE DIFFERENCES PLUS_MINUS,$(TABLE_TARGETS))
$(call only_for,SEEDS PRECISION,$(TABLE_TARGETS) accept%)
$(call only_for,PROFILE,$(TABLE_TARGETS) accept)
$(call only_for,TABLES,tables plan report paper status doctor)
$(call only_for,FROM,report% findings paper)
$(call only_for,TWO_COLUMNS,paper)
$(call only_for,SUBMIT ACCOUNT PARTITION NODES GPUS_PER_NODE JOBS TIME SBATCH,$(JOB_TARGETS))
$(call only_for,GPUS,$(JOB_TARGETS) plan%)
$(call only_for,GPU,plan%)
$(call only_for,PORT,ui)
$(call only_for,SAMPLE,bench-loader)
$(call only_for,JSON,bench-loader bench-step)
$(call only_for,FAULT_SEEDS,soak)
$(call only_for,CLUSTER_FOLDER CLUSTER_DEBIAN,test-cluster)
$(call only_for,FRESH,try-fresh)
$(if $(call from_command_line,SEED),$(error there is no variable SEED; SEEDS=3 runs three seeds))

.DEFAULT_GOAL := help
.PHONY: help setup tables figures all plan report status doctor ui sync test test-rest test-all test-cluster soak calibrate check bench-loader
.PHONY: bench-step bench-frozen accept accept-cifar10 findings paper docs format lock try-fresh
.DELETE_ON_ERROR:
.SECONDEXPANSION:

##@ Get started
help: ## list these commands
	@awk -F ':.*## ' '/^##@ / {printf "\n%s:\n", substr($$0, 5)} /^[a-z0-9% -]+:.*## / {printf "  make %-27s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo; echo "List all tables, figures and profiles: .venv/bin/harness list"
	@echo "Variables: PROFILE SEEDS CELL SET ENCODER METHOD LABEL BASELINE DIFFERENCES PLUS_MINUS PRECISION HARNESS_SITE RAY_ADDRESS MLFLOW_TRACKING_URI HARNESS_DATA HARNESS_HOME HARNESS_DEVICES"
	@echo "On SLURM: SUBMIT=1 ACCOUNT PARTITION NODES GPUS_PER_NODE GPUS JOBS TIME SBATCH"

.venv/ready: requirements.lock pyproject.toml tools/setup.sh $(wildcard tools/torch/*.txt)
	@bash tools/setup.sh

.venv/ffcv: .venv/ready tools/ffcv.sh
	@bash tools/ffcv.sh

setup: ## create .venv with all dependencies, including FFCV; rerun it to install anything missing
	@bash tools/setup.sh
	@bash tools/ffcv.sh
	@echo 'setup: `source .venv/bin/activate` puts `harness` on your PATH'

##@ Make tables and figures
table%: $$(call needs,$$*) ## train and evaluate what a table such as table5b still needs, then print the table
	@$(HARNESS) run $@ $(OPTIONS) $(SLURM_OPTIONS)

figure%: $(call needs) ## train and evaluate what a figure such as figure3a still needs, then draw the figure
	@$(HARNESS) run $@ $(OPTIONS) $(SLURM_OPTIONS)

tables: $(call needs,$(or $(TABLES),tables)) ## make Tables 1-22 of the BYOL paper, or a selection such as TABLES="5a table14 figure3b"
	@$(HARNESS) run $(or $(TABLES),tables) $(OPTIONS) $(SLURM_OPTIONS)

figures: $(call needs) ## make all figures
	@$(HARNESS) run figures $(OPTIONS) $(SLURM_OPTIONS)

all: $(call needs,all) ## make every table and figure, including RAFT's, with the findings and the HTML page
	@$(HARNESS) run all $(OPTIONS) $(SLURM_OPTIONS)

##@ Plan and test before a long sweep
# Except with the laptop profile, planning installs FFCV too, because the estimate depends on the installed data loader.
plan-table% plan-figure%: $(call needs) ## estimate the cost of a table or figure without running anything
	@$(HARNESS) plan $(@:plan-%=%) $(OPTIONS) $(PLANNING)

smoke-test-table% smoke-test-figure%: $$(call needs,$$(subst smoke-test-,,$$@)) ## try each type of run in a table for a few steps, and report problems
	@$(HARNESS) smoke-test $(@:smoke-test-%=%) $(OPTIONS) $(SLURM_OPTIONS)

# These targets are meant for GPUs. PROFILE tells that to tools/setup.sh, which chooses the build of torch.
accept accept-cifar10: export PROFILE = imagenet

accept-cifar10: .venv/ready ## train BYOL on CIFAR-10 on one GPU, and compare it with the published result
	@$(HARNESS) run experiments/accept_cifar10.yaml --replace --profile imagenet $(if $(SEEDS),--seeds $(SEEDS)) $(SLURM_OPTIONS)

# Read PROFILE only from the command line: a PROFILE in the environment is meant for the tables.
accept: .venv/ffcv ## train BYOL on ImageNet for 40 epochs, and compare it with the published result
	@$(HARNESS) run experiments/accept.yaml --replace --profile $(or $(call from_command_line,PROFILE),imagenet) $(if $(SEEDS),--seeds $(SEEDS)) $(SLURM_OPTIONS)

plan: $(call needs) ## estimate the cost of Tables 1-22 without running anything [GPU=h100] [GPUS=64] [TABLES=all]
	@$(HARNESS) plan $(or $(TABLES),tables) $(OPTIONS) $(PLANNING)

##@ Report on finished runs
report-table% report-figure%: .venv/ready ## write one table, or draw one figure, from finished runs [FROM=results.json]
	@$(HARNESS) report $(@:report-%=%) $(REPORTING)

report: .venv/ready ## write all tables, figures and the HTML page from finished runs [FROM=results.json]
	@$(HARNESS) report $(or $(TABLES),all) $(REPORTING)

findings: .venv/ready ## compare the papers' findings with ours, from finished runs [FROM=results.json]
	@$(HARNESS) report findings $(REPORTING)

paper: .venv/ready ## typeset the findings and all finished tables and figures as a PDF file [TWO_COLUMNS=1] [FROM=results.json]
	@$(HARNESS) report --pdf $(or $(TABLES),all) $(REPORTING) $(if $(filter-out 0,$(TWO_COLUMNS)),--columns 2)

##@ Inspect runs and machines
status: .venv/ready ## show what is running; TABLES=table5b lists every run
	@$(HARNESS) status $(TABLES) $(OPTIONS)

doctor: $(call needs,$(or $(TABLES),tables)) ## check this machine or the cluster at RAY_ADDRESS, and suggest fixes
	@$(HARNESS) doctor $(or $(TABLES),tables) $(OPTIONS) $(SLURM_OPTIONS)

sync: .venv/ready ## send all records and metrics to MLflow
	@$(HARNESS) mlflow sync

ui: .venv/ready ## show the runs in MLflow's web interface [PORT=5000]
	@$(HARNESS) mlflow ui $(if $(PORT),--port $(PORT))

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
	@$(PYTEST) -n $(CORES) $(BY_FILE) -m "not (slow or server or browser or soak or calibrate or cluster)"

# There are more workers than cores, because some tests wait for servers and clusters.
test-rest: .venv/dev .venv/ffcv .venv/test_tools ## run the other tests: commands, a full-length table, faults, clusters, servers and browsers
	@$(PYTEST) -n $$(($(CORES) + 2)) $(BY_FILE) -m "(slow or server or browser) and not (soak or calibrate or cluster)" tests

test-all: test test-rest ## run both, as CI does

# pip users and ARM machines get this torch. On PYTHONPATH, the folder hides the torch of .venv.
.venv/newest/ready: .venv/ready tools/torch/newest.txt
	@echo "setup: installing the newest torch for the tests on mock GPUs"
	@rm -rf $(@D)
	@.venv/bin/uv pip install --quiet --python .venv/bin/python --target $(@D) --no-deps --require-hashes --no-cache \
	  -r tools/torch/newest.txt
	@touch $@

soak: .venv/dev .venv/ffcv .venv/test_tools .venv/newest/ready ## run the exhaustive and random tests, the mock GPUs with the newest torch, and a sweep under random faults [FAULT_SEEDS="0 1"]
	@$(PYTEST) -n $$(($(CORES) + 2)) --dist worksteal -m soak tests
	@PYTHONPATH="$(CURDIR)/.venv/newest" $(PYTEST) -n $(CORES) --dist worksteal tests/test_gpu_tests.py tests/end_to_end/test_mock_gpus.py
	@.venv/bin/python -m tests.support.stress.chaos $(if $(FAULT_SEEDS),--seed $(FAULT_SEEDS))

test-cluster: .venv/dev ## run the commands of docs/cluster.md on a real SLURM on this machine; needs root [CLUSTER_FOLDER=keep] [CLUSTER_DEBIAN=bookworm]
	@$(PYTEST) --verbose --durations=0 -m cluster tests/cluster/test_real_slurm.py

calibrate: .venv/dev .venv/ffcv ## recount the FLOPs and memory of networks and training steps, and compare them with the stored costs
	@$(PYTEST) -n $(CORES) --dist worksteal -m calibrate tests

SCHEMA = .venv/bin/check-jsonschema --force-filetype yaml

check: .venv/dev ## check style, types, imports, declared dependencies, shell scripts, schemas, and known vulnerabilities of the locked packages
	@.venv/bin/ruff check
	@.venv/bin/ruff format --check
	@.venv/bin/mypy
	@.venv/bin/lint-imports
	@.venv/bin/deptry harness
	@PATH=".venv/bin:$$PATH" shellcheck --external-sources --shell=bash .ci/run bench/*.sh cluster/*/*.sbatch tools/*.sh tests/support/*/*.sh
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
bench-loader: .venv/bench/ready .venv/ffcv ## compare the data loader's speed with others: SAMPLE=a parquet file of JPEGs [JSON=FILE]
	@.venv/bin/python bench/loader.py $(if $(SAMPLE),$(SAMPLE),$(error name a parquet of JPEGs: SAMPLE=FILE)) \
	  $(if $(JSON),--json $(JSON))

bench-step: .venv/dev .venv/ffcv ## compare the speed of a training step with lightly and plain PyTorch, on CPU or GPU [JSON=FILE]
	@.venv/bin/python -W ignore -m bench.step --feed $(if $(JSON),--json $(JSON))
	@.venv/bin/python -W ignore -m bench.step_host $(if $(JSON),--json $(basename $(JSON))-host.json)

bench-frozen: .venv/ready ## compare the speed of frozen encoders on a CPU with their libraries' plain loops
	@.venv/bin/python -m bench.frozen

##@ Maintain the project
docs: .venv/docs/ready ## update the generated parts of docs/, and build the site in build/site; a broken link is an error
	@$(HARNESS) report 5b figurecollapse --profile cpu-evening --seeds 1 --from docs/results/cpu-evening.json.gz
	@cp $(addprefix tables/built/cpu-evening-1seed-from-cpu-evening/,table5b.* supporting/table5b.* figurecollapse.svg figurecollapse.csv) docs/results
	@$(HARNESS) report length --test chosen --from docs/results/cpu-evening.json.gz
	@cp tables/built/cpu-evening-from-cpu-evening/length.svg docs/results
	@.venv/bin/python -m tools.site.picture
	@.venv/bin/python -m tools.site.typeset
	@SOURCE_DATE_EPOCH=0 .venv/bin/python -m tools.site.results # a fixed date makes the PDF reproducible
	@.venv/bin/python -m tools.site.catalogue
	@PROFILE= .venv/bin/python -m tools.site build/site-sources
	@rm -rf build/site
	@PYTHONPATH=.venv/docs .venv/bin/python -m sphinx --quiet --fail-on-warning --conf-dir docs \
	  --doctree-dir build/site-sources/.doctrees build/site-sources build/site
	@echo "site: build/site/index.html"

format: .venv/dev ## format the code with ruff
	@.venv/bin/ruff check --fix
	@.venv/bin/ruff format

try-fresh: ## test the README's first commands in bare Debian systems; needs root, debootstrap [FRESH="trixie:root"]
	@bash tools/try_fresh.sh $(FRESH)

lock: .venv/ready ## update requirements.lock, and the locks of tests/, docs/, tools/torch/ and the image, from pyproject.toml
	@bash tools/lock.sh
