#!/usr/bin/env bash
# Create .venv with the Python packages of requirements.lock, except FFCV, which tools/ffcv.sh adds where it is needed.
# `make` runs this script on first use, and `make setup` runs it again, which only adds missing packages.
# HARNESS_TORCH chooses the build of torch (docs/install.md), and later calls keep that choice.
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

# Print the entries of requirements.lock whose names match $1. An entry is a line and the indented hashes below it.
lock_with() {
  awk -v names="^($1)==" '/^[^ ]/ { is_named = $0 ~ names } is_named' requirements.lock
}

lock_without() {
  awk -v names="^($1)==" '/^[^ ]/ { is_named = $0 ~ names } !is_named' requirements.lock
}

# Install the chosen torch and torchvision with their CUDA libraries. The arguments are options for uv.
install_torch() {
  local options=(--quiet --python .venv/bin/python --no-deps "$@")
  if [ "$torch" = newest ]; then
    .venv/bin/uv pip install "${options[@]}" --require-hashes -r tools/torch/newest.txt
  elif [ "$torch" = "$locked_torch" ]; then
    lock_with "$torch_packages" | .venv/bin/uv pip install "${options[@]}" --require-hashes -r -
  else
    # The locked versions, from torch's own index. The lock has no hashes for these two files.
    sed -nE 's/^(torch(vision)?==[^ ]+).*/\1+cpu/p' requirements.lock |
      .venv/bin/uv pip install "${options[@]}" --torch-backend cpu -r -
  fi
}

# A running command renews a lease there every few seconds. Its next workers would import half-replaced packages.
if [ -n "$(find .venv/in-use -type f -mmin -2 2>/dev/null)" ]; then
  say "a running command uses .venv, so its packages were not updated; \`make setup\` updates them afterwards" >&2
  exit 0
fi

started=$SECONDS
torch_packages='torch|torchvision|triton|nvidia-.*|cuda-.*'
# The torch of requirements.lock has CUDA only on x86-64 Linux. The driver is not queried, because a login node has none.
case $(uname -sm) in
  'Linux x86_64') builds='cuda12 newest cpu' locked_torch=cuda12 ;;
  Linux*) builds='newest cpu' locked_torch=cpu ;;
  *) builds=cpu locked_torch=cpu ;;
esac
is_available() { [[ " $builds " == *" $1 "* ]]; }
installed_torch=$(cat .venv/torch 2>/dev/null || true)
torch=${builds%% *}
if is_available "$installed_torch"; then
  torch=$installed_torch
fi
torch=${HARNESS_TORCH:-$torch}
is_available "$torch" || fail "HARNESS_TORCH=$torch is not available for $(uname -sm); choose from: $builds"
python=$(find_python) ||
  fail "Python 3.11 to 3.14 with venv is needed (Debian: python3-venv); select one with HARNESS_PYTHON=/path/to/python3.12"
if [ ! -x .venv/bin/python ]; then
  say "creating .venv with $("$python" --version)"
  "$python" -m venv .venv
fi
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
if [ "$torch" = cpu ]; then size='2 GB'; else size='9 GB, most of it CUDA libraries'; fi
say "installing the locked Python packages with HARNESS_TORCH=$torch (about $size)"
download_failed="could not get torch for HARNESS_TORCH=$torch; check the network, or choose from: $builds"
old_packages=$(.venv/bin/uv pip freeze --quiet --python .venv/bin/python | sed -nE "s/^($torch_packages)==.*/\1/p")
if [ "$torch" != "$installed_torch" ] && [ -n "$old_packages" ]; then
  # The libraries for CUDA 12 and 13 are different packages that write the same files, so the old ones must go first.
  # Before that, the new ones go into uv's cache, so that a failed download leaves a working environment.
  if ! install_torch --target .venv/download; then
    rm -rf .venv/download
    fail "$download_failed; .venv is unchanged"
  fi
  rm -rf .venv/download .venv/ready
  xargs .venv/bin/uv pip uninstall --quiet --python .venv/bin/python <<<"$old_packages"
fi
install_torch || fail "$download_failed"
echo "$torch" >.venv/torch
lock_without "$torch_packages|ffcv" |
  .venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --require-hashes -r -
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
# uv compiles no byte code here: a table imports only a fraction of the files.
touch .venv/ready
say "done in $((SECONDS - started)) s"
