"""Make a night's processes import the checkout's packages from its copy, also those from `pip install -e`."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path

_STARTUP = str(Path(__file__).with_name("startup"))


def importing_from(top: Path, copy: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables to set for that."""
    others = environ["PYTHONPATH"].split(os.pathsep) if environ.get("PYTHONPATH") else []
    return {
        "PYTHONPATH": os.pathsep.join([_STARTUP, *(entry for entry in others if entry != _STARTUP)]),
        "_NOMAD_TESTKIT_COPY": json.dumps([str(top), str(copy)]),
    }
