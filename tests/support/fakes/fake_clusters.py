"""Fake clusters that only log what the plugin does with them."""

import os

import pytest

# Replaces targets and deployments with fakes that log their calls.
FAKES = """
import os
from contextlib import contextmanager
from pathlib import Path
import pytest
from nomad_testkit.targets.base import OnEc2

LOG = Path(__file__).with_name("log")

def say(line):
    with LOG.open("a") as file:
        file.write(line + "\\n")

class FakeTarget(OnEc2):
    def describe(self):
        return {"name": "fake"}

    def client(self, service):
        return self

    def get_paginator(self, call):
        return self

    def paginate(self, **how):
        return [{"Reservations": []}]

class FakeExample:
    variables = {"num_clients": 1}
    knows_roles = True

    def __init__(self, topology="colocated"):
        from nomad_testkit.examples.roles import Roles

        self.name, self.folder, self.file = topology, Path(topology), Path(topology, "example.toml")
        servers = ("servers",) if topology == "colocated" else ("nomad_servers",)
        self.roles = Roles(("servers",), servers, ("clients",))

    def deployed(self, outputs, roles=None):
        return self

    def with_settings(self, settings):
        return self

# nomad_cluster requests its example first. Most runs have no cluster, so the imports wait until then.
@pytest.fixture(scope="session")
def nomad_example():
    replace()
    return FakeExample()

def replace():
    from nomad_testkit import targets
    from nomad_testkit.deployment import lifecycle
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.examples.roles import Roles

    @contextmanager
    def open_target(settings, *, progress):
        say("open")
        yield FakeTarget()
        say("close")

    @contextmanager
    def attach_target(description, any_release=False):
        yield FakeTarget()

    @contextmanager
    def deployed(settings, example, *, target, progress):
        say("deploy")
        progress("ready after 0.0 s")
        if os.environ.get("FAIL_DEPLOYMENT"):
            from nomad_testkit.errors import BrokenError, Cause, RunEvidence, note_evidence

            error = BrokenError("host i-1: unit consul failed").with_causes([Cause("agent-failed", "consul")])
            note_evidence(error, RunEvidence("nt-1", "/somewhere"))
            raise error
        roles = Roles(("servers",), ("servers",), ("clients",))
        yield Cluster("nt-20260101-abcdef", target, [], roles, "admin", Path("key"), example)
        say("destroy")

    targets.open_target, targets.attach_target, lifecycle.deployed = open_target, attach_target, deployed
"""


def deployments_alone(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolate a pytest run within a test from the settings and state of the outer one."""
    for name in [name for name in os.environ if name.startswith(("NOMAD_TESTKIT_", "PYTEST_XDIST_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(pytester.path / "state"))
    # To load all plugins that are installed takes longer than many of these runs.
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "nomad_testkit.plugin,pytest_rerunfailures,xdist.plugin")


def run(project: pytest.Pytester, *args: str) -> pytest.RunResult:
    """Run pytest to its end."""
    # Named, for a checkout that is only in PYTHONPATH and not installed.
    return project.runpytest_subprocess("-p", "nomad_testkit.plugin", "-p", "no:cacheprovider", *args, timeout=240)


def log(project: pytest.Pytester) -> list[str]:
    """Return the log of targets and clusters."""
    path = project.path / "log"
    return path.read_text().splitlines() if path.exists() else []
