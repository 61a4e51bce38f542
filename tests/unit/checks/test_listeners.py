"""Why an allocation's port refuses connections, and its look-alikes."""

from typing import Any

import pytest

from nomad_testkit.checks.listeners import network_mistakes, on_loopback_only
from nomad_testkit.jobs.ports import Port


@pytest.mark.parametrize(
    ("mode", "tasks", "expected"),
    [
        ("bridge", [{"network_mode": "bridge"}], "remove network_mode"),
        ("bridge", [{}], ""),
        ("", [{}], 'add ports = ["http"]'),
        ("host", [{}, {"ports": ["http"]}], ""),
        ("host", [{"network_mode": "host"}], ""),
        ("host", [{}, None], ""),  # a task of another driver may serve it
    ],
)
def test_network_mistakes(mode: str, tasks: list[Any], expected: str) -> None:
    group = {
        "Networks": [{"Mode": mode, "DynamicPorts": [{"Label": "http"}]}],
        "Tasks": [
            {"Name": f"t{n}", "Driver": "exec" if config is None else "docker", "Config": config}
            for n, config in enumerate(tasks)
        ],
    }
    found = "".join(network_mistakes(group))
    assert expected in found if expected else not found


@pytest.mark.parametrize(
    ("port", "table", "expected"),
    [
        (Port("http", "10.0.0.1", 20000, 8080), "0100007F:1F90", "127.0.0.1:8080"),
        (Port("http", "10.0.0.1", 8080), "00000000000000000000000001000000:1F90", "::1:8080"),
        (Port("http", "10.0.0.1", 8080), "0100007F:1F90 0100000A:1F90", ""),
        (Port("http", "10.0.0.1", 8080), "0100007F:0016", ""),
        (Port("http", "127.0.0.1", 8080), "0100007F:1F90", ""),
    ],
)
def test_a_port_on_loopback_only(port: Port, table: str, expected: str) -> None:
    found = "".join(on_loopback_only([port], table))
    assert expected in found if expected else not found
