"""No check of the package passes without having read something."""

import dataclasses
import importlib
import inspect
import pkgutil
from annotationlib import Format, get_annotations
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.cases.verdicts import pending
from support.fakes.recorded_cluster import RecordedHost, recorded

import nomad_testkit
from nomad_testkit.checks import Check, ClusterView, NodesReady, Verdict
from nomad_testkit.checks.registration import Registered, ServiceView
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.responses import AgentsRespond
from nomad_testkit.errors import HostError, UsageError
from nomad_testkit.operations.aging.objects import Stored
from nomad_testkit.wait import Ok


def bundled() -> list[type[Check[Any]]]:
    """Import each module that may define a check, and return the classes of the package that can be instantiated."""
    root = Path(nomad_testkit.__file__).parent
    for module in pkgutil.walk_packages([str(root / "checks")], "nomad_testkit.checks."):
        importlib.import_module(module.name)
    for path in root.rglob("*.py"):
        if "Check[" in (text := path.read_text()) or "Check):" in text:
            importlib.import_module(".".join(path.relative_to(root.parent).with_suffix("").parts))
    classes: list[Any] = [Check]
    for kind in classes:
        classes += kind.__subclasses__()
    own = {kind for kind in classes if kind.__module__.startswith("nomad_testkit.") and not inspect.isabstract(kind)}
    # This one is no verdict but the wait before one: if no host was touched, there is nothing to wait for.
    return sorted(own - {AgentsRespond}, key=lambda kind: kind.__name__)


class SilentHost(RecordedHost):
    """Neither its agents nor its shell answer."""

    def __init__(self) -> None:
        super().__init__("i-1", {"private_ip": "127.8.0.1", "availability_zone": "a"}, "servers", {})

    def run(self, command: str, **_: Any) -> Any:
        raise HostError("no route to host")

    def survey(self, **_: Any) -> Any:
        raise HostError("no route to host")

    def discover(self) -> Any:
        raise HostError("no route to host")


def made(kind: Any, host: SilentHost) -> Check[Any]:
    """Create a check with the arguments that demand least."""
    values = {
        "int": 0,
        "int | None": 0,
        "str": "web",
        "AgentName": "consul",
        "Host": host,
        "Job": recorded("web-running").job,
        "NodeIds": {"consul": {"i-1": "a"}},
        "tuple[Host, ...]": (host,),
        "tuple[str, ...]": ("i-9",),
        "tuple[int, ...]": (0,),
        "tuple[Any, ...]": (host,),
        "Sequence[Any]": [Stored("a key", "/v1/kv/a", {}, dict)],
    }
    required = [one for one in dataclasses.fields(kind) if one.default is one.default_factory or one.name == "count"]
    types = {
        name: text for base in kind.__mro__[::-1] for name, text in get_annotations(base, format=Format.STRING).items()
    }
    check: Check[Any] = kind(**{one.name: values[types[one.name]] for one in required})
    return check


@pytest.mark.parametrize("kind", bundled(), ids=lambda kind: kind.__name__)
def test_a_check_that_read_nothing_does_not_pass(kind: type[Check[Any]]) -> None:
    host = SilentHost()
    roles = ("hosts", "servers", "clients", "consul_servers", "nomad_servers", "nomad_clients")
    for hosts in ((), (host,)):
        for agents in ((), ("consul",), ("nomad",), ("consul", "nomad")):
            for shared in (False, True):
                facts = {"agents": agents, "is_connected": shared, "missing_hosts": ()}
                cluster: Any = SimpleNamespace(**dict.fromkeys(roles, hosts), **facts)
                assert not isinstance(made(kind, host).verdict(cluster), Ok), cluster


def test_the_search_finds_the_checks() -> None:
    assert {NodesReady, Registered} < set(bundled())


def test_an_empty_observation_is_rejected_whatever_the_judge_says(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Registered, "observe", lambda *_: ServiceView(None, ()))
    assert Registered("web", 0).verdict(recorded("healthy")) == pending("nothing was read")


@dataclass(frozen=True)
class NoOffenders(Check[tuple[str, ...]]):
    """A user's check, whose observation lists what is wrong."""

    wanted = "no offenders"

    def observe(self, cluster: ClusterView) -> tuple[str, ...]:
        return ()

    def judge(self, observed: tuple[str, ...]) -> Verdict:
        return Ok("none")


@pytest.mark.parametrize(
    ("declared", "deployed", "connected"),
    [
        ({}, "", ""),
        ({"only_deployed": True}, "", "a cluster that nomad_testkit deployed"),
        ({"required_agents": ("consul",)}, "", "a cluster with Consul"),
        ({"cluster_needs": ("nomad", "ec2")}, "an EC2 API", "an EC2 API"),
    ],
)
def test_a_users_check_declares_its_needs(declared: dict[str, Any], deployed: str, connected: str) -> None:
    check = type("Own", (NoOffenders,), declared)()
    for shared, lacking in ((False, deployed), (True, connected)):
        cluster = SimpleNamespace(agents=("nomad",), is_connected=shared)
        assert check.verdict(cluster) == (NotLookedAt(lacking) if lacking else Ok("none"))


def test_an_unknown_need_is_refused() -> None:
    with pytest.raises(UsageError, match="found the need 'shel'"):
        type("Own", (NoOffenders,), {"cluster_needs": ("shel",)})().verdict(recorded("healthy"))
