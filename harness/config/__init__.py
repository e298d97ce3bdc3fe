"""Derive the settings of each run from YAML files, the profile and command-line overrides.

    options.py, experiment.py   the command line or a file becomes an `Experiment`, with full setting names
    cells.py, custom_rows.py    the experiment becomes cells
    stack.py                    a cell becomes layers: built-in files, method, user's files, cell, overrides
    resolve.py, scaling.py      the layers and the profile become specs
    no_effect.py                a value that affects no spec is refused

docs/design.md gives the rules for settings. This package does not depend on torch, Ray or MLflow.
"""
