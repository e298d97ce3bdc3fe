#!/usr/bin/env bash
# Create .venv with the Python packages of requirements.lock, except FFCV, which tools/ffcv.sh adds where it is needed.
# `make` runs this script on first use, and `make setup` runs it again, which only adds missing packages.
# HARNESS_TORCH chooses the build of torch (docs/install.md), and later calls keep that choice. Without it, a new .venv
# gets the CPU build, unless something suggests that GPUs will be used.
set -euo pipefail
cd "$(dirname "$0")/.."
# A site's Python paths must not affect .venv. Some hold a _manylinux.py, with which pip refuses all wheels.
unset PYTHONPATH PYTHONHOME PIP_PREFIX PIP_TARGET PIP_USER

say() { printf 'setup: %s\n' "$*"; }
fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }

# Succeed if the interpreter $1 has the version of .python-version, and can create an environment.
is_suitable() {
  "$1" -c "import ensurepip, sys, venv; sys.exit(not sys.version.startswith('$python_version.'))" 2>/dev/null
}

# Print the interpreter that HARNESS_PYTHON names, or the first suitable one.
find_python() {
  local candidate candidates=("python$python_version" python3 python)
  [ -z "${HARNESS_PYTHON:-}" ] || candidates=("$HARNESS_PYTHON")
  for candidate in "${candidates[@]}"; do
    if is_suitable "$candidate"; then
      echo "$candidate"
      return
    fi
  done
  return 1
}

# Print the entries of requirements.lock whose names match $1. An entry is a line and the indented hashes below it.
lock_with() {
  awk -v names="^($1)==" '/^[^ ]/ { is_named = $0 ~ names } is_named' requirements.lock
}

lock_without() {
  awk -v names="^($1)==" '/^[^ ]/ { is_named = $0 ~ names } !is_named' requirements.lock
}

# Succeed if there is a sign of GPUs, here or on a cluster. A login node has no driver, but it has a scheduler.
may_use_gpus() {
  local program
  for program in nvidia-smi sbatch qsub bsub condor_submit flux oarsub; do
    if command -v "$program" >/dev/null; then return 0; fi
  done
  [ -e /proc/driver/nvidia ] ||
    [ "${RAY_ADDRESS:-local}" != local ] ||
    grep -qsE '^(ray_address|sbatch):' "${HARNESS_SITE:-}" ||
    ! grep -qs '^machine: cpu' "experiments/profiles/${PROFILE:-laptop}.yaml" # an unknown profile may be for GPUs
}

# Install the chosen torch and torchvision with their CUDA libraries. The arguments are options for uv.
install_torch() {
  local options=(--quiet --python .venv/bin/python --no-deps "$@")
  if [ "$torch" = cuda12 ]; then
    .venv/bin/uv pip install "${options[@]}" --require-hashes -r tools/torch/cuda12.txt
  elif [ "$torch" = "$default_torch" ]; then
    lock_with "$torch_packages" | .venv/bin/uv pip install "${options[@]}" --require-hashes -r -
  else
    # The locked versions, from torch's own index. The lock has no hashes for these two files.
    sed -nE 's/^(torch(vision)?==[^ ]+).*/\1+cpu/p' requirements.lock |
      .venv/bin/uv pip install "${options[@]}" --torch-backend cpu -r -
  fi
}

# Remove the packages of another build of torch. Fail, and remove nothing, if the chosen build cannot be downloaded.
remove_other_torch() {
  local old_packages
  old_packages=$(.venv/bin/uv pip freeze --quiet --python .venv/bin/python | sed -nE "s/^($torch_packages)==.*/\1/p")
  if [ "$torch" = "$installed_torch" ] || [ -z "$old_packages" ]; then return 0; fi
  # The libraries for CUDA 12 and 13 are different packages that write the same files, so the old ones must go first.
  # Before that, the new ones go into uv's cache, so that a failed download leaves a working environment.
  if ! install_torch --target .venv/download; then
    rm -rf .venv/download
    return 1
  fi
  rm -rf .venv/download .venv/ready
  xargs .venv/bin/uv pip uninstall --quiet --python .venv/bin/python <<<"$old_packages"
}

# Install the CPU build, and succeed if it works. Many networks reach only PyPI, so a dry run first asks torch's index
# once and briefly; uv's retries would take up to minutes.
try_cpu_torch() {
  UV_HTTP_RETRIES=0 UV_HTTP_CONNECT_TIMEOUT=5 UV_HTTP_TIMEOUT=5 install_torch --dry-run &&
    remove_other_torch &&
    install_torch &&
    .venv/bin/python -c 'import torch, torchvision'
}

describe_torch() {
  if [ "$torch" = cpu ]; then
    echo "HARNESS_TORCH=cpu (about 2 GB)"
  else
    echo "HARNESS_TORCH=$torch (about 9 GB, most of it CUDA libraries)"
  fi
}

# A running command renews a lease there every few seconds. Its next workers would import half-replaced packages.
if [ -n "$(find .venv/in-use -type f -mmin -2 2>/dev/null)" ]; then
  say "a running command uses .venv, so its packages were not updated; \`make setup\` updates them afterwards" >&2
  exit 0
fi

trap 'exit 130' INT # otherwise Ctrl-C during the CPU build's download could start the download of CUDA
started=$SECONDS
python_version=$(cat .python-version)
torch_packages='torch|torchvision|triton|nvidia-.*|cuda-.*'
# The first build of each list is the one in requirements.lock, and the default for GPUs.
case $(uname -sm) in
  'Linux x86_64') builds='cuda13 cuda12 cpu' ;;
  Linux*) builds='cuda13 cpu' ;;
  *) builds=cpu ;;
esac
is_available() { [[ " $builds " == *" $1 "* ]]; }
installed_torch=$(cat .venv/torch 2>/dev/null || true)
default_torch=${builds%% *}
torch=${HARNESS_TORCH:-}
has_fallback=false
if [ "$torch" = cuda ] && [ "$default_torch" != cpu ]; then # any build with CUDA, preferably the installed one
  torch=$default_torch
  [ "$installed_torch" != cuda12 ] || torch=cuda12
elif [ -z "$torch" ]; then
  if is_available "$installed_torch"; then
    torch=$installed_torch
  elif [ "$default_torch" = cpu ] || may_use_gpus; then
    torch=$default_torch
  else
    torch=cpu
    has_fallback=true
  fi
fi
is_available "$torch" || fail "HARNESS_TORCH=$torch is not available for $(uname -sm); choose from: $builds"
if [ ! -x .venv/bin/python ]; then
  python=$(find_python) ||
    fail "Python $python_version with venv is needed; get it with \`uv python install $python_version\` or conda," \
      "and put it on the PATH or set HARNESS_PYTHON=/path/to/python$python_version"
  say "creating .venv with $("$python" --version)"
  "$python" -m venv --without-pip .venv # ensurepip runs below
fi
is_suitable .venv/bin/python || fail ".venv does not have Python $python_version; delete .venv, and repeat the command"
if [ ! -x .venv/bin/uv ]; then
  # `uv sync` may have made or changed this environment. It installs no pip, and chooses its own torch.
  .venv/bin/python -m ensurepip >/dev/null
  installed_torch=unknown
fi
.venv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r tools/uv.txt
export UV_BUILD_CONSTRAINT=requirements.lock # also check the hashes of packages that build others, such as setuptools
# A cache holds every file again, which counts against a quota. Leave none behind, unless the user has or names one.
if [ -z "${UV_CACHE_DIR:-}" ] && [ ! -d "$(.venv/bin/uv cache dir)" ]; then
  export UV_CACHE_DIR=$PWD/.venv/cache
  trap 'rm -rf .venv/cache' EXIT
fi
say "installing the locked Python packages with $(describe_torch)"
# These come first, because torch cannot be imported without them.
lock_without "$torch_packages|ffcv" |
  .venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --require-hashes -r -
.venv/bin/python -m tools.warm_up $$ >.venv/warm_up.log 2>&1 & # compiles while torch downloads
if $has_fallback && try_cpu_torch >.venv/torch.log 2>&1; then
  installed_torch=cpu
elif $has_fallback; then
  torch=$default_torch
  say "torch's CPU build is unavailable here (.venv/torch.log); using $(describe_torch), which also runs on CPUs"
fi
download_failed="could not get torch for HARNESS_TORCH=$torch; check the network, or choose from: $builds"
remove_other_torch || fail "$download_failed; the installed torch is unchanged"
install_torch || fail "$download_failed"
echo "$torch" >.venv/torch
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
# uv compiles no byte code here: a table imports only a fraction of the files.
touch .venv/ready
say "done in $((SECONDS - started)) s"
