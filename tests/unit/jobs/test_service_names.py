"""Names of services that contain references."""

from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.verdicts import broken

from nomad_testkit.checks import Answer, HostRef, ServiceGone, ServiceHealthy, ServiceReachable
from nomad_testkit.checks.registration import ServiceView
from nomad_testkit.checks.services import GoneView
from nomad_testkit.jobs.job import Job


def job_with(name: str, *, of_task: bool = False, **more: Any) -> Any:
    nomad = Mock()
    nomad.in_namespace.return_value, nomad.job_allocations.return_value = nomad, []
    services = {"Services": [{"Name": name}]}
    task = {"Name": "t", "Env": {"ROLE": "${NOMAD_TASK_NAME}-api"}, "Meta": {"tier": "gold"}} | (
        services if of_task else {}
    )
    group = {"Name": "g", "Tasks": [task]} | ({} if of_task else services)
    return Job(nomad, {"ID": "id", "Name": "shop", "Meta": {"tier": "tin"}, "TaskGroups": [group], **more})


@pytest.mark.parametrize(
    ("name", "how", "expected"),
    [
        ("${NOMAD_JOB_NAME}-${NOMAD_JOB_ID}-${NOMAD_GROUP_NAME}-${NOMAD_NAMESPACE}", {}, "shop-id-g-default"),
        ("${BASE}", {}, "shop-g-group"),
        ("", {}, "shop-g"),
        ("", {"of_task": True}, "shop-g-t"),
        ("${NOMAD_META_tier}", {}, "tin"),
        ("${NOMAD_META_TIER}-${ROLE}", {"of_task": True}, "gold-t-api"),
        ("${NOMAD_JOB_NAME}", {"Periodic": {"Spec": "@daily"}}, "${NOMAD_JOB_NAME}"),
        ("${NOMAD_META_tier}", {"ParameterizedJob": {"MetaOptional": ["tier"]}}, "${NOMAD_META_tier}"),
        ("db-${node.datacenter}", {}, "db-${node.datacenter}"),
    ],
)
def test_references_that_the_job_decides_are_filled_in(name: str, how: dict[str, Any], expected: str) -> None:
    assert job_with(name, **how).services == (expected,)


def test_names_of_allocations_are_listed_also_after_the_job_is_purged() -> None:
    job = job_with("db-${NOMAD_ALLOC_INDEX}-${meta.rack}-${NOMAD_DC}")
    node = dict.fromkeys(("ID", "Name", "NodeClass", "NodePool"), "") | {"Datacenter": "dc1", "Attributes": {}}
    job.nomad.node = lambda node_id: node | {"Meta": {"rack": node_id}}
    job.nomad.job_allocations.return_value = [
        {"ID": "a", "Name": f"shop.g[{index}]", "TaskGroup": "g", "NodeID": f"r{index}", "ClientStatus": status}
        for index, status in enumerate(("running", "pending", "lost"))
    ]
    assert job.services == ("db-0-r0-dc1", "db-1-r1-dc1")
    job.nomad.job_allocations.return_value = []
    assert job.services == ("db-0-r0-dc1", "db-1-r1-dc1")


def test_no_check_passes_or_waits_for_a_name_with_a_reference() -> None:
    name, host = "db-${node.datacenter}", HostRef("i-1", "172.31.0.4", "127.31.0.4")
    nothing = ServiceView(None, (Answer(host, ()),))
    verdicts = [
        ServiceGone(name).judge((Answer(host, GoneView((), False, "NXDOMAIN")),)),
        ServiceHealthy(name, 0).judge(nothing),
        ServiceHealthy(name).judge(nothing),
        ServiceReachable(name).judge(()),
    ]
    assert verdicts == [broken(f"expected the name of a service, found {name!r}")] * 4
