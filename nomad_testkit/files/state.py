"""Where the state directory is."""

import os
from pathlib import Path

from platformdirs import user_state_path

ENVIRONMENT_VARIABLE = "NOMAD_TESTKIT_STATE"
"""The folder for runs, their journals, SSH keys and history (default: ~/.local/state/nomad-testkit)."""


def state_path() -> Path:
    """Return the folder for what outlives a process: $NOMAD_TESTKIT_STATE, or the user's state folder."""
    named = os.environ.get(ENVIRONMENT_VARIABLE)
    return Path(named).absolute() if named else user_state_path("nomad-testkit")
