"""Shell scripts that ship beside the modules that run them: their text, their inputs and their output."""

import shlex
from functools import cache
from pathlib import Path

SEPARATOR = "\x1e"
"""ASCII's record separator, which no log contains. A script prints it as \\036 to begin a section."""


@cache
def script(module: str, name: str) -> str:
    """Return the script of this name in the directory of a module, which is given by its ``__file__``."""
    return Path(module).with_name(name).read_text()


def with_variables(script: str, /, **variables: str | int) -> str:
    r"""Return a script that sets some variables first. They are not exported, so its programs do not see them.

    >>> with_variables('ls "$folder"', folder="/my data")
    'folder=\'/my data\'\nls "$folder"'
    """
    assignments = [f"{name}={shlex.quote(str(value))}" for name, value in variables.items()]
    return "\n".join([*assignments, script])


def with_functions(script: str, /, **commands: str) -> str:
    r"""Return a script that defines a function for each of some commands first.

    >>> with_functions("pause", pause="sleep 3")
    'pause() { sleep 3; }\npause'
    """
    definitions = [f"{name}() {{ {command}; }}" for name, command in commands.items()]
    return "\n".join([*definitions, script])


def split_sections(output: str) -> list[tuple[str, str]]:
    """List the heading and the exact text of each section of a script's output."""
    return [part.partition("\n")[::2] for part in output.split(SEPARATOR)[1:]]


def sections(output: str) -> dict[str, str]:
    """Return the stripped text of each section, by its heading."""
    return {heading: text.strip() for heading, text in split_sections(output)}


def parse_properties(output: str) -> dict[str, str]:
    """Parse lines of the form ``NAME=VALUE``, as `systemctl show` prints them. The last value of a name counts."""
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
