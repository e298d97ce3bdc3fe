#!/usr/bin/env bash
# Update requirements.lock from pyproject.toml, and then the files in tools/torch/. Each of these files locks another
# version of torch with its CUDA libraries, which tools/setup.sh can install in place of those in requirements.lock.
# tests/requirements.txt and docs/requirements.txt lock what the tests and `make docs` need in addition.
set -euo pipefail
cd "$(dirname "$0")/.."

resolve() {
  .venv/bin/uv pip compile --quiet --universal --python-version 3.11 --generate-hashes --no-annotate --no-header "$@"
}

resolve pyproject.toml --extra data --extra ffcv --extra cluster --extra tracking --extra postgres --extra transformers \
  --output-file requirements.lock

locked=$(sed -nE 's/^([^ ].*) \\$/\1/p' requirements.lock)
mapfile -t left_out < <(sed -E 's/==.*//; s/^/--no-emit-package=/' <<<"$locked")
resolve pyproject.toml --extra dev --constraint - "${left_out[@]}" --output-file tests/requirements.txt <<<"$locked"

# All other packages keep their versions, and stand only in requirements.lock.
shared=$(sed -nE '/^(torch==|torchvision==|triton==|nvidia-|cuda-)/d; s/^([^ ].*) \\$/\1/p' requirements.lock)
mapfile -t left_out < <(sed -E 's/==.*//; s/^/--no-emit-package=/' <<<"$shared")

# Write tools/torch/$1.txt with a version of torch that meets the requirement $2; further arguments are for uv.
lock_torch() {
  printf '%s\n' "$shared" "$2" |
    resolve pyproject.toml --constraint - --upgrade "${left_out[@]}" --output-file "tools/torch/$1.txt" "${@:3}"
}

lock_torch cuda12 'torch<2.11' # from 2.11, the registry's torch is built for CUDA 13
lock_torch oldest torch --resolution lowest-direct
lock_torch newest torch

resolve --group docs --constraint - "${left_out[@]}" --output-file docs/requirements.txt <<<"$shared"
