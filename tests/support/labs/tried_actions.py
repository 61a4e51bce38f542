"""Plant a defect on a host of a shared cluster, and read what an action reports of it."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from nomad_testkit import Cluster, Host
from nomad_testkit.errors import CheckFailed, NothingLookedAt
from nomad_testkit.events import CheckEvent, listen

RESTART = "systemctl daemon-reload; systemctl reset-failed {0}; systemctl restart {0}"


@contextmanager
def planted(host: Host, script: str, undo: str) -> Iterator[None]:
    """Run a script as root, and another at the end."""
    try:
        host.run(f"set -e; {script}", sudo=True, timeout=240)
        yield
    finally:
        host.run(undo, sudo=True, timeout=240)


@contextmanager
def drop_in(host: Host, agent: str, lines: str, *, restart: bool = False) -> Iterator[None]:
    """Change the section [Service] of an agent's unit."""
    folder = f"/run/systemd/system/{agent}.service.d"
    apply = RESTART.format(agent) if restart else "systemctl daemon-reload"
    host.run(f"mkdir -p {folder}", sudo=True)
    host.put(f"[Service]\n{lines}\n", f"{folder}/planted.conf", sudo=True)
    with planted(host, apply, f"rm {folder}/planted.conf; {apply}"):
        yield


@contextmanager
def firewall(host: Host, hook: str, rules: str) -> Iterator[None]:
    """Add a chain of nftables."""
    table = f"table inet planted {{\nchain planted {{\ntype filter hook {hook} priority -1;\n{rules}\n}}\n}}\n"
    host.put(table, "/run/planted.nft", sudo=True)
    with planted(host, "nft -f /run/planted.nft", "rm /run/planted.nft; nft delete table inet planted"):
        yield


def failures(test: Callable[[Cluster], object], cluster: Cluster) -> list[str]:
    """Run a test that has to fail, and list its failures, each with the name of its host first."""
    with pytest.raises(CheckFailed) as caught:
        test(cluster)
    assert not isinstance(caught.value, NothingLookedAt), caught.value
    return [line.removeprefix("- ") for line in str(caught.value).splitlines() if line.startswith("- ")]


def untried(test: Callable[[Cluster], None], cluster: Cluster) -> dict[str, str]:
    """Run a test that has to pass, and return what it lists as not tried, with the reasons."""
    events: list[object] = []
    stop = listen(events.append)
    try:
        test(cluster)
    finally:
        stop()
    return {one.name: one.seen for one in events if isinstance(one, CheckEvent) and not one.looked_at}
