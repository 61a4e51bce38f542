"""An auto-join that selects no instance is named with its tag."""

from fnmatch import fnmatchcase
from typing import Any

import pytest
from support.detectors.case import host, stub

from nomad_testkit.agents.agent import Agent, AgentName
from nomad_testkit.agents.installation import Installation
from nomad_testkit.cluster import auto_join
from nomad_testkit.cluster.auto_join import AutoJoinWatch, empty_lookups
from nomad_testkit.cluster.waiting_user_data import FIRST_LOOK_SECONDS
from nomad_testkit.errors import HostError

SERVER = host("servers-0")
TARGET = stub(**{"client.return_value.meta.region_name": "us-east-1"})
NONE = "auto-join finds no instance with the tag"


def instances(_: Any, filters: Any = None, *, ids: Any = ()) -> dict[str, Any]:
    is_found = ids or any(fnmatchcase("shop-server", value) for value in filters.get("tag:Join", ()))
    return {SERVER.instance_id: {"Tags": [{"Key": "Join", "Value": "shop-server"}]}} if is_found else {}


def joins(*queries: str) -> str:
    return "retry_join = [" + ", ".join(f'"{query}"' for query in queries) + "]"


WRONG = "provider=aws tag_key=Join tag_value=shop secret_access_key=hunter22"


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("consul", joins(WRONG), f"Consul's {NONE} Join=shop, only Join=shop-server on servers"),
        (
            "nomad",
            f"client {{ server_join {{ {joins('provider=aws tag_key=Role tag_value=shop-server')} }} }}",
            f"Nomad's {NONE} Role=shop-server, only Join=shop-server on servers",
        ),
        ("consul", joins(r"provider=aws tag_key=a tag_value=\"my shop\""), f"Consul's {NONE} a=my shop"),
        (
            "consul",
            joins(f"{WRONG} region=eu-west-1"),
            "Consul's auto-join looks for the tag Join=shop in eu-west-1, but the hosts are in us-east-1",
        ),
        ("consul", joins("provider=aws tag_key=Join tag_value=shop-*"), ""),
        ("consul", joins(WRONG, "provider=aws tag_key=Join tag_value=shop-server"), ""),
        ("consul", joins(WRONG, "10.0.0.1"), ""),
        ("consul", f"# {joins(WRONG)}", ""),
        ("consul", joins(WRONG).replace("retry_join", "retry_join_wan"), ""),
    ],
)
def test_only_an_agent_without_any_way_to_join_is_named(fake: Any, name: AgentName, text: str, said: str) -> None:
    installation = Installation({name: Agent(name, pid=7, config_paths=("/c",))}, {})
    fake(auto_join, survey=stub(return_value=installation), find_instances=instances)
    fake(auto_join, read_files=stub(return_value={"/c/node.hcl": text}))
    assert empty_lookups(host(), TARGET, [SERVER]) == ([said] if said else [])


def test_a_host_that_cannot_be_read_explains_nothing(fake: Any) -> None:
    fake(auto_join, survey=stub(side_effect=HostError("it reboots")))
    assert empty_lookups(host(), TARGET, [SERVER]) == []


def test_a_fast_boot_is_not_looked_at_and_one_host_stands_for_its_group(fake: Any) -> None:
    now, look = 0.0, stub(return_value=["it finds nothing"])
    fake(auto_join, empty_lookups=look)
    watch, late = AutoJoinWatch(TARGET, lambda: now), [host("clients-0"), host("clients-1"), SERVER]
    watch.look(late, late)
    assert look.call_count == 0
    now = FIRST_LOOK_SECONDS
    watch.look(late, late)
    watch.look(late, late)
    assert (watch.seen, look.call_count) == ("it finds nothing", 2)
