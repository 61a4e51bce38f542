"""A review does not blame a new group of hosts for a failure that the base has on all groups of its role."""

from dataclasses import asdict, replace
from datetime import date
from unittest.mock import Mock

import pytest

from nomad_testkit.baseline.record import SUITES, Group, Record
from nomad_testkit.errors import Cause
from nomad_testkit.examples.roles import Roles
from nomad_testkit.plugin import baseline_hooks
from nomad_testkit.results.acceptances import inherited
from nomad_testkit.results.of_errors import from_cause
from nomad_testkit.results.result import merged
from nomad_testkit.results.values import located, places_of
from nomad_testkit.results.verdict import judge

TODAY = date(2030, 1, 2)
ONE_POOL = Roles(nomad_servers=("control",), nomad_clients=("web",))
TWO_POOLS = replace(ONE_POOL, nomad_clients=("web", "batch"))
THREE_POOLS = replace(ONE_POOL, nomad_clients=("web", "batch", "gpu"))


def peers(monkeypatch, base, branch, earlier_names=None):
    groups = {SUITES: Group({})}
    for role, names in asdict(base).items():
        groups |= {name: Group({}, roles=(role,)) for name in names}
    monkeypatch.setattr(baseline_hooks, "baseline_of", lambda config: Record(groups))
    monkeypatch.setattr(baseline_hooks, "earlier_names", lambda config, cluster: earlier_names or {})
    return baseline_hooks.peers_of_new_groups(Mock(), Mock(roles=branch))


def failure(roles, hosts, of_new_groups=None, seen="it is not detected"):
    """Each group has two hosts; a group's name among `hosts` stands for both."""
    places = places_of(asdict(roles))
    places |= {f"{group}-{number}": place for group, place in places.items() for number in (0, 1)}
    failed = [name for name in places if name in hosts.split() or name.partition("-")[0] in hosts.split()]
    found = from_cause(Cause("action-failed", "driver docker"), seen)
    return located(replace(found, hosts=tuple(failed)), places, of_new_groups)


@pytest.mark.parametrize(
    ("base", "on_base", "branch", "on_branch", "passes"),
    [
        (ONE_POOL, "web", TWO_POOLS, "web batch", True),
        (TWO_POOLS, "web batch", THREE_POOLS, "web batch gpu", True),
        (TWO_POOLS, "web", THREE_POOLS, "web gpu", False),
        (TWO_POOLS, "web", TWO_POOLS, "web batch", False),
        (ONE_POOL, "web-0", TWO_POOLS, "web-0 batch", False),
        (ONE_POOL, "control", TWO_POOLS, "control batch", False),
        (ONE_POOL, "web", TWO_POOLS, "web batch control", False),
    ],
    ids=["second pool", "third pool", "a pool is sound", "an old pool", "a host is sound", "another role", "servers"],
)
def test_a_new_group_inherits_only_what_all_its_peers_have(monkeypatch, base, on_base, branch, on_branch, passes):
    known, found = failure(base, on_base), failure(branch, on_branch, peers(monkeypatch, base, branch))
    assert judge([], [found], [], inherited({known.id: known.values}), TODAY).passed == passes


def test_a_new_group_inherits_no_other_failure_of_the_same_check(monkeypatch):
    new = peers(monkeypatch, ONE_POOL, TWO_POOLS)
    known, found = failure(ONE_POOL, "web"), [failure(TWO_POOLS, "web", new), failure(TWO_POOLS, "batch", new, "hangs")]
    assert not judge([], merged(found), [], inherited({known.id: known.values}), TODAY).passed


def test_the_projects_acceptance_covers_no_new_group(monkeypatch):
    known, found = failure(ONE_POOL, "web"), failure(TWO_POOLS, "web batch", peers(monkeypatch, ONE_POOL, TWO_POOLS))
    accepted = [replace(one, is_inherited=False) for one in inherited({known.id: known.values})]
    assert not judge([], [found], [], accepted, TODAY).passed


def test_a_renamed_group_is_not_new(monkeypatch):
    renamed = replace(TWO_POOLS, nomad_clients=("web", "night"))
    assert peers(monkeypatch, TWO_POOLS, renamed, {"night": ["batch"]}) == {}
