#!/usr/bin/env bash
# Create .venv with the Python packages of requirements.lock, except FFCV, which tools/ffcv.sh adds where it is needed.
# `make` runs this script on first use, and `make setup` runs it again, which only adds missing packages.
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
lock=.venv/installed.lock
if [ "$torch" = cuda12 ]; then
  lock_without ffcv >"$lock"
else
  lock_without "$torch_packages|ffcv" | cat - tools/torch/newest.txt >"$lock"
fi
say "installing the locked Python packages with HARNESS_TORCH=$torch (about 9 GB, most of it torch)"
if [ "$torch" != "$installed_torch" ]; then
  # The libraries for CUDA 12 and 13 are different packages that write the same files, so the old ones must go first.
  rm -f .venv/ready
  .venv/bin/uv pip freeze --python .venv/bin/python | sed -nE "s/^($torch_packages)==.*/\1/p" |
    xargs -r .venv/bin/uv pip uninstall --quiet --python .venv/bin/python
fi
echo "$torch" >.venv/torch
.venv/bin/uv pip install --quiet --python .venv/bin/python --require-hashes -r "$lock"
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
# uv compiles no byte code here: a table imports only a fraction of the files.
touch .venv/ready
say "done in $((SECONDS - started)) s"
