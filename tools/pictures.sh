#!/usr/bin/env bash
# Make the README's two pictures from the recorded runs on CIFAR-10. This needs LaTeX and Chromium, which
# `make test-all` installs, and pdftoppm (Debian: poppler-utils).
set -euo pipefail
cd "$(dirname "$0")/.."
pictures=$PWD/docs/pictures built=$PWD/tables/built/cpu-evening-from-cpu-evening
.venv/bin/harness report --profile cpu-evening --seeds 1 --from docs/results/cpu-evening.json.gz >/dev/null

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"
cat >paper.tex <<'LATEX'
\documentclass{article}
\usepackage[paperwidth=13.2cm,paperheight=8.8cm,margin=3mm]{geometry}
\usepackage{booktabs,amssymb,graphicx}
\pagestyle{empty}
\begin{document}\input{table5b}\end{document}
LATEX
TEXINPUTS=$built: pdflatex -halt-on-error paper.tex >/dev/null
pdftoppm -png -gray -singlefile -scale-to 1200 paper.pdf "$pictures/table"
"${HARNESS_CHROMIUM:-chromium-headless-shell}" --headless --no-sandbox --hide-scrollbars --window-size=1200,800 \
  --screenshot="$pictures/page.png" "file://$built/index.html"
