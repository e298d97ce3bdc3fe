"""Derive the settings of each run from YAML files, the profile and command-line overrides, in three stages.

    settings/     names of settings, recipes, views and profiles
    experiment/   the command line or a file becomes an `Experiment`, and the experiment becomes cells
    expansion/    each cell becomes layers, the layers and the profile become specs, and unused values are refused

saving.py saves experiments. docs/design.md gives the rules. This package does not depend on torch, Ray or MLflow.
"""
