"""The cluster that some jobs ask for, and what a declared one is missing for a job."""

import tomllib
from pathlib import Path

import pytest

from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.jobs.declaring import declare, misfit_of, why_impossible
from nomad_testkit.jobs.host_limits import HostCeilings, embedded_limits
from nomad_testkit.jobs.node_constraints import Constraint


def job(*constraints, driver="exec", resources=None, group=None, task=None, **fields):
    task = {"Name": "t", "Driver": driver, "Resources": resources, **(task or {})}
    blocks = [dict(zip(("LTarget", "Operand", "RTarget"), one.split(" ", 2), strict=False)) for one in constraints]
    groups = [{"Name": "g", "Count": 1, "Tasks": [task], **(group or {})}]
    return {"ID": "j", "Type": "service", "Datacenters": ["*"], "Constraints": blocks, "TaskGroups": groups, **fields}


def container(*constraints, **config):
    return job(*constraints, driver="docker", task={"Config": config})


def template(text="", **keys):
    return job(task={"Templates": [{"EmbeddedTmpl": text, **keys}]})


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
    "cpu = 44000": job(resources={"Cores": 8}),
    'name = "worker-0"': job("${node.unique.name} regexp worker-[0-9]"),
    'meta = { release = "1.2.1" }': job("${meta.release} version > 1.2"),
    'meta = { size = "5" }': job("${meta.size} is_set", "${meta.size} > 4.5"),
    'meta = { has = "a,b" }': job("${meta.has} set_contains a", "${meta.has} set_contains b"),
    'drivers = ["docker", "exec"]': job(group={"Services": [{"Connect": {"SidecarService": {}}}]}),
    "docker_volumes = true": container(volumes=["/etc/ssl:/ssl:ro"]),
    'host_paths = ["/srv/a"]': container(mount=[{"type": "bind", "source": "/srv/a/"}]),
    "docker_privileged = true": container(privileged=True),
    'docker_caps = ["net_admin"]': container(cap_add=["CAP_NET_ADMIN", "chown"]),
    'docker_modes = ["pid=host", "ipc=container:a-*"]': container(pid_mode="host", ipc_mode="container:a-${NOMAD_X}"),
    'docker_networks = ["web"]': container(network_mode="web"),
    'exec_caps = ["net_raw"]': job(task={"Config": {"cap_add": ["net_raw"]}}),
    "exec_root = true": job(task={"User": "root"}),
    'template_functions = ["writeToFile"]': template('[[ "a" | writeToFile "b" ]]', LeftDelim="[[", RightDelim="]]"),
    "template_host_files = true": template(SourcePath="/etc/hosts"),
    "memory_oversubscription = true": job(resources={"MemoryMB": 64, "MemoryMaxMB": 512}),
    "job_max_priority = 150": job(Priority=150),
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


@pytest.mark.parametrize("earlier", [None, declare([job(), job("${node.class} = edge", driver="docker")])])
def test_all_needs_fit_one_cluster(earlier):
    declared = read(declare(list(NEEDS.values()), earlier).lines())
    assert [line for line, one in NEEDS.items() if misfit_of(one, declared)] == []
    assert declare(list(NEEDS.values()), declared) == declared


@pytest.mark.parametrize(
    ("one", "keys"),
    [
        (container(volumes=["local/a:/a", "named:/b", "../alloc/data:/c", "${NOMAD_JOB_NAME}:/d"]), ""),
        (container(mount=[{"type": "tmpfs"}, {"type": "bind", "source": "local"}]), ""),
        (container(cap_add=["chown", "net_admn"], network_mode="host", privileged=False), ""),
        (container(network_mode="container:a", volumes=7, mount="x", cap_add=[[]]), ""),
        (job(driver="docker", task={"User": "root", "Env": {"D": "local"}, "Config": {"volumes": ["${D}:/d"]}}), ""),
        (job(task={"Config": {"pid_mode": "host"}}), ""),
        (job(resources={"MemoryMB": 64, "MemoryMaxMB": 64}, Priority=100), ""),
        (template('plugin {{ key "plugin" }} {{ .plugin }} {{ file "local/a" }} {{/* plugin */}}'), ""),
        (template('{{ file "/etc/hosts" }}'), "template_host_files"),
        (container(volumes=["../../a:/a"]), "docker_volumes"),
        (container(volumes=["${NOMAD_TASK_DIR}:/a"]), "docker_volumes"),
        (container(volumes=["${meta.data}/a:/a"]), "docker_volumes"),
        (container(volumes=["/var/run/docker.sock:/s", "/:/host", "/etc/app.conf:/c"]), "docker_volumes"),
        (container(volumes=["/srv/a:/a"]), "host_paths docker_volumes"),
        (container(mounts=[{"source": "named"}]), "docker_volumes"),
        (container(volume_driver="local"), "docker_volumes"),
        (container("${attr.driver.docker.volumes.enabled} = true"), "docker_volumes"),
    ],
)
def test_only_what_a_default_refuses_is_declared(one, keys):
    written = [line.partition(" = ")[0] for line in declare([one]).lines() if " = " in line]
    assert [key for key in written if key not in ("docker", "drivers", "cpu", "memory")] == keys.split()


@pytest.mark.parametrize(
    ("keys", "one", "version", "fits"),
    [
        ("docker_volumes = true", container(volumes=["/srv/new:/a"]), "", True),  # Docker creates it
        ("docker_volumes = true", container(mount=[{"type": "bind", "source": "/srv/new"}]), "", False),
        ('docker_caps = ["all"]', container(cap_add=["net_admin"]), "", True),
        ('exec_caps = ["net_admin"]', container(cap_add=["net_admin"]), "", False),
        ("", container(pid_mode="host"), "1.11.3+ent", True),
        ("", container(pid_mode="host"), "2.0.4", False),
        ("docker_privileged = true", container(pid_mode="host"), "2.0.4", True),
    ],
)
def test_a_job_fails_only_where_nomad_would_refuse_it(keys, one, version, fits):
    assert (misfit_of(one, read(["[clients.a]", 'drivers = ["docker"]', keys]), version) is None) == fits


def test_each_client_that_may_get_a_job_has_to_allow_it():
    tables = ("[clients.a]\ndocker_volumes = true", '[clients.b]\nnode_class = "b"', '[clients.c]\nnode_pool = "c"')
    misfit = misfit_of(NEEDS["docker_volumes = true"], read(f'{table}\ndrivers = ["docker"]' for table in tables))
    assert misfit
    assert misfit.lines == ["[clients.b]", "docker_volumes = true"]


@pytest.mark.parametrize(
    ("one", "why"),
    [
        (container(privileged="true"), "privileged containers"),
        (container(cap_add=["SYS_TIME", "net_admin"]), "the capability sys_time"),
        (container(devices=[{"host_path": "/dev/dri"}, {"host_path": "/dev/net/tun"}]), "the device /dev/dri"),
        (container(ulimit=[{"nofile": "1024:1048576", "memlock": "64"}]), "nofile above 524288"),
        (container(ulimit=[{"nofile": "1024", "memlock": "-1"}]), "memlock above 64"),
        (container(storage_opt=[{"size": "1G"}]), "storage options"),
        (job(driver="docker", task={"User": "1000:70000"}), "id above 65535"),
        (job(task={"User": "root"}), "the user root"),
        (job(resources={"Cores": 3}), "3 cores"),
        (job(resources={"Cores": 2}), ""),
    ],
)
def test_what_an_embedded_host_cannot_run_is_named(one, why):
    found = embedded_limits(one, HostCeilings(processors=2, memlock=64))
    assert (len(found), why in "".join(found)) == (bool(why), True)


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
        (container(runtime="nvidia"), "the runtime nvidia"),
        (container(logging=[{"type": "loki"}]), "the log driver loki"),
        (container(mount=[{"volume_options": [{"driver_config": [{"name": "pxd"}]}]}]), "the volume driver pxd"),
        (container(runtime="runc", logging=[{"type": "journald"}], volume_driver="local"), ""),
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
        ("version", "> 1.2, != 1.9", ["1.10", "v1.2.1"], ["1.2.0", "1.9", "new", None]),
        ("version", "~> 1.2", ["1.2", "1.9.1"], ["1.1", "2.0"]),
        ("semver", "~> 1.2.3", ["1.2.4"], ["1.2.2", "1.3.0"]),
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
