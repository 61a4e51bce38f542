"""A test's copy of a job on a cluster that others use; tests/hosts/connected/test_no_harm.py runs one."""

import json
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.errors import WriteRefused
from nomad_testkit.jobs.job import Job, prepare, submitted
from nomad_testkit.targets.connected.connection import Connection
from nomad_testkit.targets.connected.source import ConnectedSource

Json = dict[str, Any]


def copy_of(
    job: Json | None = None,
    group: Json | None = None,
    task: Json | None = None,
    *,
    registered: set[str] | None = frozenset({"shop", "shop-front"}),  # type: ignore[assignment]
    has_original: bool = False,
    allows_faults: bool = False,
) -> Job:
    sharing: Any = ConnectedSource(Connection("prod", "", None, "eu", "dev", allows_faults=allows_faults)).writes
    sharing.services, sharing.is_foreign = lambda *_: registered, lambda *_: has_original
    nomad = Mock(job_prefix="nomad-testkit-", namespace="dev", sharing=sharing)
    nomad.in_namespace.return_value.job_allocations.return_value = []
    groups = [{"Name": "front", "Tasks": [{"Name": "server", "Driver": "exec", **(task or {})}], **(group or {})}]
    return Job(nomad, prepare(nomad, json.dumps({"ID": "shop", "TaskGroups": groups, **(job or {})})))


def test_it_runs_in_the_connections_region_and_namespace_and_preempts_nothing() -> None:
    spec = copy_of({"Namespace": "prod", "Region": "us", "Multiregion": {"Regions": []}, "Priority": 90}).spec
    assert [spec[key] for key in ("Namespace", "Region", "Multiregion", "Priority")] == ["dev", "eu", None, 10]
    assert copy_of({"Priority": 90}, allows_faults=True).spec["Priority"] == 90


@pytest.mark.parametrize(
    ("name", "how", "renamed"),
    [
        ("shop", {}, True),
        ("SHOP", {}, True),
        ("shop", {"allows_faults": True}, True),
        ("shop-${TASKGROUP}", {}, True),
        ("${meta.service}", {}, True),
        ("new", {"registered": None}, True),
        ("new", {"has_original": True}, True),
        ("x" * 63, {"has_original": True}, True),
        ("new", {}, False),
        ("${JOB}", {"registered": None}, False),
        ("${NOMAD_JOB_NAME}", {"registered": None}, False),
    ],
)
def test_a_service_that_others_may_use_is_renamed(name: str, how: Json, renamed: bool) -> None:
    job = copy_of(task={"Services": [{"Name": name, "Tags": ["public"], "Meta": {"host": "shop.example"}}]}, **how)
    (service,) = job.spec["TaskGroups"][0]["Tasks"][0]["Services"]
    assert (service["Name"] != name, not service["Tags"], not service["Meta"]) == (renamed,) * 3
    assert job.services[0].startswith("test-") is renamed
    assert len(service["Name"]) <= 63


@pytest.mark.parametrize("name", ["shop", "${JOB}", "${NOMAD_JOB_NAME}", "${NOMAD_ALLOC_NAME}"])
def test_a_job_that_keeps_its_id_stays_out_of_the_live_service(name: str) -> None:
    sharing = Mock(region="eu", services=lambda *_: {"shop"})
    nomad = Mock(job_prefix="nomad-testkit-", namespace="dev", sharing=sharing)
    nomad.in_namespace.return_value, nomad.find_job.return_value = nomad, None
    source = json.dumps({"ID": "shop", "TaskGroups": [{"Name": "front", "Services": [{"Name": name}]}]})
    with submitted(nomad, source, keep_id=True) as job:
        assert (job.id, job.spec["TaskGroups"][0]["Services"][0]["Name"][:5]) == ("shop", "test-")


def test_routing_tags_are_dropped_and_their_values_are_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    tags = ["blue", "v1.2", "traefik.http.middlewares.a.basicauth.users=me:hash", "urlprefix-:1234", "route-/shop"]
    service = {"Name": "${JOB}", "Tags": tags, "CanaryTags": tags, "Connect": {"SidecarService": {"Tags": tags}}}
    (kept,) = copy_of(group={"Services": [service]}).spec["TaskGroups"][0]["Services"]
    assert kept["Tags"] == kept["CanaryTags"] == kept["Connect"]["SidecarService"]["Tags"] == ["blue", "v1.2"]
    assert ("basicauth.users" in caplog.text, "me:hash" in caplog.text) == (True, False)


@pytest.mark.parametrize(
    "text",
    [
        '{{ range nomadService "NAME" }}shop{{ end }}',
        '{{ range nomadService 1 (env "NOMAD_ALLOC_ID") "NAME" }}',
        '{{- with service "NAME@dc1|any" }}{{ key "shop" }}{{ service "shop-2" }}',
        "postgres://shop@NAME.service.consul/shop my-shop.service.consul",
        "${NOMAD_UPSTREAM_ADDR_VARIABLE} ${NOMAD_UPSTREAM_ADDR_shop2}",
    ],
)
def test_it_finds_its_own_renamed_service_and_not_the_live_one(text: str) -> None:
    old = text.replace("NAME", "shop").replace("VARIABLE", "shop")
    connect = {"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "shop"}]}}}
    services = [{"Name": "shop"}, {"Name": "${JOB}", "Connect": connect}]
    job = copy_of(group={"Services": services}, task={"Templates": [{"EmbeddedTmpl": old}], "Config": {"args": [old]}})
    name, (group,) = job.services[0], job.spec["TaskGroups"]
    new = text.replace("NAME", name).replace("VARIABLE", name.replace("-", "_"))
    assert (group["Tasks"][0]["Templates"], group["Tasks"][0]["Config"]) == ([{"EmbeddedTmpl": new}], {"args": [new]})
    assert group["Services"][1]["Connect"]["SidecarService"]["Proxy"]["Upstreams"] == [{"DestinationName": name}]


def test_a_container_loses_what_routes_requests_to_it() -> None:
    config = {"labels": [{"traefik.enable": "true", "team": "shop"}], "network_aliases": ["shop"]}
    assert copy_of(task={"Config": config}).spec["TaskGroups"][0]["Tasks"][0]["Config"] == {
        "labels": [{"team": "shop"}]
    }


@pytest.mark.parametrize(
    ("parts", "named"),
    [
        ({"job": {"Type": "system"}}, "the type system"),
        ({"job": {"Type": "sysbatch"}}, "the type sysbatch"),
        ({"group": {"Networks": [{"ReservedPorts": [{"Value": 443}]}]}}, "the static port 443"),
        ({"task": {"Resources": {"Networks": [{"ReservedPorts": [{"Value": 80}]}]}}}, "the static port 80"),
        ({"group": {"Volumes": {"v": {"Type": "host", "Source": "db"}}}}, "the volume db"),
        ({"group": {"Volumes": {"v": {"Type": "csi", "Source": "db", "ReadOnly": True}}}}, "the volume db"),
        ({"task": {"Config": {"volumes": ["/srv/db:/data"]}}}, "a writable mount of /srv/db"),
        ({"task": {"Config": {"mount": [{"type": "volume", "source": "db"}]}}}, "a writable mount of db"),
        ({"task": {"Config": {"volumes": [r"C:\db:C:\data"]}}}, "a writable mount of C:.db"),
        ({"task": {"CSIPluginConfig": {"ID": "ebs"}}}, "the CSI plugin ebs"),
        ({"group": {"Services": [{"Name": "in", "Connect": {"Gateway": {"Ingress": {}}}}]}}, "the gateway in"),
    ],
)
def test_what_cannot_be_kept_apart_needs_permission(parts: Json, named: str) -> None:
    with pytest.raises(WriteRefused, match=f"the job shop has {named}.*--allow-faults"):
        copy_of(**parts)
    assert copy_of(**parts, allows_faults=True).namespace == "dev"


def test_what_is_only_read_or_the_tasks_own_needs_none() -> None:
    mounts = [{"type": "bind", "source": "local/a"}, {"type": "bind", "source": "/etc", "readonly": True}]
    config = {"volumes": ["local/a:/a", "${NOMAD_ALLOC_DIR}/b:/b", "/etc/ssl:/ssl:ro,z"], "mount": mounts}
    volumes = {"v": {"Type": "host", "Source": "certificates", "ReadOnly": True}}
    assert copy_of(group={"Volumes": volumes}, task={"Config": config}).namespace == "dev"
