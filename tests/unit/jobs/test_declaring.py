"""The cluster that some jobs ask for, and what a declared one is missing for a job."""

import tomllib
from pathlib import Path

import pytest

from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.jobs.declaring import declare, misfit_of, why_impossible
from nomad_testkit.jobs.node_constraints import Constraint


def job(*constraints, driver="exec", resources=None, group=None, **fields):
    task = {"Name": "t", "Driver": driver, "Resources": resources}
    blocks = [dict(zip(("LTarget", "Operand", "RTarget"), one.split(" ", 2), strict=False)) for one in constraints]
    groups = [{"Name": "g", "Count": 1, "Tasks": [task], **(group or {})}]
    return {"ID": "j", "Type": "service", "Datacenters": ["*"], "Constraints": blocks, "TaskGroups": groups, **fields}


def volume(source, **more):
    return {"Volumes": {"v": {"Type": "host", "Source": source, **more}}}


def port(number, network=None):
    return {"Networks": [{"ReservedPorts": [{"Value": number, "HostNetwork": network}]}]}


def read(lines):
    return DeclaredCluster.read(Path("example.toml"), tomllib.loads("\n".join(lines)))


NEEDS = {
    'datacenter = "eu1"': job(Datacenters=["eu*"]),
    'datacenter = "far"': job("${node.datacenter} = far"),
    'node_pool = "gpu"': job(NodePool="gpu"),
    'node_class = "big"': job("${node.class} = big"),
    'name = "a"': job("${node.unique.name} set_contains_any a,b"),
    'hostname = "inky.local"': job("${attr.unique.hostname} == inky.local"),
    'meta = { role = "db" }': job("${meta.role} = db"),
    'meta = { "rack.id" = "1" }': job("${meta.rack.id} is_set"),
    'meta = { disks = "3" }': job("${meta.disks} > 2"),
    'meta = { zone = "eu-" }': job("${meta.zone} regexp ^(eu|us)-.*"),
    'meta = { api = "1.2.0" }': job("${meta.api} semver >= 1.2.0"),
    'meta = { tags = "a,b" }': job("${meta.tags} set_contains a,b"),
    'drivers = ["raw_exec"]': job(driver="raw_exec"),
    "docker = true": job(group={"Networks": [{"Mode": "bridge"}]}),
    'host_volumes = ["data"]': job(group=volume("data")),
    'host_volumes = ["d[0]", "d[1]"]': job(group={**volume("d", PerAlloc=True), "Count": 2}),
    'host_networks = ["inner"]': job(group=port(80, "inner")),
    'namespaces = ["ops"]': job(Namespace="ops"),
    "memory = 54272": job(resources={"MemoryMB": 50000}),
    "cpu = 24000": job(resources={"Cores": 8}),
}


@pytest.mark.parametrize("line", NEEDS)
def test_each_need_is_declared_and_missed_elsewhere(line):
    declared = declare([NEEDS[line]])
    assert line in declared.lines()
    assert misfit_of(NEEDS[line], read(declared.lines())) is None
    assert misfit_of(NEEDS[line], declare([job()]))


@pytest.mark.parametrize("line", NEEDS)
def test_the_lines_of_a_remedy_make_the_job_fit(line):
    declared = declare([job()])
    misfit = misfit_of(NEEDS[line], declared)
    assert misfit
    document, added = (tomllib.loads("\n".join(lines)) for lines in (declared.lines(), misfit.lines))
    clients = document["clients"]
    for name, keys in added.get("clients", {}).items():
        clients[name] = {**clients.get(name, {}), **keys}
    mended = DeclaredCluster.read(Path("example.toml"), {**document, **added, "clients": clients})
    assert (misfit_of(NEEDS[line], mended), misfit_of(job(), mended)) == (None, None)


def test_all_needs_fit_one_cluster():
    declared = read(declare(list(NEEDS.values())).lines())
    assert [line for line, one in NEEDS.items() if misfit_of(one, declared)] == []


@pytest.mark.parametrize(
    ("jobs", "counts"),
    [
        ([job(), job("${meta.a} = 1"), job("${meta.b} = 1", group=volume("v"))], [1]),
        ([job(), job(Datacenters=["a", "b"]), job(Datacenters=["b"])], [1]),
        ([job("${meta.a} = 1"), job("${meta.a} = 2")], [1, 1]),
        ([job("${meta.a} != 1"), job("${meta.a} = 1")], [1, 1]),
        ([job(" distinct_hosts true", group={"Count": 2})], [2]),
        ([job(group={**port(80), "Count": 9})], [3]),
        ([job(group={"Count": 9})], [1]),
        ([job(driver="java")], [1]),
    ],
)
def test_jobs_share_clients_where_they_can(jobs, counts):
    declared = read(declare(jobs).lines())
    assert [client.count for client in declared.clients.values()] == counts
    assert not any(misfit_of(one, declared) for one in jobs if not why_impossible(one))


@pytest.mark.parametrize(
    ("one", "why"),
    [
        (job(driver="podman"), "do not have the driver podman"),
        (job(group={"Networks": [{"Mode": "cni/x"}]}), "do not have the network cni/x"),
        (job(group={"Volumes": {"v": {"Type": "csi", "Source": "ebs"}}}), "no CSI volume, such as ebs"),
        (job(resources={"Devices": [{"Name": "nvidia/gpu"}]}), "no device nvidia/gpu"),
        (job(group=port(8500)), "listen on 8500 themselves"),
        (job("${attr.kernel.name} = windows"), "they have linux"),
        (job("${attr.unique.network.ip-address} = 10.0.0.1"), "names one machine"),
        (job("${meta.a} = 1", "${meta.a} = 2"), "no client was found that meets"),
        (job("${attr.kernel.name} = linux", "${attr.nomad.version} version >= 1.0"), ""),
    ],
)
def test_what_no_client_can_have_is_named(one, why):
    found = why_impossible(one)
    assert (len(found), why in "".join(found)) == (bool(why), True)


@pytest.mark.parametrize(
    ("typo", "meant"),
    [
        (job("${meta.rol} = db"), "role"),
        (job(group=volume("store-date")), "store-data"),
        (job(Datacenters=["hom"]), "home"),
        (job(Namespace="opps"), "ops"),
    ],
)
def test_a_near_miss_is_named(typo, meant):
    declared = declare([job("${meta.role} = db", group=volume("store-data"), Datacenters=["home"], Namespace="ops")])
    assert f"did you mean {meant}?" in str(misfit_of(typo, declared))


@pytest.mark.parametrize(
    ("operator", "value", "meeting", "failing"),
    [
        ("!=", "a", [None, "b"], ["a"]),
        ("is_not_set", "", [None], ["a"]),
        ("is_set", "", ["a"], [None]),
        ("set_contains", "a, b", ["b,a,c"], ["a", None]),
        ("set_contains_any", "a,b", ["b"], ["c"]),
        ("<", "10", ["9"], ["10", "11"]),
        (">=", "b", ["b", "c"], ["a"]),
        ("regexp", "^a", ["ab"], ["ba"]),
    ],
)
def test_constraints_are_evaluated_as_by_nomad(operator, value, meeting, failing):
    assert list(filter(Constraint("${meta.x}", operator, value).holds_for, [*meeting, *failing])) == meeting


@pytest.mark.parametrize("datacenters", [["*"], ["dc1"]])  # which decide whose client is declared first
def test_a_job_that_needs_several_clients_does_not_get_a_named_one(datacenters):
    several = job(group={**port(80), "Count": 2}, Datacenters=datacenters)
    clients = declare([job("${attr.unique.hostname} = inky"), several]).clients.values()
    assert sorted((client.hostname, client.count) for client in clients) == [("", 2), ("inky", 1)]
