#!/usr/bin/env bash
# Install the project's Python from conda-forge into a bare system for tests.
#   tools/add_python.sh ROOT     ROOT is the system's root directory
set -euo pipefail
root=$1
version=$(cat "$(dirname "$0")/../.python-version")

micromamba create --yes --quiet --always-copy --override-channels --channel conda-forge \
  --prefix "$root/opt/python" --relocate-prefix /opt/python "python=$version" >/dev/null
ln --symbolic "/opt/python/bin/python$version" "$root/usr/local/bin"
