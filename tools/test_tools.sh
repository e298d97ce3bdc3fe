#!/usr/bin/env bash
# Install the programs that some tests need: a headless Chromium for the HTML page, LaTeX for the tables, PostgreSQL for
# MLflow, and a C compiler for the mock CUDA runtime. `make test-rest` and `make soak` first run this script. Tests are skipped if
# their program is missing.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf 'test tools: %s\n' "$*"; }
packages=()
[ -n "${HARNESS_CHROMIUM:-}" ] || command -v chromium-headless-shell chromium chromium-browser google-chrome >/dev/null ||
  packages+=(chromium-headless-shell)
# a minimal TeX has pdflatex, but not the packages that the tables need
kpsewhich threeparttable.sty >/dev/null 2>&1 || packages+=(texlive-latex-extra)
compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || command -v initdb >/dev/null || packages+=(postgresql)
cc -E - <<<'#include <stdio.h>' >/dev/null 2>&1 || packages+=(gcc libc6-dev)
command="apt-get update && apt-get install -y --no-install-recommends ${packages[*]:-}"
if [ ${#packages[@]} -gt 0 ]; then
  as_root=()
  [ "$(id -u)" = 0 ] || as_root=(sudo -n)
  if ! command -v apt-get >/dev/null || ! "${as_root[@]}" true 2>/dev/null; then
    say "${packages[*]}: missing, so some tests will be skipped; to install: sudo bash -c '$command'"
  else
    say "installing ${packages[*]}"
    "${as_root[@]}" bash -c "export DEBIAN_FRONTEND=noninteractive; $command" >.venv/test_tools.log 2>&1 ||
      say "apt-get failed, see .venv/test_tools.log; tests that need ${packages[*]} will be skipped"
  fi
fi
touch .venv/test_tools
