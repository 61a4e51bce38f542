"""The end of a host's user data: complete the group's launch hook once the agents have joined the cluster.

An instance refresh so goes on when a new host is ready, however long that takes on this machine.
"""

import json
import sys
from typing import Any
from urllib.request import urlopen

from host_aws_api import VERSIONS, AwsApi
from host_commons import Clock, Waiting, wait_until
from host_metadata import Metadata

NOMAD, CONSUL = 4646, 8500
SECONDS = 900

clock = Clock()
metadata = Metadata(clock)


def get(port: int, path: str) -> Any:
    """Ask an agent of this host. It answers with an error status while it or its cluster is not healthy."""
    try:
        with urlopen(f"http://127.0.0.1:{port}/v1/{path}", timeout=30) as answer:
            return json.load(answer)
    except OSError as error:
        raise Waiting(f"{path}: {error}") from None


def server_votes() -> None:
    for port in (CONSUL, NOMAD):
        servers = get(port, "operator/autopilot/health")["Servers"]
        voters = [server["Address"].partition(":")[0] for server in servers if server["Voter"]]
        if metadata.private_address() not in voters:
            raise Waiting(f"the voters are {voters}")


def client_is_ready() -> None:
    if not any(node["Name"] == metadata.instance_id() and node["Status"] == "ready" for node in get(NOMAD, "nodes")):
        raise Waiting("its node is not ready")


def complete_hook() -> None:
    api, instance = AwsApi(metadata.region(), "", metadata, clock), metadata.instance_id()
    query = {
        "Action": "CompleteLifecycleAction",
        "Version": VERSIONS["autoscaling"],
        "AutoScalingGroupName": str(api.group_of(instance)),
        "InstanceId": instance,
        "LifecycleHookName": "joined",
        "LifecycleActionResult": "CONTINUE",
    }
    api._call("autoscaling", query["Action"], query)


has_joined = {"server": server_votes, "client": client_is_ready}[sys.argv[1]]
wait_until("this host to join", has_joined, SECONDS, clock=clock, interval=1, longest=1)
wait_until("the hook to be completed", complete_hook, SECONDS, clock=clock, interval=1, longest=1)
