"""Describe runs as plain data, check their settings, and compute their keys; nothing here needs torch."""

from harness.core.paths import PACKAGE_FOLDER
from harness.core.sources import read_sources

# Every process imports the specs together with the training code, so read the sources now. Otherwise, a `git pull`
# during a job would record the new code for a run that used the old code.
read_sources(PACKAGE_FOLDER)
