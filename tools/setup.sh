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

started=$SECONDS
python=$(find_python) ||
  fail "Python 3.11 to 3.14 with venv is needed (Debian: python3-venv); name one with HARNESS_PYTHON=/path/to/python3.12"
if [ ! -x .venv/bin/python ]; then
  say "creating .venv with $("$python" --version)"
  "$python" -m venv .venv
fi
lock=requirements.lock
if [ -n "${HARNESS_WITHOUT_FFCV:-}" ] || ! install_for_ffcv; then
  lock=.venv/without-ffcv.lock # without the entry of FFCV, which is its line and the indented hashes below
  awk '/^[^ ]/ { left_out = /^ffcv==/ } !left_out' requirements.lock >"$lock"
fi
say "installing the locked Python packages (torch brings 4.6 GB)"
.venv/bin/python -m pip install --quiet --disable-pip-version-check --require-hashes -r tools/uv.txt
export UV_BUILD_CONSTRAINT=requirements.lock # also check the hashes of packages that build others, such as setuptools
.venv/bin/uv pip install --quiet --python .venv/bin/python --require-hashes -r "$lock"
.venv/bin/uv pip install --quiet --python .venv/bin/python --no-deps --editable .
# Compile all byte code now, in parallel, instead of module by module when a process first imports it.
.venv/bin/python -m compileall -q -j 0 .venv/lib >/dev/null || say "some package could not be byte-compiled (harmless)"
touch .venv/ready
say "done in $((SECONDS - started)) s"
