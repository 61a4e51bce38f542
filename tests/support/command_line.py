"""The command line, called in this process."""

import json
from importlib.metadata import version
from typing import Any

from click.testing import CliRunner, Result

from nomad_testkit.cli import main
from nomad_testkit.cli.group import INTERRUPTED

WHEEL = f".nomad-testkit/nomad_testkit-{version('nomad-testkit')}-py3-none-any.whl"
"""The copy that `init` writes for CI."""


def call(*arguments: str, interrupted: bool = False) -> Result:
    """Call the command line. Unless the test itself has it `interrupted`, an interrupt also ends pytest."""
    result = CliRunner().invoke(main, arguments)
    if result.exit_code == INTERRUPTED and not interrupted:
        raise KeyboardInterrupt(f"nomad-testkit {arguments[0]} was interrupted")
    return result


def json_answer(*arguments: str, exits: int = 0) -> Any:
    """Call a command with --json, check its exit code, and return its answer."""
    result = call(*arguments, "--json", interrupted=exits == INTERRUPTED)
    assert result.exit_code == exits, result.output
    return json.loads(result.stdout)
