#!/usr/bin/env bash
# Create .venv from requirements.lock: install the libraries that FFCV is compiled against, then the locked Python
# packages. `make` runs this script on first use, and `make setup` runs it again, which only adds missing packages.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf 'setup: %s\n' "$*"; }
fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }

# Print the interpreter that HARNESS_PYTHON names, or the first one that the locked packages support.
find_python() {
  local candidate
  for candidate in ${HARNESS_PYTHON:-python3 python3.14 python3.13 python3.12 python3.11 python}; do
    if "$candidate" -c 'import ensurepip, sys, venv; sys.exit(not (3, 11) <= sys.version_info < (3, 15))' 2>/dev/null; then
      echo "$candidate"
      return
    fi
  done
  return 1
}

# Print the missing Debian packages that are needed to compile FFCV, which has no wheel.
missing_for_ffcv() {
  command -v c++ >/dev/null || echo g++
  pkg-config --exists opencv4 libturbojpeg 2>/dev/null || echo pkg-config libopencv-dev libturbojpeg0-dev
  .venv/bin/python - <<'PYTHON'
import os, sys, sysconfig
if not os.path.exists(os.path.join(sysconfig.get_paths()["include"], "Python.h")):
    print(f"python{sys.version_info.major}.{sys.version_info.minor}-dev")
PYTHON
}

# Install the Debian packages $1, if this user may.
install_with_apt() {
  local as_root=() command="apt-get update && apt-get install -y --no-install-recommends $1"
  [ "$(id -u)" = 0 ] || as_root=(sudo -n)
  { command -v apt-get && "${as_root[@]}" true; } >/dev/null 2>&1 || return 1
  say "installing $1"
  "${as_root[@]}" bash -c "export DEBIAN_FRONTEND=noninteractive; $command" >.venv/apt.log 2>&1 ||
    { say "apt-get failed, see .venv/apt.log"; return 1; }
}

# Compile FFCV with packages of conda-forge. Conda is often a shell function, whose program only a variable names.
install_with_conda() {
  local conda
  conda=${HARNESS_CONDA:-$(command -v micromamba mamba "${MAMBA_EXE:-}" conda "${CONDA_EXE:-}" | sed -n '\|/|{p;q}')}
  [ -n "$conda" ] || return 1
  say "compiling FFCV with packages of conda-forge, through $conda"
  bash tools/conda_ffcv.sh "$conda" >.venv/conda.log 2>&1 || { say "that failed, see .venv/conda.log"; return 1; }
  touch .venv/conda_ffcv
}

# Provide FFCV or the system packages that it needs; fail if the setup must continue without FFCV.
install_for_ffcv() {
  local packages
  [ ! -e .venv/conda_ffcv ] || return 0
  packages=$(missing_for_ffcv | xargs)
  if [ -z "${HARNESS_CONDA:-}" ] && { [ -z "$packages" ] || install_with_apt "$packages"; }; then
    return 0
  fi
  install_with_conda && return 0
  say "going on without FFCV, so images load more slowly; to have it, run \`make setup\` again with conda, mamba or" \
    "micromamba on the PATH${packages:+, or after root has installed what Debian calls $packages}"
  return 1
}

# Print requirements.lock without the packages whose names match $1. An entry is a line and the indented hashes below.
lock_without() {
  awk -v names="^($1)==" '/^[^ ]/ { left_out = $0 ~ names } !left_out' requirements.lock
}

# A running command renews a lease there every few seconds. Its next workers would import half-replaced packages.
if [ -n "$(find .venv/in-use -type f -mmin -2 2>/dev/null)" ]; then
  say "a running command uses .venv, so its packages stay as they are; \`make setup\` updates them afterwards" >&2
  exit 0
fi

started=$SECONDS
torch_packages='torch|torchvision|triton|nvidia-.*|cuda-.*'
# `cuda12` is the torch of requirements.lock. No driver is asked, because a login node has none.
installed_torch=$(cat .venv/torch 2>/dev/null || true)
torch=${HARNESS_TORCH:-cuda12}
if [ -z "${HARNESS_TORCH:-}" ] && [ "$installed_torch" = newest ]; then
  torch=newest
fi
[ "$torch" = cuda12 ] || [ "$torch" = newest ] || fail "HARNESS_TORCH=$torch is unknown; use cuda12 or newest"
python=$(find_python) ||
  fail "Python 3.11 to 3.14 with venv is needed (Debian: python3-venv); name one with HARNESS_PYTHON=/path/to/python3.12"
if [ ! -x .venv/bin/python ]; then
  say "creating .venv with $("$python" --version)"
  "$python" -m venv .venv
fi
.venv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r tools/uv.txt
export UV_BUILD_CONSTRAINT=requirements.lock # also check the hashes of packages that build others, such as setuptools
# A cache holds every file again, which counts against a quota. Leave none behind, unless the user has or names one.
if [ -z "${UV_CACHE_DIR:-}" ] && [ ! -d "$(.venv/bin/uv cache dir)" ]; then
  export UV_CACHE_DIR=$PWD/.venv/cache
  trap 'rm -rf .venv/cache' EXIT
fi
left_out=
if [ -n "${HARNESS_WITHOUT_FFCV:-}" ] || ! install_for_ffcv; then
  left_out=ffcv
fi
lock=.venv/installed.lock
if [ "$torch" = cuda12 ]; then
  lock_without "${left_out:-none}" >"$lock"
else
  lock_without "$torch_packages${left_out:+|$left_out}" | cat - tools/torch/newest.txt >"$lock"
fi
say "installing the locked Python packages with HARNESS_TORCH=$torch (torch brings several GB)"
if [ "$torch" != "$installed_torch" ]; then
  # The libraries for CUDA 12 and 13 are different packages that write the same files, so the old ones must go first.
  rm -f .venv/ready
  .venv/bin/uv pip freeze --python .venv/bin/python | sed -nE "s/^($torch_packages)==.*/\1/p" |
    xargs -r .venv/bin/uv pip uninstall --quiet --python .venv/bin/python
fi
echo "$torch" >.venv/torch
.venv/bin/uv pip install --quiet --python .venv/bin/python --require-hashes -r "$lock"
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
rm -rf .venv/cache # before the byte code adds its files
# Compile the byte code now, in parallel, instead of module by module when a process first imports it.
# A quarter of all source is in folders from which little or nothing is ever imported.
.venv/bin/python -m compileall -q -j 0 -x '/site-packages/(.*/tests|transformers/models|ray/rllib|torch/testing/_internal)/' \
  .venv/lib >/dev/null || say "some package could not be byte-compiled (harmless)"
touch .venv/ready
say "done in $((SECONDS - started)) s"
