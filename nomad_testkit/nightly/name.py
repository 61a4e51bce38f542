"""The name under which a project's nights are stored. Nights of one name delete each other's AMIs."""

import re
from pathlib import Path

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.files.git.command import repository_of
from nomad_testkit.files.git.identity import identity_of

NAME = re.compile(r"[\w .:/=+@-]{1,128}")
"""What the value of a tag may have in every service of AWS."""


def default_name(folder: Path) -> str:
    """Return the repository and the project's directory in it, such as ``git.example/ops/infra//nomad``.

    Without a repository or a commit, only the directory's absolute path tells projects apart.
    """
    top = repository_of(folder)
    if top and (identity := identity_of(top)):
        name = identity if folder == top else f"{identity}//{folder.relative_to(top)}"
        return name if NAME.fullmatch(name) else _with_checksum(name, of=name)
    return _with_checksum(folder.name, of=str(folder))


def directory_name(folder: Path) -> str:
    """Return the default name up to release 0.10."""
    return _valid_part(folder.name)[:128] or "default"


def _with_checksum(text: str, *, of: str) -> str:
    return f"{_valid_part(text)[-100:]} {checksum(ascii(of), 12)}".strip()


def _valid_part(text: str) -> str:
    return "".join(NAME.findall(text))
