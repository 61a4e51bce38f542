"""The VPC's resolver, asked over UDP and TCP."""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from dnslib import RCODE, DNSRecord

from nomad_testkit.ec2.machines.spec import InstanceView
from nomad_testkit.ec2.vpc.resolver import Resolver
from nomad_testkit.errors import Ec2Error

API = "172.31.255.1"
LIVE = "172.31.16.5"


def instance(address: str) -> InstanceView | None:
    if address not in (LIVE, "127.31.16.5"):
        return None
    names = {"hostname": "ip-172-31-16-5.ec2.internal", "public_hostname": "ec2-127-31-16-5.compute-1.amazonaws.com"}
    return cast(InstanceView, SimpleNamespace(private_ip=LIVE, **names))


@contextmanager
def serving(lookup: Callable[[str], InstanceView | None]) -> Iterator[Resolver]:
    served = Resolver("us-east-1", lookup)
    served.serve(["127.0.0.1"], 0)
    yield served
    served.close()


@pytest.fixture(scope="module")
def resolver() -> Iterator[Resolver]:
    with serving(instance) as served:
        yield served


def ask(resolver: Resolver, name: str, kind: str = "A", *, tcp: bool = False) -> tuple[str, list[str]]:
    packet = DNSRecord.question(name, kind).send("127.0.0.1", resolver.ports[0], tcp=tcp, timeout=120)
    answer: Any = DNSRecord.parse(packet)
    return RCODE[answer.header.rcode], [str(record.rdata) for record in answer.rr]


@pytest.mark.parametrize(
    ("name", "kind", "answers"),
    [
        ("ec2.us-east-1.amazonaws.com", "A", [API]),
        ("STS.amazonaws.com", "A", [API]),
        ("iam.amazonaws.com", "A", [API]),
        ("sqs.us-east-1.amazonaws.com", "A", [API]),
        ("ec2.eu-west-1.amazonaws.com", "A", [API]),
        ("bucket.s3.us-east-1.amazonaws.com", "A", [API]),
        ("bucket.s3.dualstack.us-east-1.amazonaws.com", "A", [API]),
        ("ec2.us-east-1.api.aws", "A", [API]),
        ("sts-fips.us-east-1.amazonaws.com", "A", [API]),
        ("ec2.cn-north-1.amazonaws.com.cn", "A", [API]),
        ("ip-172-31-16-5.ec2.internal", "A", [LIVE]),
        ("ec2-127-31-16-5.compute-1.amazonaws.com", "A", [LIVE]),
        ("instance-data.ec2.internal", "A", ["169.254.169.254"]),
        ("5.16.31.172.in-addr.arpa", "PTR", ["ip-172-31-16-5.ec2.internal."]),
        ("ec2.us-east-1.amazonaws.com", "AAAA", []),
        ("ip-172-31-16-5.ec2.internal", "MX", []),
    ],
)
@pytest.mark.parametrize("tcp", [False, True])
def test_known_names(resolver: Resolver, name: str, kind: str, answers: list[str], tcp: bool) -> None:
    assert ask(resolver, name, kind, tcp=tcp) == ("NOERROR", answers)


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("ip-172-31-16-6.ec2.internal", "A"),
        ("ip-172-31-16.ec2.internal", "A"),
        ("ip-300-1-1-1.ec2.internal", "A"),
        ("ec2-127-32-16-5.compute-1.amazonaws.com", "A"),
        ("does-not-exist.example.com.", "A"),
        ("localdomain", "A"),
        ("amazonaws.com", "A"),
        ("example.com", "AAAA"),
        ("6.16.31.172.in-addr.arpa", "PTR"),
        ("x.arpa.in-addr.arpa", "PTR"),
    ],
)
def test_every_other_name_does_not_exist(resolver: Resolver, name: str, kind: str) -> None:
    assert ask(resolver, name, kind) == ("NXDOMAIN", [])


def test_names_that_only_the_internet_has_are_reported() -> None:
    reported: list[tuple[str, str]] = []
    served = Resolver("us-east-1", instance, unresolved=lambda address, name: reported.append((address, name)))
    served.serve(["127.0.0.1"], 0)
    for name in ("mirror.example.org", "x.example.com", "example.invalid.", "abcdefgh", "ip-172-31-9-9.ec2.internal"):
        assert ask(served, name) == ("NXDOMAIN", [])
    served.close()
    assert reported == [("127.0.0.1", "mirror.example.org")]


def test_other_regions_have_other_names() -> None:
    resolver = Resolver("eu-west-1", instance)

    def answers(name: str) -> list[str]:
        reply: Any = resolver.resolve(DNSRecord.question(name))
        return [str(record.rdata) for record in reply.rr]

    assert answers("ec2.eu-west-1.amazonaws.com") == [API]
    assert answers("instance-data.eu-west-1.compute.internal") == ["169.254.169.254"]
    assert answers("ip-172-31-16-5.eu-west-1.compute.internal") == [LIVE]
    assert answers("ip-172-31-16-5.ec2.internal") == []


@pytest.mark.parametrize("packet", [b"", b"\0", b"\xff" * 12, b"\0" * 40, b"\xc0\x0c" * 300, bytes(range(256))])
def test_malformed_packets_do_no_harm(resolver: Resolver, packet: bytes, capfd: pytest.CaptureFixture[str]) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.sendto(packet, ("127.0.0.1", resolver.ports[0]))
    for stream in (packet, b"\xff\xff" + packet, len(packet).to_bytes(2, "big") + packet):
        with socket.create_connection(("127.0.0.1", resolver.ports[0]), timeout=120) as tcp:
            tcp.sendall(stream)
    for tcp_too in (False, True):
        assert ask(resolver, "iam.amazonaws.com", tcp=tcp_too) == ("NOERROR", [API])
    assert capfd.readouterr() == ("", "")


def test_an_error_in_the_lookup_is_answered_at_once() -> None:
    with serving(Mock(side_effect=RuntimeError("a fault"))) as resolver:
        assert ask(resolver, "ip-172-31-16-5.ec2.internal") == ("SERVFAIL", [])
        assert ask(resolver, "iam.amazonaws.com") == ("NOERROR", [API])


def test_a_taken_port_is_named() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        with pytest.raises(Ec2Error, match=f"127.0.0.1 port {port}"):
            Resolver("us-east-1", instance).serve(["127.0.0.1"], port)
