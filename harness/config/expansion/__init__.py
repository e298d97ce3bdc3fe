"""Derive the specs of an experiment's runs with a profile: the last stage."""
