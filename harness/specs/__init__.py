"""Describe runs as plain data, check their settings, and compute their keys; nothing here needs torch."""

from harness.core.paths import PACKAGE_FOLDER
from harness.core.sources import read_sources

# Every process imports the specs along with the code that computes. If the sources were read later, a fix that is
# pulled during a job would be recorded for a run that computed with the old code.
read_sources(PACKAGE_FOLDER)
