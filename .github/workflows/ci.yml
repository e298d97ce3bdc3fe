# Runs the checks and tests of .ci/run, and builds the documentation. It uses no secret and publishes nothing.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90 # .ci/run has taken 22 minutes on two cores of an AMD EPYC
    env:
      HARNESS_CHROMIUM: google-chrome # on this image, AppArmor keeps Chromium from starting its sandbox
    steps:
      # A runner promises 14 GB of disk. .venv takes 9, and OpenCV, LaTeX and the files of the tests come on top.
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - name: Check and test
        run: .ci/run

  # Apple silicon, on the CPU and without FFCV.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - name: Make a short table
        run: make table5b CELL=byol ARGS='--set schedule.epochs=2 evaluate.epochs=2'
      - name: Test the arithmetic and the loader
        run: |
          make .venv/dev
          .venv/bin/python -m pytest -m 'not (slow or soak)' tests/methods tests/data/loading

  # Unlike .ci/run, this job leaves the choice of torch to make, so it tests the CPU build that a laptop gets.
  docs:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - name: Build the site
        run: make docs
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: site
          path: build/site
          if-no-files-found: error
          retention-days: 14
