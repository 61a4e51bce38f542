"""Hand values and commands to a shell script that runs on a host."""

from __future__ import annotations

import shlex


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
