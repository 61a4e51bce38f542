"""Search the files of a stored AMI for baked secrets, without a host.

Releases up to 0.10 did not record a waived finding, so this decides whether their AMIs may go into CI's cache.
"""

import os
import re
from collections.abc import Iterator
from fnmatch import fnmatch
from itertools import batched
from pathlib import Path

from nomad_testkit.amis.inspection.baked_in import HARMLESS, LIBRARIES, NO_SECRETS, SEARCHED, STATE, has_setting
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.errors import ImageError
from nomad_testkit.programs import complete
from nomad_testkit.redaction.formats import IMAGE, SAMPLES, formats

_OF_AN_AGENT = re.compile(r"(?!/var/lib/(docker|containerd)/|/usr/share/).*(nomad|consul)", re.IGNORECASE)
"""Only a host can tell which files its agents read, so their paths have to."""
_LARGEST = 4 << 20
_BATCH = 1000


def secret_files(root: Path) -> list[str]:
    """List the paths in an image that have a secret. Raise ImageError and OSError."""
    files = list(_regular_files(root))
    found = {
        path for path in files for pattern, what in STATE.items() if what not in NO_SECRETS and fnmatch(path, pattern)
    }
    of_agents = [path for path in files if _OF_AN_AGENT.match(path)]
    configurations = [path for path in of_agents if path.endswith((".hcl", ".json"))]
    found |= {path for path in configurations if has_setting(ImageRoot(root).text(path[1:]), "a token")}

    below = tuple(f"{folder}/" for folder in SEARCHED)
    searched = {*of_agents, *(path for path in files if path.startswith(below))}
    texts = [path for path in searched if (root / path[1:]).stat().st_size < _LARGEST]
    texts = [path for path in texts if not any(fnmatch(path, harmless) for harmless in HARMLESS)]
    for batch in batched(texts, _BATCH, strict=False):
        found.update(_matching(root, list(batch)))
    return sorted(found)


def _regular_files(root: Path) -> Iterator[str]:
    """No link is followed: an absolute one leads to this machine's files."""
    for folder, folders, names in os.walk(root):
        folders[:] = [name for name in folders if name not in LIBRARIES]
        for file in (Path(folder, name) for name in names):
            if not file.is_symlink() and file.is_file() and not any(fnmatch(file.name, one) for one in LIBRARIES):
                yield f"/{file.relative_to(root)}"


def _matching(root: Path, paths: list[str]) -> Iterator[str]:
    pattern = "|".join(formats(IMAGE).values())
    grep = ("env", "LC_ALL=C", "grep", "-IHoZE", pattern)
    ended = complete(*grep, *(f".{path}" for path in paths), error=ImageError, cwd=root)
    if ended.returncode > 1:
        raise ImageError(f"{root} cannot be searched for secrets: {ended.stderr.strip()[-500:]}")
    for path, _, match in (line.partition("\0") for line in ended.stdout.split("\n") if line):
        if not re.search(SAMPLES[IMAGE], match):
            yield path.removeprefix(".")
