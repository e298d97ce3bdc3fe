"""Find out what the installed version of torch can do."""

from __future__ import annotations

import torch
from torch.utils import backend_registration

CAN_SIMULATE = not torch.cuda.is_available() and hasattr(backend_registration, "_DummyBackendModule")
NO_SIMULATION = "the simulated accelerator needs a machine without a GPU, and a torch with backends written in Python"
