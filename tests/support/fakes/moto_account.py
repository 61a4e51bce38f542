"""An AWS account simulated by moto, and a run that is deployed to it and swept."""

import io
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import Any

import boto3
import pytest
from moto import mock_aws
from moto.moto_api._internal.models import moto_api_backend
from moto.server import DomainDispatcherApplication, ThreadedMotoServer
from werkzeug.wrappers import Request

from nomad_testkit.ec2.api.retries import Retries, action_of, call_identity
from nomad_testkit.examples.example import Example
from nomad_testkit.provision.apply import Plan, apply
from nomad_testkit.provision.modules.auto_scaling_group import Placement
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.runs.journal import Journal
from nomad_testkit.sweep.destroy import sweep
from nomad_testkit.sweep.resources import Inventory
from nomad_testkit.targets.network import Network, Subnet
from nomad_testkit.wait import Deadline
from support.fakes import quick_aws  # noqa: F401 (for its effect)
from support.resources import resources, tags

REGION, RUN, OTHER = "us-east-1", "nt-20260314-ab12cd", "nt-20260314-ffffff"
PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDUFZ2TjiIdWFWfgcg2cl4lyFpJuXzUE8PkcN0CI/+eD"
RUN_TAG = "nomad-testkit-run"

Client = Callable[[str], Any]


@cache  # creating a client takes longer than most calls, and moto also answers older clients
def make_client(service: str, region: str = REGION) -> Any:
    """Create a boto3 client for `moto_account`."""
    keys = {"aws_access_key_id": "testing", "aws_secret_access_key": "testing"}
    return boto3.client(service, region_name=region, **keys)  # type: ignore[call-overload]


@contextmanager
def moto_account(monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """Let boto3 clients use an empty account, without moto's hundreds of AMIs."""
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    monkeypatch.setattr("nomad_testkit.sweep.destroy.INTERVAL", 0.01)  # nothing there takes time
    # An embedded EC2 of an earlier test has put its own in their place, for good.
    for module, name in (("elb", "ELBResponse"), ("elbv2", "ELBV2Response")):
        if dispatcher := sys.modules.get("moto.elb.urls"):
            monkeypatch.setattr(dispatcher, name, getattr(sys.modules[f"moto.{module}.responses"], name))
    with mock_aws():
        yield make_client


@contextmanager
def moto_server() -> Iterator[str]:
    """Serve an empty account over HTTP."""
    lock, retries = threading.Lock(), Retries()

    class OneAtATime(DomainDispatcherApplication):
        """Requests are atomic on AWS. In moto, two that revoke a group's rules at once may remove a third rule.

        Under load the Go SDK also loses the responses of a local server, and sends a change again: see `Retries`.
        """

        def __call__(self, environ: dict[str, Any], start_response: Any) -> Any:
            body = Request(environ).get_data()
            environ |= {"wsgi.input": io.BytesIO(body), "CONTENT_LENGTH": str(len(body))}
            action = action_of("", environ, body)
            with lock:
                response = retries.once(call_identity("", action, environ, body), action, super().__call__, environ)
            return response(environ, start_response)

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
        monkeypatch.setattr("moto.moto_server.threaded_moto_server.DomainDispatcherApplication", OneAtATime)
        moto_api_backend.reset()  # all servers of a process share their state
        server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
        server.start()
        host, port = server.get_host_and_port()
        yield f"http://{host}:{port}"
        server.stop()


def tag_list(tags: Mapping[str, str]) -> list[dict[str, str]]:
    """Convert tags to AWS's format."""
    return [{"Key": key, "Value": value} for key, value in tags.items()]


def of_run(run_id: str = RUN) -> dict[str, str]:
    """Return the tag that marks a run's resources."""
    return {RUN_TAG: run_id}


def _tagged(kind: str, tags: Mapping[str, str] | None) -> dict[str, Any]:
    return {"TagSpecifications": [{"ResourceType": kind, "Tags": tag_list(tags)}]} if tags else {}


def an_image(client: Client) -> str:
    """Return an AMI of the account; create one if there is none."""
    images = client("ec2").describe_images(Owners=["self"])["Images"] or [client("ec2").register_image(Name="debian")]
    return str(images[0]["ImageId"])


def launch(client: Client, tags: Mapping[str, str] | None = None, count: int = 1) -> list[str]:
    """Launch instances with tags; return their ids."""
    how = {"ImageId": an_image(client), "MinCount": count, "MaxCount": count, **_tagged("instance", tags)}
    made = client("ec2").run_instances(**how)
    return [str(one["InstanceId"]) for one in made["Instances"]]


def security_group(client: Client, name: str, tags: Mapping[str, str] | None = None) -> str:
    """Create a security group in the default VPC."""
    vpc = client("ec2").describe_vpcs()["Vpcs"][0]["VpcId"]
    how = {"GroupName": name, "Description": name, "VpcId": vpc, **_tagged("security-group", tags)}
    made = client("ec2").create_security_group(**how)
    return str(made["GroupId"])


def snapshots(client: Client) -> set[str]:
    """List the account's own snapshots."""
    return {str(one["SnapshotId"]) for one in client("ec2").describe_snapshots(OwnerIds=["self"])["Snapshots"]}


class RunInAccount:
    """A run of the colocated example in the account."""

    def __init__(self, client: Client, journal: Journal, run_id: str = RUN) -> None:
        self.client, self.journal, self.run_id = client, journal, run_id

    def plan(self, zones: int = 1, **variables: Any) -> Plan:
        """Plan the run, by default with one server and one client."""
        found = self.client("ec2").describe_subnets()["Subnets"][:zones]
        subnets = tuple(Subnet(one["SubnetId"], one["AvailabilityZone"], one["CidrBlock"]) for one in found)
        place = Placement(Network(found[0]["VpcId"], subnets), an_image(self.client), "/dev/xvda")
        return plan(
            Example.load("nomad-consul-colocated-cluster").replace(**{"num_servers": 1, "num_clients": 1, **variables}),
            run_id=self.run_id,
            region=REGION,
            placements=dict.fromkeys(("servers", "clients"), place),
            public_key=PUBLIC_KEY,
            inbound_cidrs=["192.0.2.0/24"],
        )

    def apply(self, planned: Plan | None = None, **variables: Any) -> Mapping[str, Any]:
        """Apply a plan, by default one with these variables."""
        return apply(planned or self.plan(**variables), self.client, self.journal)

    def sweep(self, seconds: float = 60, *, journal: bool = True, through: Client | None = None) -> list[str]:
        """Sweep the run, with its journal or by tags alone."""
        known = self.journal if journal else None
        return sweep(through or self.client, self.run_id, known, deadline=Deadline.after(seconds))

    def listed(self) -> list[str]:
        """List what the inventory finds of the run."""
        return [str(one) for one in Inventory(self.client, self.run_id).everything()]

    def left(self, *, untagged_images: bool = False) -> list[str]:
        """List resources with the run's tag, independently of the inventory that the sweep uses."""

        def is_its(kind: str, one: dict[str, Any]) -> bool:
            by_name = untagged_images and kind == "AMI" and f"-{self.run_id}-" in one["Name"]
            return tags(one).get(RUN_TAG) == self.run_id or by_name

        found = resources(self.client, attached=False).items()
        return [f"{kind} {name}" for kind, these in found for name, one in these.items() if is_its(kind, one)]
