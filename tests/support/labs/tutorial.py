"""The tutorial's repository, for tests of whole nights."""

import os
from pathlib import Path

from nomad_testkit.downloads.cache import Cache
from support.documents import DOCS, blocks
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror


def write_tutorial(folder: Path, docs: Path = DOCS) -> None:
    """Write the files that the tutorial tells its reader to save."""
    for block in blocks(docs / "tutorial.md"):
        if name := block.notes.get("file"):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(block.text)


def with_opentofu(folder: Path) -> dict[str, str]:
    """Return the variables with which a night finds OpenTofu and the AWS provider; `folder` gets a file."""
    return {
        "PATH": f"{get_opentofu(Cache(), print).parent}:{os.environ['PATH']}",
        "TF_CLI_CONFIG_FILE": str(cli_configuration(get_provider_mirror(Cache(), print), folder)),
    }
