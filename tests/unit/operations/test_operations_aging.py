"""What `aged` decides without a cluster: its snapshots, its verdicts, and the warning of skipped versions."""

import gzip
import warnings
from itertools import count
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.fakes.snapshots import snapshot

from nomad_testkit.agents.clients.snapshots import check_snapshot
from nomad_testkit.checks import Answer
from nomad_testkit.cluster.answers import HostRef
from nomad_testkit.errors import AgentApiError
from nomad_testkit.events import listen
from nomad_testkit.operations.aging import snapshots
from nomad_testkit.operations.aging.objects import Objects, Stored, fill_nomad
from nomad_testkit.operations.aging.used_cluster import SnapshotLoaded
from nomad_testkit.operations.upgrades import warn_of_skipped_versions
from nomad_testkit.wait import Ok, Pending


def refusal(status: int | None, message: str = "no") -> AgentApiError:
    return AgentApiError("nomad", "http://127.0.0.1:4646", status, message)


def test_a_snapshot_with_another_index_is_intact_and_unpadded() -> None:
    changed = snapshots.with_index(snapshot(meta=b'{"Index": 7, "Term": 2}'), 99)
    check_snapshot(changed, "nomad")
    unpacked = gzip.decompress(changed)
    assert b'{"Index": 99, "Term": 2}' in unpacked
    assert len(unpacked) == (3 * 2 + 2) * 512


@pytest.mark.parametrize(
    ("first", "growth", "advanced", "restores"), [(5, 0, True, 1), (5, 1, False, 0), (snapshots.OLD_INDEX, 1, True, 0)]
)
def test_servers_restore_only_in_a_pause_and_only_once(
    monkeypatch: pytest.MonkeyPatch, first: int, growth: int, advanced: bool, restores: int
) -> None:
    api, indexes = Mock(save_snapshot=snapshot), count(first, growth)
    api.agent = lambda: {"stats": {"raft": {"last_log_index": str(next(indexes))}}}
    monkeypatch.setattr(snapshots, "await_leader", lambda *_: SimpleNamespace(api=lambda _: api))
    monkeypatch.setattr(snapshots, "QUIET_SECONDS", 0.01)
    monkeypatch.setattr(snapshots, "PATIENCE_SECONDS", 0.05)
    assert (snapshots.advance_index(Mock(), "nomad"), api.restore_snapshot.call_count) == (advanced, restores)


@pytest.mark.parametrize(
    ("index", "verdict"),
    [
        (12, Ok("i-4 (127.31.0.4) has the one at index 12")),
        (90, Ok("i-4 (127.31.0.4) has a later one at index 90")),
        (0, Pending("expected the snapshot at index 11, but i-4 (127.31.0.4) has none")),
        (10, Pending("expected the snapshot at index 11, but i-4 (127.31.0.4) has one at 10")),
    ],
)
def test_a_new_server_needs_the_snapshot(index: int, verdict: object) -> None:
    answer = Answer(HostRef("i-4", "172.31.0.4", "127.31.0.4"), index)
    assert SnapshotLoaded("nomad", (answer.host,), (11, 12)).judge((answer,)) == verdict


@pytest.mark.parametrize(
    ("answer", "defect"),
    [
        ({"SecretID": "secret"}, ""),
        ({"SecretID": "other"}, "the token has another SecretID"),
        (refusal(404), "the token is lost"),
        (refusal(500, "key not found"), "the token cannot be read: key not found"),
    ],
)
def test_a_servers_own_copy_is_judged_without_its_values(answer: object, defect: str) -> None:
    api = Mock(stale={"stale": "true"}, get=Mock(side_effect=[answer]))
    assert Stored("the token", "/v1/acl/token/a", {"SecretID": "secret"}, dict).defect(api) == defect
    api.get.assert_called_once_with("/v1/acl/token/a", stale="true")


def test_unknown_kinds_are_left_out_and_forbidden_ones_are_listed() -> None:
    errors = {"/v1/node/pools": refusal(405), "/v1/var/": refusal(404), "/v1/acl/": refusal(403)}

    def send(_: str, path: str, __: object) -> Mock:
        for error in (error for prefix, error in errors.items() if path.startswith(prefix)):
            raise error
        return Mock()

    objects = Objects(lambda: Mock(send=send, get=lambda _: {"Versions": []}))
    fill_nomad(objects)
    assert [one.what for one in objects.stored] == ["the namespace", "the job with its versions", "the stopped job"]
    assert objects.refused == ["ACL objects"]


def test_skipped_versions_are_reported_once_and_never_raise(tmp_path_factory: pytest.TempPathFactory) -> None:
    cluster: Any = SimpleNamespace(run_id=str(tmp_path_factory.mktemp("run")))
    events: list[Any] = []
    stop = listen(events.append)
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("error")
        for running in ("1.9.7", "1.8.4", "1.8.4", "1.11.3", "unknown"):
            warn_of_skipped_versions(cluster.run_id, "nomad", running, "1.11.3")
    stop()
    (event,), (warning,) = events, shown
    assert event.seen == f"warning: {warning.message}"
    assert event.seen.endswith("from 1.8.4 to 1.11.3; upgrade to 1.9.7 first")
