"""Probe jobs suit the clients that a cluster has, and the program of their container image runs."""

import http.client
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.eventually import SECONDS, eventually

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import UsageError, WaitTimeout
from nomad_testkit.jobs.probe_image import program
from nomad_testkit.jobs.probes import probe_job
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

Json = dict[str, Any]


def node(name: str, *drivers: str, **facts: Any) -> Json:
    states = {"exec": {"Healthy": False, "HealthDescription": "no cgroups"}} | {
        one: {"Healthy": True} for one in drivers
    }
    basics = {"ID": name, "Name": name, "Status": "ready", "Datacenter": "east", "NodePool": "default"}
    return {**basics, "Drivers": states, **facts}


def spec_for(*nodes: Json, kind: Any = "http", agents: tuple[str, ...] = ("nomad",), **options: Any) -> Json:
    cluster: Any = SimpleNamespace(
        agents=agents,
        has=lambda *needs: needs == ("dedicated",),
        nomad=SimpleNamespace(get=lambda path, **query: nodes),
        submitted=lambda text, **how: nullcontext(SimpleNamespace(spec=json.loads(text))),
    )
    with probe_job(cluster, kind, within=0, **options) as job:
        return job.spec


@pytest.mark.parametrize(
    ("nodes", "groups"),
    [
        ([node("a", "exec", "raw_exec"), node("b", "exec", "raw_exec")], {"raw_exec": (2, [])}),
        ([node("a", "docker", "raw_exec"), node("b", "docker")], {"docker": (2, [])}),
        (
            [node("a", "exec"), node("b", "docker"), node("c", "docker", "exec")],
            {"exec": (2, []), "docker": (1, ["c"])},
        ),
        ([node("a", "exec"), node("b", "java"), node("c", "raw_exec", Status="down")], {"exec": (1, [])}),
        ([node("a", "exec"), node("b", "raw_exec", Attributes={"os.name": "Microsoft Windows"})], {"exec": (1, [])}),
    ],
)
def test_each_client_gets_one_of_its_drivers(nodes: list[Json], groups: dict[str, tuple[int, list[str]]]) -> None:
    found = {
        group["Tasks"][0]["Driver"]: (
            group["Count"],
            [one["RTarget"] for one in group["Constraints"] if one["Operand"] == "!="],
        )
        for group in spec_for(*nodes, count=None)["TaskGroups"]
    }
    assert found == groups


@pytest.mark.parametrize(("version", "user"), [("1.6.1+ent", "0"), ("1.7.0-rc.1", None)])
def test_a_container_runs_as_root_only_for_an_old_nomad(version: str, user: str | None) -> None:
    (group,) = spec_for(node("a", "docker", Version=version))["TaskGroups"]
    assert group["Tasks"][0].get("User") == user


@pytest.mark.parametrize(("pool", "expected"), [("gpu", "gpu"), ("default", "all")])
def test_it_covers_the_clients_datacenters_and_pools(pool: str, expected: str) -> None:
    spec = spec_for(node("a", "exec", NodePool="gpu"), node("b", "exec", NodePool=pool, Datacenter="west"))
    assert (spec["Datacenters"], spec["NodePool"]) == (["east", "west", "*"], expected)


@pytest.mark.parametrize("agents", [("nomad",), ("consul", "nomad")])
def test_consul_registers_the_service_if_the_cluster_has_it(agents: tuple[str, ...]) -> None:
    (group,) = spec_for(node("a", "exec"), agents=agents)["TaskGroups"]
    assert group["Services"][0]["Provider"] == agents[0]


@pytest.mark.parametrize(
    ("nodes", "cause"),
    [
        ([], "Nomad has no clients"),
        ([node("a")], r"a has no healthy driver \(raw_exec: not detected, exec: no cgroups"),
        (
            [node("a", "java"), node("b", "exec", SchedulingEligibility="ineligible")],
            "a has only java.*b is ineligible",
        ),
    ],
)
def test_a_cluster_that_can_run_no_probe_fails_with_the_cause(nodes: list[Json], cause: str) -> None:
    with pytest.raises(WaitTimeout, match=cause):
        spec_for(*nodes)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"kind": "htp"}, "kind='htp': did you mean http"),
        ({"driver": "qemu"}, "driver='qemu': expected one of docker, exec"),
        ({"provider": "etcd"}, "provider='etcd': expected one of consul, nomad"),
        ({"count": 0}, "count=0: expected an integer of 1 or more"),
    ],
)
def test_bad_options_are_refused(options: Json, error: str) -> None:
    with pytest.raises(UsageError, match=error):
        spec_for(node("a", "exec"), **options)


@contextmanager
def running(kind: str, folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Start the image's program, and read its message."""
    made = program(kind, "grüß dich", machine_architecture(), ip="127.0.0.1", port=0, log=str(folder / "log"))
    (file := folder / "probe").write_bytes(made)
    file.chmod(0o755)
    with subprocess.Popen([file], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, encoding="utf-8") as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "grüß dich\n"
            yield process
        finally:
            process.kill()


def test_the_batch_program_exits(tmp_path: Path) -> None:
    with running("batch", tmp_path) as process:
        assert process.wait(SECONDS) == 0


def test_the_batch_program_waits_until_its_output_is_logged(tmp_path: Path) -> None:
    (tmp_path / "log").touch()
    with running("batch", tmp_path) as process:

        def sleeps() -> int:
            assert process.poll() is None
            status = Path(f"/proc/{process.pid}/status").read_text()
            return int(status.partition("\nvoluntary_ctxt_switches:")[2].split()[0])

        first = sleeps()
        eventually("more looks at the log", sleeps, lambda count: count > first + 2)
        (tmp_path / "log").write_text("logged")
        assert process.wait(SECONDS) == 0


def test_the_service_program_sleeps(tmp_path: Path) -> None:
    with running("service", tmp_path) as process:

        def state() -> Ok[None] | Pending:
            stat = Path(f"/proc/{process.pid}/stat").read_text()
            return Ok(None) if ") S " in stat else Pending(stat)

        wait_until("its sleep", state, deadline=Deadline.after(SECONDS))


def test_the_http_program_answers_each_request(tmp_path: Path) -> None:
    with running("http", tmp_path) as process:

        def listening() -> Ok[int] | Pending:
            files = {str(link.readlink()) for link in Path(f"/proc/{process.pid}/fd").iterdir()}
            rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
            ports = [int(row[1].partition(":")[2], 16) for row in rows if f"socket:[{row[9]}]" in files]
            return Ok(ports[0]) if ports else Pending("no socket")

        port = wait_until("its port", listening, deadline=Deadline.after(SECONDS))
        for _ in range(3):
            with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=SECONDS)) as connection:
                connection.request("GET", "/")
                response = connection.getresponse()
                assert (response.status, response.read().decode()) == (200, "grüß dich\n")


def test_a_spread_service_waits_until_every_client_has_found_consul() -> None:
    looks = iter([{}, {"consul.version": "1.16.3"}])
    cluster: Any = SimpleNamespace(
        agents=("consul", "nomad"),
        has=lambda *needs: True,
        nomad=SimpleNamespace(
            get=lambda path, **query: [node("a", "exec")], node=lambda name: node(name, Attributes=next(looks))
        ),
        submitted=lambda text, **how: nullcontext(list(looks)),
    )
    unseen: Any
    with probe_job(cluster, "http", count=None) as unseen:
        assert unseen == []
