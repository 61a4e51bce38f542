"""Record the calls that boto3 clients make, and make a run that makes more of them."""

import functools
import shutil
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit import Example
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_MORE_INPUTS = {
    # A volume that outlives its instance has to be deleted by the sweep.
    "servers": "root_volume_delete_on_termination = false\nenabled_metrics = ['GroupDesiredCapacity']\n",
    "clients": "allow_outbound_cidr_blocks = ['172.31.0.0/16']\n",
}


def busy_example(folder: Path) -> Example:
    """Copy the colocated example to a folder, with inputs that cause more calls."""
    copy = folder / "busy"
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, copy)
    file = copy / "example.toml"
    for group, inputs in _MORE_INPUTS.items():
        table = f"[groups.{group}.inputs]\n"
        assert table in file.read_text()
        file.write_text(file.read_text().replace(table, table + inputs))
    return Example.load(copy)


def note_calls(target: EmbeddedTarget, monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Return a set to which each call through the target's clients is added, as ``ec2:DescribeInstances``."""
    calls, client = set[str](), target.client
    monkeypatch.setattr(target, "client", functools.cache(lambda service: noting(client(service), calls)))
    return calls


def noting(client: Any, calls: set[str]) -> Any:
    """Make a client add each of its calls to a set, and return the client."""

    def note(model: Any, **_: Any) -> None:
        calls.add(f"{model.service_model.signing_name}:{model.name}".replace("tagging:", "tag:"))

    client.meta.events.register("before-call", note)
    return client
