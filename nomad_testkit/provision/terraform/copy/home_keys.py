"""Give a copy the run's SSH key where it reads one from an operator's home that this machine does not have."""

import os
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.examples.login_key import public_line
from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.evaluation import UnknownError
from nomad_testkit.hcl.scanning import Statement, code_of, first_argument, rewritten
from nomad_testkit.hcl.syntax import source_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.job_stand_ins import own_modules, rewrite_files
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import redact

PUBLIC_KEY, _PRIVATE_KEY = "operator.pub", "operator"
"""The files in the workspace's folder."""

_CALL = re.compile(r"(?<![\w.])file\(")
_IN_A_HOME = re.compile(r"~|/(root|home|Users)/|[A-Za-z]:[/\\]Users")
_GUARDED = re.compile(r"\b(try|can)\(")
_OF_CONNECTIONS = ("private_key", "bastion_private_key")


def give_home_keys(workspace: Workspace, variables: Mapping[str, Any], key_path: Path) -> list[str]:
    """Rewrite the calls of `file` in a copy whose modules are installed, and return the substitution, if any."""
    replaced: list[str] = []
    own = {module.folder for module in own_modules(workspace)}

    def with_keys(scope: Scope, statement: Statement) -> str:
        if "file(" not in statement.inner:
            return statement.text
        if statement.is_block:
            return statement.with_inner(rewritten(statement.inner, partial(with_keys, scope)))
        text, code = statement.inner, code_of(statement.inner)
        for call in reversed([] if _GUARDED.search(code) else list(_CALL.finditer(code))):
            argument = first_argument(text[call.end() :])
            path = "" if f"fileexists({argument})" in text else _missing_in_a_home(scope, argument)
            if path.endswith(".pub") or (path and statement.name in _OF_CONNECTIONS):
                file = workspace.folder / (PUBLIC_KEY if path.endswith(".pub") else _PRIVATE_KEY)
                write_private(file, f"{public_line(key_path)}\n" if path.endswith(".pub") else key_path.read_text())
                instead = source_of(os.path.relpath(file, workspace.directory))
                text = text[: call.end()] + text[call.end() :].replace(argument, instead, 1)
                replaced.append(path)
        return statement.with_inner(text)

    root = workspace.modules()
    for scope in Scope(root, Inputs(variables, {})).scopes():
        if scope.module.folder in own:
            rewrite_files(scope.module.folder, partial(with_keys, scope))
    return [redact(f"the run's SSH key stands in for {', '.join(sorted({*replaced}))}")] if replaced else []


def _missing_in_a_home(scope: Scope, argument: str) -> str:
    """Return the value of an expression if it is such a path; else empty."""
    try:
        path = scope.value(f"${{{argument.replace('pathexpand(', '(')}}}")
    except UnknownError:
        return ""
    is_missing = isinstance(path, str) and _IN_A_HOME.match(path) and not os.path.exists(os.path.expanduser(path))  # noqa: PTH110, PTH111 - these never raise
    return str(path) if is_missing else ""
