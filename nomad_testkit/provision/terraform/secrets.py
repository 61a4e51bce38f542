"""The sensitive values of a run that Terraform applied, for processes that open the run later.

They are read from the run's copy of the configuration, so values of tfvars files are stored nowhere else.
"""

import contextlib
import functools
import json
from pathlib import Path

from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.module_tree import source_files
from nomad_testkit.provision.terraform.variables.tfvars import tfvars_files
from nomad_testkit.redaction import remember

FOLDER = "terraform"
"""In a run's folder."""
NOTE = "workspace.json"


def remember_secrets(run_folder: Path) -> list[str]:
    """Mask the values of a run's sensitive variables in this process, and return them; never raise."""
    secrets: list[str] = []
    # A run that is damaged, or is just being removed, is reported by the code that needs its workspace.
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError, ExampleError):
        note = json.loads((run_folder / FOLDER / NOTE).read_text())
        directory = run_folder / FOLDER / note["directory"]
        secrets += map(str, note.get("secrets", ()))
        secrets += _in_tfvars(directory)
    with contextlib.suppress(OSError):  # an output that is not sensitive may be a token
        remember(*(path.read_text() for path in run_folder.glob("secrets/*.token")))
    remember(*secrets)
    return secrets


@functools.cache
def _in_tfvars(directory: Path) -> tuple[str, ...]:
    # Parsing takes a second, which every command would spend.
    if not tfvars_files(directory) or not any(b"sensitive" in file.read_bytes() for file in source_files(directory)):
        return ()
    return tuple(Configuration.read(directory).secrets({}))
