"""The groups in a state, and the roles that their hosts turn out to have."""

import json
from unittest.mock import Mock

import pytest
from support.cases.configurations import write

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.api_protection import configured_roles
from nomad_testkit.errors import BrokenError, Cause, notes_of
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.terraform.config.roles import is_bastion
from nomad_testkit.provision.terraform.guards.tags import ignore_run_tags
from nomad_testkit.provision.terraform.hosts.groups import Group, groups_in
from nomad_testkit.provision.terraform.hosts.role_discovery import (
    OTHER_HOSTS,
    Layout,
    RoleDiscovery,
    Seen,
    await_roles,
    lacking_agents,
    layout,
    mentions_nomad,
)
from nomad_testkit.provision.terraform.state import Resource, State
from nomad_testkit.wait import Broken, Deadline, Ok

ASG, INSTANCE = "aws_autoscaling_group", "aws_instance"
CONSUL, NOMAD, CLIENT = "consul_servers", "nomad_servers", "nomad_clients"


def state(*rows):
    return State(
        tuple(
            Resource(module, kind, name, key, {"id": f"i-{number}", "name": f"asg-{number}"})
            for number, (module, kind, name, key) in enumerate(rows)
        )
    )


@pytest.mark.parametrize(
    ("rows", "sizes"),
    [
        (
            [("module.stack", INSTANCE, name, at) for name in ("server", "client") for at in (0, 1)],
            {"server": 2, "client": 2},
        ),
        ([("", INSTANCE, "hosts", key) for key in ("server-1", "server-2", "Web A")], {"server": 2, "web": 1}),
        ([(f"module.{name}", ASG, "autoscaling_group", None) for name in ("servers", "gpu")], {"servers": 0, "gpu": 0}),
        ([(f'module.pool["{key}"]', ASG, "nomad_client", None) for key in ("cpu", "gpu")], {"cpu": 0, "gpu": 0}),
        ([("", ASG, "clients", at) for at in (0, 1)], {"clients": 0, "clients_2": 0}),
        ([(f"module.nodes[{at}]", INSTANCE, "this", 0) for at in (0, 1)], {"nodes": 2}),
        ([("", INSTANCE, "main", None), ("", "aws_vpc", "main", None)], {"hosts": 1}),
    ],
)
def test_groups_are_named_after_what_tells_them_apart(rows, sizes):
    assert {group.name: len(group.instance_ids) for group in groups_in(state(*rows))} == sizes


def test_hosts_that_an_output_names_are_not_listed_twice():
    tagged = Resource("", INSTANCE, "workers", 0, {"id": "i-9", "tags_all": {"part": "clients"}})
    resources = (*state(("", ASG, "one", None), ("", ASG, "servers", None)).resources, tagged)
    hinted = [Group("servers", asg_name="asg-0"), Group("clients", tag=("part", "clients"))]
    assert groups_in(State(resources), besides=hinted) == [Group("servers_2", asg_name="asg-1")]


@pytest.mark.parametrize(
    ("name", "arguments", "texts", "roles"),
    [
        ("nomad", (), ["server {\n  enabled = true\n}\nacl { enabled = true }"], {NOMAD}),
        (
            "nomad",
            (),
            ['client {\n options = { "a" = "}" }\n enabled = true\n}', "client { enabled = false }"],
            {CLIENT},
        ),
        ("nomad", (), ["server {\n enabled = false\n default_scheduler_config { enabled = true }\n}"], set()),
        ("nomad", (), ['{"server": [{"enabled": true}], "client": {"enabled": true}}'], {NOMAD, CLIENT}),
        ("nomad", (), ["# server { enabled = true }\n/* client {\nenabled = true } */"], set()),
        ("nomad", ("-dev-connect",), [], {NOMAD, CLIENT}),
        ("nomad", ("-client", "-servers=a"), [], {CLIENT}),
        ("consul", (), ['{"server": true}'], {CONSUL}),
        ("consul", (), ["server = true", "server = false"], set()),
        ("consul", (), ["node_meta { server = true }"], set()),
        ("consul", ("-server",), ["server = false"], {CONSUL}),
        ("consul", ("-server=false",), ["server = true"], set()),
    ],
)
def test_roles_are_read_from_files_and_the_command_line(name, arguments, texts, roles):
    files = {f"/etc/agent/{number}.hcl": text for number, text in enumerate(texts)}
    assert configured_roles(Agent(name, arguments=("agent", *arguments), config_paths=("/etc/agent",)), files) == roles


def host(group, *roles, agents=None, sign=""):
    running = {role.partition("_")[0] for role in roles} if agents is None else set(agents)
    return Seen(group, frozenset(running), frozenset(roles), sign)


def found(*hosts, hints=None, divisible=(), empty=()):
    seen = {f"i-{number}": one for number, one in enumerate(hosts)}
    sizes = dict.fromkeys([*(one.group for one in hosts), *empty], 1)
    hints = hints or Roles()
    return lacking_agents(seen, hints, divisible) or layout(seen, sizes, hints, divisible)


def test_several_groups_of_clients_and_hosts_without_agents():
    hosts = [host("brain", CONSUL, NOMAD), host("cpu", CLIENT), host("gpu", CLIENT), host("grafana")]
    roles = Roles(("brain",), ("brain",), ("cpu", "gpu", "spot_workers"))
    assert found(*hosts, host("vault", agents=["consul"]), empty=["spot_workers"]) == Ok(Layout(roles, ("grafana",)))


def test_instances_of_one_resource_are_divided_by_their_roles():
    hosts = [host("node", CONSUL), host("node", NOMAD), host("node", CLIENT)]
    names = ["node_consul_servers", "node_nomad_servers", "node_clients"]
    moved = dict(zip(("i-0", "i-1", "i-2"), names, strict=True))
    assert found(*hosts, divisible=["node"]) == Ok(Layout(Roles(*((name,) for name in names)), (), moved))


@pytest.mark.parametrize(
    ("broken", "why"),
    [
        (host("workers"), "its group is named workers"),
        (host("nomad_clients", agents=["consul"]), "its group is named nomad_clients"),
        (host("pool", sign="its user data starts it"), "its user data starts it"),
        (host("pool", agents=["nomad"]), "its agent has been started"),
        (host("brain"), "others of its group do"),
        (host("hinted"), "an output names its group"),
        (host("consul"), "runs no Consul agent"),
    ],
)
def test_a_broken_client_is_not_taken_for_a_bastion(broken, why):
    lacking = found(host("brain", NOMAD), broken, hints=Roles(nomad_clients=("hinted",)))
    assert list(lacking) == ["i-1"]
    assert lacking["i-1"].endswith(why)


def test_consul_servers_may_share_their_user_data_and_their_name_with_nomads():
    hosts = [host("servers", CONSUL, sign="its user data starts it"), host("nomad", NOMAD, CLIENT)]
    assert found(*hosts) == Ok(Layout(Roles(("servers",), ("nomad",), ("nomad",))))


@pytest.mark.parametrize(
    ("hosts", "said"), [([host("pool", CLIENT)], "pool: Nomad clients"), ([host("db")], "db: no agent")]
)
def test_a_deployment_without_servers_is_broken(hosts, said):
    assert found(*hosts) == Broken(f"expected a Nomad server among the hosts, found {said}")


def test_consul_servers_whose_nomad_never_starts_are_no_cluster_of_consul_alone():
    assert list(found(host("node", CONSUL, sign="its user data starts it"))) == ["i-0"]
    assert found(host("node", CONSUL)) == Ok(Layout(Roles(("node",))))


@pytest.mark.parametrize(
    ("module", "client", "failure"),
    [
        ("", host("clients", agents=["consul"]), ""),
        ("", None, ""),
        ("", host("clients"), "runs no Consul agent"),
        ("", host("clients", agents=["consul"], sign="its user data starts it"), "runs no Nomad"),
        ("", Seen("clients", frozenset({"consul"}), has_nomad=True), "runs no Nomad"),
        ('variable "nomad_version" {}', host("clients", agents=["consul"]), "runs no Nomad"),
    ],
)
def test_servers_and_clients_are_consuls_without_any_trace_of_nomad(module, client, failure, tmp_path, monkeypatch):
    root = write(tmp_path / "root", main='module "hosts" { source = "./hosts" }')
    write(root / "hosts", main=module)
    monkeypatch.setattr(RoleDiscovery, "_look", lambda _, one: one.seen)
    seen = filter(None, [host("servers", CONSUL), client])
    hosts = [Mock(instance_id=one.group, instance=Mock(group=one.group), seen=one) for one in seen]
    sizes, hints = {"servers": 1, "clients": len(hosts) - 1}, Roles(("servers",), ("servers",), ("clients",))
    answer = RoleDiscovery(hosts, sizes, hints, (), Deadline.after(0), expects_nomad=mentions_nomad(root))()
    if failure:
        assert isinstance(answer, Broken)
        assert failure in answer.reason
    else:
        assert answer == Ok(Layout(Roles(("servers",))))


def test_overrides_reach_neither_the_users_module_nor_a_block_that_stands_for_the_callers(tmp_path):
    mine = write(tmp_path / "mine", main='provider "aws" { profile = "prod" }')
    inner = write(mine / "inner", main='provider "aws" {\n  alias = "x" # of the caller\n}')
    root = write(tmp_path / "root", main="")
    (root / ".terraform/providers/registry/hashicorp/aws").mkdir(parents=True)
    modules = [{"Dir": ".terraform/modules/mine"}, {"Dir": str(inner)}]
    write(root / ".terraform/modules", **{"modules.json": json.dumps({"Modules": modules})})
    (root / ".terraform/modules/mine").symlink_to(mine)
    ignore_run_tags(root)
    written = sorted(str(path.parent.relative_to(tmp_path)) for path in tmp_path.rglob("*override.tf"))
    assert written == ["root", "root/.terraform/modules/mine"]
    assert str(mine) not in (root / ".terraform/modules/modules.json").read_text()


def test_a_bastion_is_known_by_its_name():
    names = ["bastion", "nomad_bastion", "jumphost", "jump_box", "jumpstart_clients", "servers"]
    assert [name for name in names if is_bastion(name)] == names[:4]


def test_a_host_without_its_agent_is_a_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RoleDiscovery, "_look", lambda *_: Seen("workers"))
    worker = Mock(instance_id="i-1", instance=Mock(group="workers"))
    answer = RoleDiscovery([worker], {"workers": 1}, Roles(), (), Deadline.after(0))()
    assert isinstance(answer, Broken)
    assert answer.causes == (Cause("agent-missing", "workers", "i-1", f"{OTHER_HOSTS} workers"),)


@pytest.mark.parametrize(
    ("kind", "hosts", "groups"),
    [
        ("user-data-failed", ["vault-0"], "vault"),
        ("login-refused", ["db-1", "vault-0", "db-0"], "vault,db"),
        ("user-data-failed", ["vault-0", "servers-1"], ""),
        ("agent-missing", ["vault-0"], ""),
        ("timeout", [""], ""),
    ],
)
def test_only_failed_hosts_that_may_be_others_get_that_remedy(kind: str, hosts: list[str], groups: str) -> None:
    error = BrokenError("its log mentions db-1").with_causes([Cause(kind, host=name) for name in hosts])
    readiness = Mock(await_hosts=Mock(side_effect=error))
    with pytest.raises(BrokenError):
        await_roles(Mock(hosts={"servers": 3, "vault": 1, "db": 2}), readiness, Mock())
    assert notes_of(error) == ([f"{OTHER_HOSTS} {groups}"] if groups else [])
