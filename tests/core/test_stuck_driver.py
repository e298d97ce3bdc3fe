"""Check that SIGTERM ends a sweep that can run no signal handler, which needs a process of its own."""

import signal
import subprocess
import sys

from harness.core import driver_shutdown

# A blocked alarm stands for a call into Ray, during which Python runs no signal handler.
STUCK_SWEEP = """
import signal, threading
from harness.core import driver_shutdown

driver_shutdown.GRACE_SECONDS = driver_shutdown.DISCONNECT_SECONDS = 0.01
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGALRM})
with driver_shutdown.DriverShutdown() as shutdown:
    shutdown.let_runs_finish(lambda: None, print)
    signal.raise_signal(signal.SIGTERM)
    threading.Event().wait()
"""


def test_sigterm_ends_a_sweep_that_is_stuck_in_a_dead_ray() -> None:
    assert driver_shutdown.GRACE_SECONDS + driver_shutdown.DISCONNECT_SECONDS < 30
    ended = subprocess.run([sys.executable, "-c", STUCK_SWEEP], capture_output=True, check=False, timeout=60)
    assert ended.returncode == 128 + signal.SIGTERM
