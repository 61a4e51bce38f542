"""The needs that a cluster meets."""

from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import UsageError

NODES = [
    {"Status": "ready", "Drivers": {"exec": {"Healthy": True}, "docker": {"Healthy": False}}},
    {"Status": "down", "Drivers": {"docker": {"Healthy": True}}},
]


def connected(*, faults: bool) -> dict[str, Any]:
    return {"is_connected": True, "target": SimpleNamespace(writes=SimpleNamespace(allows_faults=faults))}


@pytest.mark.parametrize(
    ("need", "meets", "lacks"),
    [
        ("consul", {}, {"agents": ("nomad",)}),
        ("shell", {"hosts": [SimpleNamespace(has_ssh=True)]}, {"hosts": [SimpleNamespace(has_ssh=False)]}),
        ("ec2", {"target": SimpleNamespace(client=None)}, connected(faults=True)),
        ("example", {"example": object()}, {"example": None}),
        ("dedicated", {}, connected(faults=True)),
        ("disruption", connected(faults=True), connected(faults=False)),
        ("driver:exec", {"nomad": SimpleNamespace(nodes=lambda: NODES)}, {"agents": ("consul",)}),
    ],
)
def test_a_need(need: str, meets: dict[str, Any], lacks: dict[str, Any]) -> None:
    assert (unmet(SimpleNamespace(**meets), need), bool(unmet(SimpleNamespace(**lacks), need))) == ("", True)


def test_a_driver_has_to_be_healthy_on_a_ready_client() -> None:
    cluster = SimpleNamespace(nomad=SimpleNamespace(nodes=lambda: NODES))
    assert unmet(cluster, "driver:docker") == "a client with the driver docker"


def test_an_unknown_need_is_an_error() -> None:
    with pytest.raises(UsageError, match=r"found the need 'consol', expected one of consul, .*did you mean"):
        unmet(object(), "consol")
