"""A namespace's block, where real agents cannot be made to fail."""

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.cluster.lost_quorum import LostQuorum
from nomad_testkit.cluster.namespaces import temporary_namespace
from nomad_testkit.errors import AgentApiError, UsageError, WaitTimeout
from nomad_testkit.jobs.postponed import PostponedStops, Stop
from nomad_testkit.wait import deadlines_within


class Lab:
    def __init__(self) -> None:
        self.stored, self.postponed = {"CreateIndex": 7}, PostponedStops()
        self.nomad = Mock(job_prefix="", get=lambda path, **_: self.stored if "/namespace/" in path else [])

    def block(self, name: Any = None) -> AbstractContextManager[str]:
        cluster = Mock(nomad=self.nomad, is_connected=False, nomad_servers=[self])
        return temporary_namespace(cluster, name, self.postponed, LostQuorum(lambda: True))


@pytest.fixture(name="lab")
def _lab() -> Lab:
    return Lab()


def refusal(status: int | None, message: str = "no") -> AgentApiError:
    return AgentApiError("nomad", "http://nomad", status, message)


@pytest.mark.parametrize("name", ["", "a/b", "a_b", "*", "a\n", "a" * 101, 3])
def test_a_bad_name_is_refused(lab: Lab, name: Any) -> None:
    with pytest.raises(UsageError, match="letters, digits and hyphens"), lab.block(name):
        pass
    lab.nomad.put.assert_not_called()


@pytest.mark.parametrize(("status", "text", "deletes"), [(403, "only a management token", False), (None, "no", True)])
def test_a_failed_creation_is_undone_if_it_may_have_happened(
    lab: Lab, status: int | None, text: str, deletes: bool
) -> None:
    lab.nomad.put.side_effect = refusal(status)
    with pytest.raises(AgentApiError, match=text), lab.block():
        pass
    assert lab.nomad.delete.called == deletes


def test_a_failed_deletion_is_reported_and_hides_no_error(lab: Lab) -> None:
    lab.nomad.delete.side_effect = refusal(500, "it has volumes")
    with deadlines_within(0):
        with pytest.raises(WaitTimeout, match="it has volumes"), lab.block():
            pass
        with pytest.raises(ZeroDivisionError, match=r"could not be deleted: .*it has volumes"), lab.block():
            raise ZeroDivisionError


def test_its_connections_are_closed(lab: Lab) -> None:
    with lab.block() as name:
        pass
    lab.nomad.in_namespace.assert_called_with(name)
    lab.nomad.in_namespace().close.assert_called_once()


def test_a_later_namespace_with_its_name_stays(lab: Lab) -> None:
    with lab.block():
        lab.stored = {"CreateIndex": 8}
    lab.nomad.delete.assert_not_called()


@pytest.mark.parametrize(("error", "waits"), [(AssertionError, True), (KeyboardInterrupt, False)])
def test_it_stays_for_a_debuggers_prompt(lab: Lab, error: type[BaseException], waits: bool) -> None:
    finalizers: list[Stop] = []
    lab.postponed.at_teardown = finalizers.append
    with pytest.raises(error), lab.block():
        raise error
    assert lab.nomad.delete.called != waits
    for finalizer in finalizers:
        finalizer()
    lab.nomad.delete.assert_called_once()
