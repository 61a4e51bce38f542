"""Let `tox -e NAME` run a suite of tests/suites.toml, without an environment for each in `tox list`."""

import sys
import tomllib
from pathlib import Path

from tox.plugin import impl


@impl
def tox_extend_envs() -> list[str]:
    """Return the suites that the command line names."""
    suites = tomllib.loads((Path(__file__).parent / "tests/suites.toml").read_text())
    named = {name for word in sys.argv[1:] for name in word.removeprefix("-e").split(",")}
    return [name for name in suites if name in named]
