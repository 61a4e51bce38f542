"""Fetch a commit that a clone is missing, and leave the clone as it is."""

import os
from pathlib import Path

from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.files.git.command import Clone, git

_OF_TRANSPORTS = r"^(http\.|url\.|credential\.|protocol\.|ssh\.|core\.(sshcommand|askpass|gitproxy)$)"
"""The keys by which a clone reaches its remote, such as the token that CI has left."""


def with_fetched(clone: Clone, commit: str, scratch: Path) -> Clone:
    """Fetch a commit into a new repository in `scratch`, and return the clone with its objects. Raise TestkitError.

    A fetch into the clone itself would change how shallow it is, and under sudo leave files of root in it.
    """
    url = clone.remote_url()
    if not url:
        raise TestkitError(f"this clone does not have the commit {commit[:12]}, and has no remote")
    hashes = clone.git("rev-parse", "--show-object-format").strip()
    git(scratch, "init", "--quiet", "--bare", "--template=", f"--object-format={hashes}", "fetched")

    # In the environment, a token reaches neither a file nor a command line.
    config = [*clone.config("--local", "--includes", "--get-regexp", _OF_TRANSPORTS), ("remote.origin.url", url)]
    first = int(os.environ.get("GIT_CONFIG_COUNT") or 0)
    env = {"GIT_DIR": str(scratch / "fetched"), "GIT_CONFIG_COUNT": str(first + len(config))}
    for number, (key, value) in enumerate(config, first):
        env |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
    try:
        git(clone.top, "fetch", "--quiet", "--depth=1", "--no-tags", "--no-auto-gc", "origin", commit, env=env)
    except TestkitError as error:
        why = headline(error).rpartition("fatal: ")[2]
        raise TestkitError(f"this clone does not have the commit {commit[:12]}, and cannot fetch it: {why}") from error
    return clone.having(GIT_ALTERNATE_OBJECT_DIRECTORIES=scratch / "fetched/objects")
