"""`submitted(keep_id=True)` never replaces or purges another job with the same id."""

import json
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.jobs.job import submitted

SHOP = json.dumps({"ID": "shop", "Name": "The shop", "TaskGroups": []})
THEIRS = {"ID": "shop", "Stop": True, "Meta": {"nomad_testkit_submission": "of another test"}}


@pytest.fixture
def nomad() -> Any:
    """Stand in for a Nomad with at most one job, `nomad.stored`."""
    nomad = Mock(job_prefix="", stored=None)

    def register(job: dict[str, Any], *, only_new: bool = False) -> None:
        if only_new and nomad.stored:
            raise AgentApiError("nomad", "http://x", 500, "Enforcing job modify index 0: job already exists")
        nomad.stored = job

    def deregister(job_id: str, *, purge: bool) -> None:
        nomad.stored = None if purge else nomad.stored | {"Stop": True}

    nomad.register, nomad.deregister, nomad.find_job = register, deregister, lambda _: nomad.stored
    nomad.in_namespace.return_value = nomad
    nomad.job_allocations.return_value = nomad.job_evaluations.return_value = []
    return nomad


@pytest.mark.parametrize(("name", "expected"), [(None, ("shop", "The shop")), ("till", ("till", "till"))])
def test_the_job_runs_under_its_id_and_is_purged(nomad: Any, name: str | None, expected: tuple[str, str]) -> None:
    with submitted(nomad, SHOP, name=name, keep_id=True) as job:
        assert (nomad.stored["ID"], job.name) == expected
    assert nomad.stored is None


@pytest.mark.parametrize("race", [False, True])
def test_a_taken_id_is_refused_and_its_job_stays(nomad: Any, race: bool) -> None:
    nomad.stored = THEIRS
    if race:  # it is registered between the lookup and the submission
        nomad.find_job = Mock(side_effect=[None, THEIRS])
    with pytest.raises(UsageError, match="expected no job 'shop' in the namespace default, found one"):
        submitted(nomad, SHOP, keep_id=True).__enter__()
    assert nomad.stored is THEIRS


def test_children_of_a_purged_job_take_its_id_too(nomad: Any) -> None:
    nomad.get.return_value = [{"ID": "shop/periodic-1", "ParentID": "shop"}]
    with pytest.raises(UsageError, match="expected no job 'shop'"):
        submitted(nomad, json.dumps({"ID": "shop", "Periodic": {"Spec": "@daily"}}), keep_id=True).__enter__()
    assert nomad.stored is None


@pytest.mark.parametrize("theirs", [THEIRS, {"ID": "shop", "Meta": None}])
def test_a_job_that_replaced_it_stays(nomad: Any, theirs: dict[str, Any], caplog: pytest.LogCaptureFixture) -> None:
    with submitted(nomad, SHOP, keep_id=True):
        nomad.stored = theirs
    assert nomad.stored is theirs
    assert "the job shop is not stopped" in caplog.text


def test_an_id_is_no_value_for_keep_id(nomad: Any) -> None:
    with pytest.raises(UsageError, match="keep_id='shop': expected True or False"):
        submitted(nomad, SHOP, keep_id="shop").__enter__()  # type: ignore[arg-type]
