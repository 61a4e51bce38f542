"""Name a repository in the same way in each of its clones and worktrees."""

import re
from pathlib import Path
from urllib.parse import unquote, urlsplit

from nomad_testkit.files.git.command import Clone

_URL = re.compile(
    r"""(?x) [\w+]+:// (?:[^/]*@)? (?P<host>[^/]*?) (?::\d*)? / (?P<path>[^?\#]*)
    | (?:[^/]*@)? (?P<ssh_host>[^/:]+) : (?P<ssh_path>.*)"""
)


def identity_of(top: Path) -> str:
    """Return the host and path of a repository's remote, or else its first commit; empty if it has neither."""
    visited = []
    while top not in visited:
        visited.append(top)
        clone = Clone(top)
        url = clone.remote_url()
        if not url:
            break
        if address := address_of(url):
            return address
        # The clone of a directory is the same repository as that directory.
        origin = (top / (unquote(urlsplit(url).path) if url.startswith("file://") else url)).resolve()
        top = origin.parent if origin.name == ".git" else origin
        if not (top / ".git").exists() and not (top.is_dir() and Clone(top).remote_url()):
            return str(top).removesuffix(".git")  # a bare repository, or one that is not mounted here
    first = Clone(top).answer("rev-list", "--max-parents=0", "--first-parent", "HEAD")
    return f"repository {first[:12]}" if first else ""


def address_of(url: str) -> str:
    """Return what the URLs of one remote repository have in common, without credentials; empty for a directory.

    >>> address_of("git@Git.example:ops/infra.git"), address_of("https://ci:token@git.example:8443/ops/infra/")
    ('git.example/ops/infra', 'git.example/ops/infra')
    """
    found = _URL.match(url)
    if not found or url.startswith("file://"):
        return ""
    host, path = found["host"] or found["ssh_host"], found["path"] or found["ssh_path"] or ""
    return f"{host}/{path.strip('/').removesuffix('.git')}".lower()
