"""Follow the remedies that `init` prints, word for word."""

import json
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

_PLACE = re.compile(
    r"(?P<verb>create|add to|set in|replace) (?:(?P<key>\w+) in )?(?P<file>\S+\.(?:ini|toml|tfvars|tf|hcl|json))"
)
_COMMAND = re.compile(r"(export|mkdir|ssh-keygen) ")
_PRINT_ENVIRONMENT = f"{sys.executable} -c 'import json, os; print(json.dumps(dict(os.environ)))'"


def paste(obstacle: Any, monkeypatch: pytest.MonkeyPatch, shell: str = "sh") -> None:
    """Paste lines into their files and run commands in a shell; of alternatives, the first that is such."""
    done = False
    for remedy in (one for one in obstacle["remedies"] if one["lines"]):
        if done and remedy["action"].startswith("or"):
            continue
        if _COMMAND.match(remedy["lines"][0]):
            _run(remedy["lines"], shell, monkeypatch)
            done = True
        elif place := _PLACE.search(remedy["action"]):
            _edit(Path(place["file"]), place["verb"], place["key"], remedy)
            done = True


def _run(lines: Sequence[str], shell: str, monkeypatch: pytest.MonkeyPatch) -> None:
    script = "\n".join([*lines, _PRINT_ENVIRONMENT])
    exported = json.loads(
        subprocess.run([shell, "-e"], input=script, text=True, check=True, capture_output=True).stdout
    )
    for name in (name for name in exported if name.startswith(("TF_VAR_", "PKR_VAR_", "NOMAD_VAR_"))):
        monkeypatch.setenv(name, exported[name])


def _edit(file: Path, verb: str, key: str | None, remedy: Any) -> None:
    assert file.exists() != (verb == "create"), remedy
    file.parent.mkdir(parents=True, exist_ok=True)
    old, new = file.read_text().splitlines() if file.exists() else [], remedy["lines"]
    if "by now" in remedy["action"] and any(line.startswith(f"{new[0].split()[0]} =") for line in old):
        key = new[0].split()[0]
        verb, new = ("replace", new) if "replace it" in remedy["action"] else (verb, new[1:])
    if key is None:
        old += new
    else:
        (number,) = (number for number, line in enumerate(old) if line.startswith(f"{key} ="))
        old[number if verb == "replace" else number + 1 : number + 1] = new
    file.write_text("\n".join([*old, ""]))
