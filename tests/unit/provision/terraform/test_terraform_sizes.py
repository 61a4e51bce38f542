"""The sizes that a copy gets where no variable of a usual name has them, and the zones that stand in."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.cases.configurations import write

from nomad_testkit.errors import SettingsError
from nomad_testkit.provision.terraform.account.zones import named_zones
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.copy.sizes import Sizes
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.choices import choices_of, next_example
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings


def block(header, *lines):
    return f"{header} {{\n" + "".join(f"  {line}\n" for line in lines) + "}\n"


def hosts(name, *lines):
    return block(f'resource "aws_instance" "{name}"', *lines)


def group(name, least, most, desired=None):
    lines = [f"min_size = {least}", f"max_size = {most}", *([f"desired_capacity = {desired}"] if desired else [])]
    return block(f'resource "aws_autoscaling_group" "{name}"', *lines)


def call(name, *lines):
    return block(f'module "{name}"', 'source = "./m"', *lines)


def sized(folder, files, **sizes):
    example = TerraformExample.of(write(folder, **files)).with_settings(Settings(**(sizes or {"servers": 1})))
    found = Sizes.find(example, Module.read(folder), folder)
    found.write(folder)
    return found


def overrides(folder):
    def flat(value, name):
        items = value.items() if isinstance(value, dict) else None
        return [(name, value)] if items is None else [one for key, item in items for one in flat(item, f"{name}.{key}")]

    files = folder.rglob("*sizes_override.tf.json")
    return {name[1:]: value for file in files for name, value in flat(json.loads(file.read_text()), "")}


MODULE = {"m/main.tf": 'variable "size" { default = 3 }\n' + group("this", "var.size", "var.size", "var.size")}
THREE = hosts("server", "count = 3")
OF_GROUP = "resource.aws_autoscaling_group.servers"
CHANGED = {
    "count": ({"main": THREE}, {"resource.aws_instance.server.count": 1}),
    "JSON": (
        {"main.tf.json": '{"resource": {"aws_instance": {"server": {"count": 3}}}}'},
        {"resource.aws_instance.server.count": 1},
    ),
    "argument": (
        {"main": call("servers", "size = 3") + call("clients", "size = 3")} | MODULE,
        {"module.servers.size": 1},
    ),
    "module's default": ({"main": call("servers") + call("clients")} | MODULE, {"module.servers.size": 1}),
    "local": ({"main": "locals { n = 3 }\n" + call("servers", "size = local.n")} | MODULE, {"locals.n": 1}),
    "shared local": (
        {"main": "locals { n = 3 }\n" + call("servers", "size = local.n") + call("clients", "size = local.n")} | MODULE,
        {"module.servers.size": 1},
    ),
    "number of zones": (
        {"main": "locals { az_count = 3 }\n" + hosts("server", "count = local.az_count")},
        {"resource.aws_instance.server.count": 1},
    ),
    "part of a local": (
        {"main": "locals { n = { a = 3 } }\n" + hosts("server", "count = local.n.a")},
        {"locals.n": '${merge({"a" = 3}, { "a" = 1 })}'},
    ),
    "bounds": ({"main": group("servers", 2, 5, 3)}, {f"{OF_GROUP}.desired_capacity": 1, f"{OF_GROUP}.min_size": 1}),
    "one of several calls": (
        {"main": call("pool", "for_each = { server = 3, client = 3 }", "size = each.value")} | MODULE,
        {"module.pool.size": '${each.key == "server" ? 1 : (each.value)}'},
    ),
    "repeated module": (
        {"main": call("server", "count = 3"), "m/main.tf": hosts("this", "count = 1")},
        {"module.server.count": 1},
    ),
    "an address for each": (
        {
            "main": THREE
            + block('resource "aws_eip" "a"', "count = 3", "instance = aws_instance.server[count.index].id")
        },
        {"resource.aws_instance.server.count": 1, "resource.aws_eip.a.count": 1},
    ),
    "role in a tag": (
        {"main": hosts("a", "count = 3", 'tags = { Name = "nomad-server" }') + hosts("b", "count = 2")},
        {"resource.aws_instance.a.count": 1},
    ),
    "beside Consul": (
        {"main": hosts("consul_server", "count = 3") + hosts("nomad", "count = 3") + hosts("bastion")},
        {"resource.aws_instance.nomad.count": 1},
    ),
    "beside Vault": (
        {"main": hosts("vault_server", "count = 5") + hosts("nomad_master", "count = 3")},
        {"resource.aws_instance.nomad_master.count": 1},
    ),
    "right already": ({"main": hosts("server")}, {}),
}


@pytest.mark.parametrize(("files", "expected"), CHANGED.values(), ids=CHANGED)
def test_a_size_changes_where_it_is_written(tmp_path, files, expected):
    found = sized(tmp_path, files)
    assert overrides(tmp_path) == expected
    assert len(found.substitutions) == bool(expected)


@pytest.mark.parametrize(("name", "settings"), [("vault_server", {}), ("git_server", {"other_hosts": ("git_server",)})])
def test_the_variable_of_other_servers_stays(tmp_path, name, settings):
    main = 'variable "n" { default = 5 }\n' + hosts(name, "count = var.n") + hosts("masters", "count = 3")
    example = TerraformExample.of(write(tmp_path, main=main)).with_settings(Settings(servers=1, **settings))
    Sizes.find(example, Module.read(tmp_path), tmp_path).write(tmp_path)
    assert (dict(example.given), overrides(tmp_path)) == ({}, {"resource.aws_instance.masters.count": 1})


def test_the_substitution_names_each_place(tmp_path):
    files = {"main": hosts("server", 'user_data = file("a.sh")', "count = 3"), "a.sh": "\nbootstrap_expect = 3"}
    (line,) = sized(tmp_path, files).substitutions
    assert line == "nomad_servers = 1 stands in for the size 3 of aws_instance.server, in main.tf:3, a.sh:2"


def test_the_bounds_make_room_for_a_variable(tmp_path):
    main = 'variable "num_clients" { default = 2 }\nvariable "most" { default = 2 }\n'
    found = sized(tmp_path, {"main": main + group("clients", 0, "var.most", "var.num_clients")}, clients=4)
    assert (found.variables, overrides(tmp_path)) == ({"most": 4}, {})


@pytest.mark.parametrize(
    ("user_data", "script", "others", "expected"),
    [
        ('"nomad agent -bootstrap-expect=3"', "", "", "-bootstrap-expect=1"),
        ('file("a.sh")', '{"bootstrap_expect": 3}', "", '"bootstrap_expect": 1'),
        ('file("a.sh")', "run-nomad --num-servers 3", "", "--num-servers 1"),
        ('file("a.sh")', "N=3\nbootstrap_expect = $N", "", "N=1"),
        ('templatefile("a.sh", { n = 3, m = 3 })', "bootstrap_expect = ${n}", "", "{ n = 1, m = 3 }"),
        ('templatefile("a.sh", { n = local.b })', "bootstrap_expect = ${n}", "locals { b = 3 }", "{ n = 1 }"),
        ('"-bootstrap-expect=${local.b}"', "", "locals { b = 3 }", "-bootstrap-expect=${1}"),
        (
            'templatefile("a.sh", { count = 3 })',
            "bootstrap_expect = ${count}",
            hosts("client", "count = 3"),
            '"client" {\n  count = 3',
        ),
        ('file("a.sh")', "bootstrap_expect = 5", "", "bootstrap_expect = 5"),
        (
            'file("a.sh")',
            "bootstrap_expect = 3\nserver {\n bootstrap_expect = 3\n}",
            hosts("consul", "count = 3"),
            "bootstrap_expect = 3\nserver {\n bootstrap_expect = 1\n}",
        ),
    ],
    ids=[
        "option",
        "JSON",
        "upstream",
        "shell",
        "template",
        "local",
        "interpolation",
        "the clients stay",
        "a defect stays",
        "Consul's stays",
    ],
)
def test_the_servers_expect_their_new_number(tmp_path, user_data, script, others, expected):
    sized(tmp_path, {"main": hosts("server", "count = 3", f"user_data = {user_data}") + others, "a.sh": script})
    assert expected in (tmp_path / "main.tf").read_text() + (tmp_path / "a.sh").read_text()


@pytest.mark.parametrize(
    ("files", "named"),
    [
        ({"main": hosts("server_a") + hosts("server_b")}, "aws_instance.server_a (main.tf:1), aws_instance.server_b"),
        (
            {"main": THREE + 'output "a" { value = aws_instance.server[2].id }'},
            "main.tf:4 names aws_instance.server[2]",
        ),
        ({"main": call("servers") + call("clients"), "m/main.tf": hosts("a", "count = 3")}, "(m/main.tf:2) with"),
        ({"main": hosts("a", "count = 3") + hosts("b")}, "no group of servers among aws_instance.a (main.tf:2)"),
    ],
    ids=["several", "named host", "shared literal", "no role"],
)
def test_a_size_that_cannot_be_given_is_refused_with_its_line(tmp_path, files, named):
    with pytest.raises(SettingsError, match="remove nomad_servers") as caught:
        TerraformExample.of(write(tmp_path, **files)).with_settings(Settings(servers=1))
    assert named in str(caught.value)


VARIABLE = 'variable "num_servers" { default = 3 }\n' + hosts("server", "count = var.num_servers")


@pytest.mark.parametrize(("old", "new"), [(THREE, THREE), (THREE, VARIABLE), (VARIABLE, THREE)])
def test_the_next_version_gets_the_same_size(tmp_path, old, new):
    first = TerraformExample.of(write(tmp_path / "old", main=old)).with_settings(settings := Settings(servers=1))
    earlier = SimpleNamespace(choices=choices_of(first, settings), users_var_files=list, variables={})
    second = next_example(earlier, folder := write(tmp_path / "new", main=new), {}, [], Path())  # type: ignore[arg-type]
    Sizes.find(second, Module.read(folder), folder).write(folder)
    assert [*overrides(folder).values(), *second.given.values()] == [1]


@pytest.mark.parametrize(
    ("main", "zones"),
    [
        (
            block('resource "aws_route53_record" "a"', 'zone_id = "Z1"', 'name = "a.corp.example"'),
            {"Z1": "corp.example"},
        ),
        ('variable "z" { default = "Z1" }\ndata "aws_route53_zone" "a" { zone_id = var.z }', {"Z1": "z1.example"}),
        (block('resource "aws_route53_record" "a"', "zone_id = aws_route53_zone.a.id", 'alias { zone_id = "Z1" }'), {}),
    ],
    ids=["record", "variable", "alias"],
)
@pytest.mark.parametrize("embedded", [True, False])
def test_a_zone_id_gets_a_stand_in_but_not_on_aws(tmp_path, main, zones, embedded):
    values = Values(TerraformExample.of(write(tmp_path, main=main)), Module.read(tmp_path), Settings(), embedded)
    assert named_zones(values) == (zones if embedded else {})
