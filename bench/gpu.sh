#!/usr/bin/env bash
# Measure the speed of training steps on one GPU, in under eight minutes: `bench/gpu.sh FOLDER` in the checkout. The
# script needs Python 3.14, torch and torchvision. For comparisons, it installs bench/requirements.txt into .venv/bench if
# it can. The most important measurements come first, because the rest are skipped when time runs out.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
folder=${1:?where the JSON files go}
mkdir -p "$folder"
python=$(command -v .venv/bin/python || command -v python3.14) || { echo "bench/gpu.sh: needs Python 3.14" >&2; exit 2; }
end=$((SECONDS + 460))

[ -d .venv/bench/lightly ] ||
  timeout 30 "$python" -m pip install --quiet --target .venv/bench --no-deps --require-hashes -r bench/requirements.txt ||
  echo "bench/gpu.sh: bench/requirements.txt cannot be installed, so some results may be left out" >&2
export PYTHONPATH=$PWD/.venv/bench${PYTHONPATH:+:$PYTHONPATH}

# Arguments: the name of the JSON file, then the options of bench/step.py. Earlier results are kept if time runs out.
measure() {
  [ $((end - SECONDS)) -gt 20 ] || { echo "bench/gpu.sh: no time is left for $1" >&2; return; }
  timeout $((end - SECONDS)) "$python" -W ignore -m bench.step --turns 3 --seconds 0.5 --json "$folder/$1.json" "${@:2}" ||
    echo "bench/gpu.sh: $1 failed or timed out" >&2
}
measure compared --encoder resnet50 --batch 256 --feed
measure resnet18 --encoder resnet18 --size 96 --batch 512 --feed
measure batch --encoder resnet50 --batch 512 1024 128 --alone
measure precision --encoder resnet50 --batch 256 --alone --precision tf32 float32
"$python" - "$folder" <<'PYTHON'
import json
import pathlib
import sys

found = [one for file in pathlib.Path(sys.argv[1]).glob("*.json") for one in json.loads(file.read_text())["results"]]
for one in sorted(found, key=lambda one: -one["images_per_s"]["harness"]):
    print(f"{one['images_per_s']['harness']:10.1f} images/s  {one['network']}")
PYTHON
