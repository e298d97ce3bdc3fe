#!/usr/bin/env bash
# Create .venv from requirements.lock: install the system packages that FFCV is compiled against, then the locked Python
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

# Install the Debian packages that FFCV needs. If this user may not install packages, the setup continues without FFCV.
install_for_ffcv() {
  local packages command
  packages=$(missing_for_ffcv | xargs)
  [ -n "$packages" ] || return 0
  command="apt-get update && apt-get install -y --no-install-recommends $packages"
  if ! command -v apt-get >/dev/null; then
    say "going on without FFCV, which needs what Debian calls $packages; install that and run \`make setup\` again to have it"
    return 1
  fi
  local as_root=()
  [ "$(id -u)" = 0 ] || as_root=(sudo -n)
  if ! "${as_root[@]}" true 2>/dev/null; then
    say "going on without FFCV; to have it, ask for: sudo bash -c '$command', and run \`make setup\` again"
    return 1
  fi
  say "installing $packages"
  if ! "${as_root[@]}" bash -c "export DEBIAN_FRONTEND=noninteractive; $command" >.venv/apt.log 2>&1; then
    say "going on without FFCV: apt-get failed, see .venv/apt.log"
    return 1
  fi
}

# Succeed if nvidia-smi reports, for some GPU, a value of the property $1 that is below $2.
some_gpu_is_below() {
  { nvidia-smi --query-gpu="$1" --format=csv,noheader 2>/dev/null || true; } |
    awk -v limit="$2" '/^[0-9]/ && $1 + 0 < limit { found = 1 } END { exit !found }'
}

# Print which torch to install: `cuda13`, which is that of requirements.lock, or the name of a file in tools/torch/.
# Another choice than the default is kept, because the next setup may run on a login node that has no driver.
choose_torch() {
  if [ -n "${HARNESS_TORCH:-}" ]; then
    echo "$HARNESS_TORCH"
  elif [ "$installed_torch" != cuda13 ]; then
    echo "$installed_torch"
  elif some_gpu_is_below driver_version 580 || some_gpu_is_below compute_cap 7.5; then
    echo cuda12 # CUDA 13 needs driver 580, and has no kernels for a V100
  else
    echo cuda13
  fi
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
installed_torch=$(cat .venv/torch 2>/dev/null || echo cuda13)
torch=$(choose_torch)
[ "$torch" = cuda13 ] || [ -f "tools/torch/$torch.txt" ] ||
  fail "HARNESS_TORCH=$torch is unknown; use cuda13, cuda12, oldest or newest"
if some_gpu_is_below driver_version 525; then
  say "no supported torch can use the GPUs of this machine; install NVIDIA's driver 525 or later"
fi
python=$(find_python) ||
  fail "Python 3.11 to 3.14 with venv is needed (Debian: python3-venv); name one with HARNESS_PYTHON=/path/to/python3.12"
if [ ! -x .venv/bin/python ]; then
  say "creating .venv with $("$python" --version)"
  "$python" -m venv .venv
fi
left_out=
if [ -n "${HARNESS_WITHOUT_FFCV:-}" ] || ! install_for_ffcv; then
  left_out=ffcv
fi
lock=.venv/installed.lock
if [ "$torch" = cuda13 ]; then
  lock_without "${left_out:-none}" >"$lock"
else
  lock_without "$torch_packages${left_out:+|$left_out}" | cat - "tools/torch/$torch.txt" >"$lock"
fi
say "installing the locked Python packages with HARNESS_TORCH=$torch (torch brings several GB)"
.venv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r tools/uv.txt
if [ "$torch" != "$installed_torch" ]; then
  # The libraries for CUDA 12 and 13 are different packages that write the same files, so the old ones must go first.
  rm -f .venv/ready
  .venv/bin/uv pip freeze --python .venv/bin/python | sed -nE "s/^($torch_packages)==.*/\1/p" |
    xargs -r .venv/bin/uv pip uninstall --quiet --python .venv/bin/python
fi
echo "$torch" >.venv/torch
export UV_BUILD_CONSTRAINT=requirements.lock # also check the hashes of packages that build others, such as setuptools
.venv/bin/uv pip install --quiet --python .venv/bin/python --require-hashes -r "$lock"
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
# Compile all byte code now, in parallel, instead of module by module when a process first imports it.
.venv/bin/python -m compileall -q -j 0 .venv/lib >/dev/null || say "some package could not be byte-compiled (harmless)"
touch .venv/ready
say "done in $((SECONDS - started)) s"
