#!/usr/bin/env bash
# Lock the latest release of every package of pyproject.toml in requirements.lock.
# tests/requirements.txt and docs/requirements.txt lock what the tests and `make docs` need in addition, and
# cluster/docker/ray.txt what Ray needs on Kubernetes. tools/torch/cuda12.txt locks a torch for older drivers, which
# tools/setup.sh can install in place of the one in requirements.lock.
set -euo pipefail
cd "$(dirname "$0")/.."

resolve() {
  .venv/bin/uv pip compile --quiet --universal --python-version "$(cat .python-version)" --upgrade \
    --generate-hashes --no-annotate --no-header "$@"
}

# Print the options that keep the requirements $1 out of a lock file.
omit_packages() {
  sed -E 's/==.*//; s/^/--no-emit-package=/' <<<"$1" | xargs
}

# httpcore2 2.19 cannot connect if a timeout exceeds 24 days, so a very large HF_HUB_ETAG_TIMEOUT would break downloads.
resolve pyproject.toml --extra ffcv --extra postgres --extra transformers --constraint - \
  --output-file requirements.lock <<<'httpcore2<2.19'

locked=$(sed -nE 's/^([^ ].*) \\$/\1/p' requirements.lock)
read -ra left_out <<<"$(omit_packages "$locked")"
resolve pyproject.toml --extra dev --constraint - "${left_out[@]}" --output-file tests/requirements.txt <<<"$locked"
resolve - --constraint requirements.lock "${left_out[@]}" --output-file cluster/docker/ray.txt <<<'ray[default]'

# All other packages keep their versions, and appear only in requirements.lock.
shared=$(sed -nE '/^(torch==|torchvision==|triton==|nvidia-|cuda-)/d; s/^([^ ].*) \\$/\1/p' requirements.lock)
read -ra left_out <<<"$(omit_packages "$shared")"

# From 2.11, the registry's torch is built for CUDA 13, which needs driver 580 and has no kernels for a V100.
resolve pyproject.toml --constraint - "${left_out[@]}" --output-file tools/torch/cuda12.txt <<<"$shared"$'\ntorch<2.11'
resolve --group docs --constraint - "${left_out[@]}" --output-file docs/requirements.txt <<<"$shared"
