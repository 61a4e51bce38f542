"""A run in moto's account, as `up` leaves it: two servers and a client, without real hosts."""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit import targets
from nomad_testkit.errors import Ec2Error
from nomad_testkit.examples.example import Example
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG
from nomad_testkit.targets.base import OnEc2, instances
from nomad_testkit.targets.network import Instance
from support.fakes import moto_account
from support.fakes.moto_account import make_client

HERE = {"name": "embedded", "endpoint_url": "http://127.31.255.1", "state_dir": "/run/cloud-0"}
EXAMPLE = "nomad-consul-colocated-cluster"


class AccountTarget(OnEc2):
    """moto's account as a target."""

    name = "embedded"
    is_real_account = False
    region = "us-east-1"
    gone = False
    ended = 0
    teardown_seconds = 120.0
    here: Mapping[str, Any] = HERE

    @contextmanager
    def attach(self, description: Mapping[str, Any], any_release: bool = False) -> Iterator[AccountTarget]:
        if self.gone:
            raise Ec2Error("no embedded cloud is at /run/cloud-0")
        assert description == self.here
        yield self

    def client(self, service: str) -> Any:
        return make_client(service)

    def address(self, instance: Instance) -> str:
        return "127.31." + ".".join(instance.private_ip.split(".")[2:])

    def console(self, instance: Any) -> str:
        return ""

    def lost(self) -> None:
        return None

    def end(self) -> None:
        self.ended += 1

    def describe(self) -> Mapping[str, Any]:
        return self.here


@contextmanager
def account_of_its_own(monkeypatch: pytest.MonkeyPatch, folder: Path) -> Iterator[AccountTarget]:
    """Replace every target with moto's account, and this machine's runs and cache with a folder."""
    for name in [name for name in os.environ if name.startswith(("NOMAD_", "CONSUL_", "AWS_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(folder))
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(folder / "cache"))
    made = AccountTarget()
    monkeypatch.setattr(targets, "attach_target", made.attach)
    with moto_account.moto_account(monkeypatch):
        yield made


def launch(run: Run, group: str) -> str:
    """Launch an instance of a run; return its id."""
    return moto_account.launch(make_client, {RUN_TAG: run.run_id, GROUP_TAG: group})[0]


def left_up(name: str = "", **facts: Any) -> Run:
    """Create a run that looks deployed and left up."""
    run = Run.new(name)
    for group in ("clients", "servers", "servers"):
        launch(run, group)
    hosts = instances(make_client, run.run_id)
    run.note(
        {
            "run_id": run.run_id,
            "target": HERE,
            "hosts": [{"address": AccountTarget().address(host), "ssh_port": 22, **asdict(host)} for host in hosts],
            "roles": {"consul_servers": ["servers"], "nomad_servers": ["servers"], "nomad_clients": ["clients"]},
            "ssh_user": "admin",
            "key_path": str(run.key_path),
            "secrets_path": None,
            "outputs": {},
            "timings": {},
            "example": Example.load(EXAMPLE).replace(num_servers=3, num_clients=1).describe(),
            "kept": True,
            **facts,
        }
    )
    return run
