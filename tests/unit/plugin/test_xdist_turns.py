"""Whose turn it is with a shared cluster. Each `Turns` opens its own files, so threads can stand in for workers."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS, eventually

from nomad_testkit.files.locks import FileLock
from nomad_testkit.plugin.turn_hooks import changes_hosts
from nomad_testkit.plugin.xdist_turns import Turns


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(2) as made:
        yield made


def is_held(path: Path) -> bool:
    lock = FileLock(path)
    is_free = lock.try_acquire()
    lock.release()
    return not is_free


def test_a_waiting_change_goes_before_later_tests_which_then_catch_up(tmp_path: Path, pool: ThreadPoolExecutor) -> None:
    caught_up = Mock()
    first, changer, late = (Turns(tmp_path, getattr(caught_up, name)) for name in ("first", "changer", "late"))
    first.take(alone=False)
    late.take(alone=False)
    late.release()
    change = pool.submit(changer.take, alone=True)
    eventually("the change to wait", lambda: is_held(tmp_path / "queue.lock"))
    shared = pool.submit(late.take, alone=False)
    assert not change.done()
    first.release()
    change.result(SECONDS)
    assert not shared.done()
    changer.release()
    shared.result(SECONDS)
    late.release()
    for turns in (late, changer):
        turns.take(alone=False)
        turns.release()
    assert [call[0] for call in caught_up.mock_calls] == ["late"]


def test_two_sharing_tests_can_both_go_on_to_change_hosts(tmp_path: Path, pool: ThreadPoolExecutor) -> None:
    both = [Turns(tmp_path, lambda: None) for _ in range(2)]
    for turns in both:
        turns.take(alone=False)

    def change(turns: Turns) -> None:
        turns.take(alone=True)
        turns.release()

    list(pool.map(change, both, timeout=SECONDS))


TESTS = """
import pytest
import lazy_helpers
import nomad_testkit.operations
from nomad_testkit import operations
from nomad_testkit.operations import drained as renamed, require_healthy

def helper():
    return renamed

@pytest.fixture
def nomad_faults(): pass
@pytest.fixture
def scaled(): operations.scale

def test_yes_fixture(nomad_faults): pass
def test_yes_helper(): helper()
def test_yes_member(): nomad_testkit.operations.cut_power
def test_yes_own_fixture(scaled): pass
def test_yes_inner_import():
    from nomad_testkit.faults import Faults
def test_yes_lazy_member(): lazy_helpers.roll
def test_no_same_name(job=None): job.scale(2)
def test_no_harmless(): require_healthy
"""


@pytest.mark.ci
def test_a_change_of_hosts_is_foreseen_by_the_identity_of_the_operation(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(lazy_helpers="lazy from nomad_testkit.operations import roll")
    items = pytester.getitems(TESTS)
    assert {item.name: changes_hosts(item) for item in items} == {item.name: "_yes_" in item.name for item in items}
