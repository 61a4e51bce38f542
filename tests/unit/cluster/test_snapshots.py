"""A snapshot that is damaged is refused before it is sent."""

import json

import pytest
from support.fakes.snapshots import snapshot

from nomad_testkit.agents.clients.snapshots import check_snapshot
from nomad_testkit.errors import UsageError


@pytest.mark.parametrize(
    ("damaged", "said"),
    [
        (b"", "0 bytes is damaged"),
        (b"no snapshot", "11 bytes is damaged"),
        (snapshot()[:-20], "is damaged"),
        (snapshot(b"other"), "state.bin does not match its SHA-256 sum"),
        (snapshot(without="state.bin"), "state.bin does not match its SHA-256 sum"),
        (snapshot(without="SHA256SUMS"), r"has the files \['meta.json', 'state.bin'\]"),
    ],
)
def test_refuses_one_that_is_damaged(damaged: bytes, said: str) -> None:
    with pytest.raises(UsageError, match=said) as caught:
        check_snapshot(damaged, "nomad")
    assert "expected the unchanged result of a nomad client's save_snapshot" in str(caught.value)


@pytest.mark.parametrize("number", [0, 1, 2, 40, len(snapshot()) // 2, -6, -1])
def test_refuses_one_with_a_flipped_bit(number: int) -> None:
    damaged = bytearray(snapshot())
    damaged[number] ^= 0x10
    with pytest.raises(UsageError, match="is damaged"):
        check_snapshot(bytes(damaged), "consul")


def test_takes_a_whole_one_of_the_same_agent_alone() -> None:
    def of(*addresses: str) -> bytes:
        servers = [{"Suffrage": 0, "ID": "x", "Address": address} for address in addresses]
        return snapshot(meta=json.dumps({"Configuration": {"Servers": servers}}).encode())

    check_snapshot(of("172.31.0.1:8300", "172.31.0.2:8300"), "consul")
    check_snapshot(of("172.31.0.1:14647"), "nomad")
    with pytest.raises(UsageError, match=r"is one of nomad's servers 172\.31\.0\.1:4647; expected"):
        check_snapshot(of("172.31.0.1:4647"), "consul")
