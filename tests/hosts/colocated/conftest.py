"""One small cluster for all tests that leave it healthy; destructive tests deploy their own, in the same cloud."""

import logging
import re
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.eventually import SECONDS
from support.labs.deploying import Deploy, Variant

from nomad_testkit import Cluster, Example
from nomad_testkit.checks import (
    AutopilotHealthy,
    HealthyServers,
    Leader,
    NodesReady,
    NoFailedMembers,
    NotSplit,
    RaftPeers,
    Registered,
    UnitsActive,
)
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.events import JobEvent, listen
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

log = logging.getLogger(__name__)

BUNDLED = "nomad-consul-colocated-cluster"
AGENTS = re.compile(r"/opt/consul/bin/run-consul.*?(?=\n} 2>&1 \| tee)", re.DOTALL)
"""The lines of user data that start the agents."""


@pytest.fixture(scope="session")
def nomad_example() -> Example:
    return Example.load(BUNDLED).replace(num_servers=3, num_clients=2)


@pytest.fixture
def cluster(nomad_cluster: Cluster) -> Iterator[Cluster]:
    """The shared cluster, for a test that breaks and repairs it: what one breaks must not fail another."""
    healthy = (
        *(RaftPeers(3), NotSplit(), Leader(), AutopilotHealthy(), HealthyServers(), NoFailedMembers(), UnitsActive()),
        *(NodesReady(2), Registered("consul", 3), Registered("nomad", 3), Registered("nomad-client", 2)),
    )
    nomad_cluster.require(*healthy, within=SECONDS)
    yield nomad_cluster
    nomad_cluster.require(*healthy, within=SECONDS)


@pytest.fixture
def run_ids() -> list[str]:
    """The runs that `deploy` has made for this test; others may be in the same cloud."""
    return []


@pytest.fixture
def deploy(
    nomad_settings: Settings,
    nomad_target: Target,
    tmp_path_factory: pytest.TempPathFactory,
    run_ids: list[str],
    request: pytest.FixtureRequest,
) -> Deploy:
    """Give a context manager that deploys an example, with other settings if it is given some."""
    assert request.node.get_closest_marker("destructive"), "use the shared cluster, or mark the test destructive"

    def progress(line: str) -> None:
        log.info(line)
        run_ids.extend(re.findall(r"deploying \S+ as (nt-\S+)", line))

    @contextmanager
    def run(example: Example, **settings: Any) -> Iterator[Cluster]:
        own = replace(nomad_settings, artifacts=tmp_path_factory.mktemp("artifacts"), **settings)
        with deployed(own, example, target=nomad_target, progress=progress) as cluster:
            yield cluster

    return run


@pytest.fixture
def variant(tmp_path: Path) -> Variant:
    """Give a function that copies a bundled example with one server, and changes its user data and its variables.

    `first` is run before the agents are started, `instead` takes the place of the lines that start them, and `data`
    that of all user data. `change` is a text in example.toml and what takes its place.
    """

    def make(
        *,
        of: str = BUNDLED,
        group: str = "server",
        first: str = "",
        instead: str | None = None,
        data: bytes | None = None,
        change: tuple[str, str] = ("", ""),
        **variables: Any,
    ) -> Example:
        folder = tmp_path / "example"
        shutil.copytree(Example.load(of).folder, folder)
        script, table = folder / f"user-data-{group}.sh", folder / "example.toml"
        assert change[0] in table.read_text()
        table.write_text(table.read_text().replace(*change, 1))
        (agents,) = AGENTS.findall(script.read_text())
        text = script.read_text().replace(agents, f"{first}\n{agents if instead is None else instead}")
        script.write_bytes(text.encode() if data is None else data)
        return Example.load(folder).replace(**{"num_servers": 1, "num_clients": 0, **variables})

    return make


@pytest.fixture
def rows() -> Iterator[dict[str, JobEvent]]:
    """The latest row of each of a project's jobs, by the name of its file."""
    found: dict[str, JobEvent] = {}

    def hear(event: object) -> None:
        if isinstance(event, JobEvent):
            found[Path(event.file).name.partition(".")[0] or event.job] = event

    stop = listen(hear)
    yield found
    stop()


@pytest.fixture
def flag(nomad_cluster: Cluster) -> Iterator[str]:
    """The path of a file that no client has."""
    yield (path := f"/run/broken-{secrets.token_hex(4)}")
    for host in nomad_cluster.clients:
        host.run(f"rm -f {path}", sudo=True)
