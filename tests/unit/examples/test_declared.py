"""An example.toml that declares only clients."""

import gzip
import hashlib
import json
import re
import subprocess

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError

CLIENT = '[clients.a]\ndrivers = ["exec"]\n'


def load(folder, text):
    (folder / "example.toml").write_text(text)
    return Example.load(folder)


def test_each_table_is_a_group_beside_one_server(tmp_path):
    example = load(tmp_path, f'docker = true\n{CLIENT}count = 2\n[clients.b-2]\ndrivers = ["docker"]')
    assert (example.groups, example.docker) == (("servers", "a", "b-2"), True)
    assert (example.sizes.nomad_servers, example.sizes.nomad_clients) == (1, 3)
    assert example.replace(num_b_2=4).sizes.nomad_clients == 6


def test_a_teams_text_stays_text_in_user_data(tmp_path):
    text = "$(touch x) `touch x` ${num_servers} 'END"
    example = load(tmp_path, f'{CLIENT}meta = {{ a = "{text}" }}\nhost_volumes = ["{text}", "../up"]')
    script = example.rendered[1].module.user_data.decode().partition("\n#!/bin/bash")[0]
    (tmp_path / "config").mkdir()
    script = script.replace("/opt/nomad", str(tmp_path)).replace("/srv", str(tmp_path))
    subprocess.run(["bash", "-c", script], cwd=tmp_path, check=True)
    assert text.replace("$", r"\u0024") in (tmp_path / "config/zz-declared.hcl").read_text()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["config", "example.toml", "host-volumes"]
    assert len(list((tmp_path / "host-volumes").iterdir())) == 2


def test_a_client_has_nomads_defaults(tmp_path):
    example = load(tmp_path, '[clients.a]\ndrivers = ["docker", "exec"]')
    server, client = (group.module.user_data.decode().partition("\n#!/bin/bash")[0] for group in example.rendered)
    assert example.docker
    assert 'plugin "docker"' in client  # which replaces the bundled block
    assert not re.search(r"allow_|allowed_|volumes|denylist|sandbox|oversubscription|priority", server + client)


def test_a_host_path_is_created_unless_it_exists(tmp_path):
    (kept := tmp_path / "kept").mkdir(0o700)
    (tmp_path / "config").mkdir()
    paths = [tmp_path / "new `touch x`/inner", tmp_path / "new `touch x`", kept, tmp_path / "example.toml/below"]
    example = load(tmp_path, f"{CLIENT}host_paths = {json.dumps(list(map(str, paths)))}")
    script = example.rendered[1].module.user_data.decode().partition("\n#!/bin/bash")[0]
    subprocess.run(["bash", "-c", script.replace("/opt/nomad", str(tmp_path))], cwd=tmp_path, check=True)
    assert [path.stat().st_mode & 0o777 for path in paths[:3]] == [0o777, 0o777, 0o700]


def test_many_host_volumes_are_compressed_until_the_table_is_named(tmp_path):
    names = [hashlib.sha256(bytes(number)).hexdigest()[:20] for number in range(1000)]
    user_data = load(tmp_path, f"{CLIENT}host_volumes = {json.dumps(names[:300])}").rendered[1].module.user_data
    assert names[299] in gzip.decompress(user_data).decode()
    assert b"${cluster_tag_key}" not in gzip.decompress(user_data)
    with pytest.raises(ExampleError, match=r"clients\.a: .*fewer host_volumes"):
        load(tmp_path, f"{CLIENT}host_volumes = {json.dumps(names)}")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("clients = {}", "clients: found none"),
        (CLIENT + "host_volume = []", "clients.a.host_volume: .*did you mean host_volumes"),
        (CLIENT + 'cpu = "1"', "clients.a.cpu: found the string '1'; expected an integer"),
        (CLIENT + "memory = 0", "clients.a.memory: .*expected 1 or more"),
        (CLIENT + 'count = 2\nname = "x"', "clients.a.count: .*since the client has a name"),
        (CLIENT + 'hostname = "a; b"', "clients.a.hostname: "),
        (CLIENT + 'node_pool = "all"', "clients.a.node_pool: "),
        (CLIENT + 'meta = { a = "x\\nEND" }', "clients.a.meta: .*without control characters"),
        (CLIENT.replace("exec", "java"), "clients.a.drivers: .*of docker, exec, raw_exec"),
        (CLIENT + 'exec_caps = ["net_admn"]', "clients.a.exec_caps: .*did you mean net_admin"),
        (CLIENT + 'host_paths = ["srv"]', "clients.a.host_paths: .*absolute paths"),
        (CLIENT + 'docker_modes = ["host"]', "clients.a.docker_modes: .*such as pid=host"),
        (CLIENT + 'docker_networks = ["a; b"]', "clients.a.docker_networks: "),
        (CLIENT + 'template_functions = ["env"]', "clients.a.template_functions: .*writeToFile"),
        (f"job_max_priority = 99\n{CLIENT}", "job_max_priority: .*100 to 32766"),
        (CLIENT.replace(".a", ".servers"), "the name 'servers'"),
        (f'namespaces = ["a\'b"]\n{CLIENT}', "namespaces: "),
    ],
)
def test_a_mistake_is_named_with_its_key(tmp_path, text, message):
    with pytest.raises(ExampleError, match=f"example.toml: .*{message}"):
        load(tmp_path, text)
