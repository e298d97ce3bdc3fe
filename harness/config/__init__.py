"""Derive the settings of each run from YAML files, the profile and command-line overrides.

This package does not depend on torch, Ray or MLflow.

A setting that affects none of a command's runs is an error. There are three reasons why a setting may not affect a run:

- It is inactive: another setting disables it. For example, β = 0 disables the temperature (inactive_settings.py).
- It is unused: the code of a custom method never reads it (unused_settings.py in specs/ and in study/).
- It belongs to another optimizer, objective or encoder. For example, SGD has no LARS trust coefficient.

In the last two cases, unapplied_settings.py removes the setting from the cell, so that the cell keeps its run key.
"""
