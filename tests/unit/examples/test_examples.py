"""An example.toml: what is read from it, and how each mistake in it is reported."""

import re
from pathlib import Path
from typing import Any

import pytest
from support.cases.example_folders import TOML, write_example

from nomad_testkit.errors import ExampleError
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import AgentCounts, Roles
from nomad_testkit.examples.variables import Variable, expand_user_data
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.cluster_tables import LAUNCHING, TERMINATING, EbsBlockDevice, LifecycleHook, Tag

COLOCATED = "nomad-consul-colocated-cluster"
SEPARATE = "nomad-consul-separate-cluster"
CONSUL = "consul-cluster"
NO_KEY = "a key that means nothing here; did you mean"
SCRIPT = b"#!/bin/bash\necho ${size} ${cluster_name} ${zones} ${HOME} $${size} ${tags} ${marks}\n"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return write_example(tmp_path, user_data=SCRIPT)


@pytest.mark.parametrize(
    ("name", "topology", "variables", "sizes"),
    [
        (COLOCATED, "colocated", {}, AgentCounts(3, 3, 6)),
        (COLOCATED, "colocated", {"num_servers": 1, "num_clients": 0}, AgentCounts(1, 1, 0)),
        (CONSUL, "consul", {}, AgentCounts(3, 0, 0)),
        (SEPARATE, "separate", {"num_consul_servers": 5, "num_nomad_clients": 2}, AgentCounts(5, 3, 2)),
    ],
)
def test_an_examples_topology_and_sizes(
    name: str, topology: str, variables: dict[str, int], sizes: AgentCounts
) -> None:
    example = Example.load(name).replace(**variables)
    assert (example.roles.topology, example.sizes) == (topology, sizes)
    assert Roles(("both", "consul"), ("both",), ("clients",)).topology == "mixed"


def test_variables_reach_inputs_and_user_data(folder: Path) -> None:
    example = Example.load(folder / "example.toml").replace(size=5, zones=["c"], price=0.5)
    (group,) = example.render(inbound_cidr_blocks=["10.0.0.0/8"])
    module = group.module
    assert (module.cluster_name, module.sizes, module.spot_price) == ("mine-x", (5, 5, 5), 0.5)
    assert (module.tags, module.security_group_tags) == ((Tag(key="team", value="a"),), {"purpose": "test"})
    assert module.allowed_inbound_cidr_blocks == ("10.0.0.0/8",)
    tables = b'[{"key": "team", "value": "a"}] {"purpose": "test"}'
    assert module.user_data == b"#!/bin/bash\necho 5 mine c ${HOME} ${size} " + tables + b"\n"
    assert {port.number for port in group.rules["nomad-security-group-rules"].ports} == {4646, 4647, 4648}


def test_extra_modules_have_inputs(folder: Path) -> None:
    def loaded(table: str) -> Example:
        listed = 'extra_modules = ["nomad-security-group-rules"]'
        (folder / "example.toml").write_text(TOML.replace(listed, f"extra_modules = {table}"))
        return Example.load(folder)

    (folder / "boot.sh").write_text("#!/bin/sh\nrun-nomad --server\n")  # which has fixed ports
    client = "consul-client-security-group-rules"
    (group,) = loaded(f"{{ consul-iam-policies = {{}}, {client} = {{ serf_lan_port = 8301 }} }}").rendered
    assert list(group.policies) == ["consul-iam-policies"]
    assert {port.number for port in group.rules[client].ports} == {8301}
    assert loaded("{ consul-iam-policies = { enabled = false } }").rendered[0].policies == {}
    with pytest.raises(ExampleError, match="max_dynamic_port: found 100; expected min_dynamic_port, 20000, or more"):
        loaded("{ nomad-job-security-group-rules = { max_dynamic_port = 100 } }")
    for inputs, said in (
        ("serf_port = 70000", "serf_port: found 70000; expected a port from 1 to 65535"),
        ("rpc_port = 4600", "rpc_port: found 4600; expected 4647, where Nomad's"),
        ("allowed_inbound_security_group_count = 1", "allowed_inbound_security_group_count: found 1; expected 0,"),
        ("http_prot = 1", f"http_prot: found {NO_KEY} http_port"),
    ):
        with pytest.raises(ExampleError) as caught:
            loaded(f"{{ nomad-security-group-rules = {{ {inputs} }} }}")
        assert f": groups.servers.extra_modules.nomad-security-group-rules.{said}" in str(caught.value)


def test_lifecycle_hooks_may_be_a_table_by_name(tmp_path: Path) -> None:
    inputs = f'lifecycle_hooks = {{ in = {{ lifecycle_transition = "{LAUNCHING}" }} }}'
    (group,) = Example.load(write_example(tmp_path, inputs=inputs)).render()
    assert group.module.lifecycle_hooks == (LifecycleHook(name="in", lifecycle_transition=LAUNCHING),)


def test_inputs_may_be_lists_and_tables(tmp_path: Path) -> None:
    inputs = f"""
        termination_policies = ["OldestInstance", "Default"]
        ebs_block_devices = [{{ device_name = "/dev/sdf", volume_size = 2 }}]

        [[groups.servers.inputs.lifecycle_hooks]]
        name = "in"
        lifecycle_transition = "{LAUNCHING}"
        heartbeat_timeout = 30

        [[groups.servers.inputs.lifecycle_hooks]]
        name = "out"
        lifecycle_transition = "{TERMINATING}"
        default_result = "CONTINUE"
        """
    (group,) = Example.load(write_example(tmp_path, inputs=inputs)).render()
    assert group.module.chosen_termination_policies == ("OldestInstance", "Default")
    assert group.module.ebs_block_devices == (EbsBlockDevice(device_name="/dev/sdf", volume_size=2),)
    assert group.module.lifecycle_hooks == (
        LifecycleHook(name="in", lifecycle_transition=LAUNCHING, heartbeat_timeout=30),
        LifecycleHook(name="out", lifecycle_transition=TERMINATING, default_result="CONTINUE"),
    )


@pytest.mark.parametrize(
    ("type_", "value", "seen"),
    [
        ("server-count", 0, "the integer 0; expected an odd number from 1 to 7: Raft elects"),
        ("server-count", -1, "the integer -1; expected an odd number from 1 to 7: Raft elects"),
        ("server-count", 2, "the integer 2; expected an odd number from 1 to 7: Raft needs a majority, so 2 servers"),
        ("server-count", 9, "the integer 9; expected an odd number from 1 to 7: every write"),
        ("server-count", "3", "the string '3'; expected an integer"),
        ("server-count", True, "the boolean true; expected an integer"),
        ("server-count", 3.0, "the float 3.0; expected an integer"),
        ("count", -1, "the integer -1; expected 0 or more"),
        ("cluster-tag-key", "aws:x", "the string 'aws:x'; expected a tag key"),
        ("user-name", "Root", "the string 'Root'; expected a user's name"),
        ("ami-id", "debian", "the string 'debian'; expected an AMI id such as ami-0abc1234"),
        ("instance-type", "micro", "the string 'micro'; expected an instance type"),
        ("cluster-name", "a/b", "the string 'a/b'; expected letters, digits, -, _ and . only"),
        ("cluster-tag-value", "$(reboot)", "the string '$(reboot)'; expected a tag value"),
        ("tables", [1], "the list [1]; expected a list of tables"),
        ("number", "1", "the string '1'; expected a number"),
        ("number", True, "the boolean true; expected a number"),
        ("table", {"a": 1}, "the table {'a': 1}; expected a table of strings"),
    ],
)
def test_a_type_refuses_other_values(type_: str, value: object, seen: str) -> None:
    with pytest.raises(ExampleError) as caught:
        Variable("x", type_, None).checked(Path("example.toml"), value)
    assert str(caught.value).startswith(f"example.toml: variable x: found {seen}")


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        ({"tags": [{"key": "a"}]}, "tags[0].value: found nothing; expected a string: a table of tags requires it"),
        ({"price": -1}, "spot_price: found -1.0; expected the most that an hour may cost"),
        ({"cluster_name": "sg-1"}, "cluster_name: found 'sg-1-x'; expected letters"),
        ({"cluster_name": "n" * 300}, "302 characters; expected at most 43, 259 fewer: with the run's id of up to 20"),
        ({"cluster_name": "n" * 42}, "44 characters; expected at most 43, 1 fewer"),
    ],
)
def test_an_input_refuses_what_a_variable_makes_of_it(folder: Path, variables: dict[str, Any], said: str) -> None:
    with pytest.raises(ExampleError, match=r"example\.toml: groups\.servers\.inputs\..*" + re.escape(said)):
        Example.load(folder).replace(**variables)
    assert Example.load(folder).replace(cluster_name="n" * 41).rendered[0].module.cluster_name == "n" * 41 + "-x"


IN_INPUTS = "instance_type ="
"""The new line is inserted before this one."""


@pytest.mark.parametrize(
    ("old", "new", "key", "seen"),
    [
        ("[roles]", "[rolls]", "rolls", f"{NO_KEY} roles"),
        ("[variables.cluster_name]", "security = true\n[variables.cluster_name]", "security", "the boolean true"),
        ("default = 3", "defualt = 3", "variables.size.defualt", f"{NO_KEY} default"),
        ("default = 3", "default = 4", "variables.size.default", "the integer 4; expected an odd number"),
        ("default = 3", "", "variables.size.default", "nothing; expected a value: [variables.size] requires it"),
        ('["a", "b"]', '["a", 1]', "variables.zones.default", "the list ['a', 1]; expected a list of strings"),
        ('"server-count"', '"figure"', "variables.size.type", "the string 'figure'; expected one of string, integer"),
        ("variables.size]", "variables.inbound_cidr_blocks]", "variables.inbound_cidr_blocks", "a name that every"),
        ("variables.size]", "variables.Size]", "variables.Size", "the name 'Size'"),
        ('"consul-cluster"', '"consul"', "module", "the string 'consul'; expected one of consul-cluster,"),
        ('"nomad-security-group-rules"', '"nomad-security-rules"', "extra_modules", "the string 'nomad-"),
        ('"boot.sh"', '"boot.bash"', "user_data",
         ("'boot.bash', which cannot be read (No such file or directory); expected a script beside example.toml; did "
          "you mean boot.sh?")),
        ('clients = ["servers"]', 'clients = ["server"]', "roles.nomad_clients", "the string 'server'; did you mean"),
        ('clients = ["servers"]', "clients = []", "roles.nomad_clients", "no groups; expected a list of groups"),
        ('nomad_clients = ["servers"]', "", "roles.nomad_clients", "no groups; expected a list of groups"),
        ("cluster_size =", "cluster_sise =", "inputs.cluster_sise", f"{NO_KEY} cluster_size"),
        ("${size}", "${sise}", "inputs.cluster_size", "${sise}, which is not declared; did you mean size"),
        ('"${size}"', '"n${size}"', "inputs.cluster_size", "the string 'n3'; expected an integer"),
        ('instance_type = "t2.micro"', "", "inputs.instance_type", "nothing; expected a string: consul-cluster"),
        (IN_INPUTS, 'user_data = "x"', "inputs.user_data", "an input"),
        (IN_INPUTS, "dns_port = 0", "inputs.dns_port", "0; expected a port from 1 to 65535"),
        (IN_INPUTS, "lifecycle_hooks = [1]", "inputs.lifecycle_hooks", "the list [1]; expected a list of tables"),
        (IN_INPUTS, 'lifecycle_hooks = "x"', "inputs.lifecycle_hooks", "the string 'x'; expected a list of tables"),
        (IN_INPUTS, 'ebs_block_devices = [{ size = 2 }]', "inputs.ebs_block_devices[0].size", "a key that means"),
        (IN_INPUTS, "termination_policies = 1", "inputs.termination_policies", "the integer 1; expected a string or"),
        (IN_INPUTS, 'termination_policies = [""]', "inputs.termination_policies", "''; expected one of Default, "),
        (IN_INPUTS, "protect_from_scale_in = 1", "inputs.protect_from_scale_in", "the integer 1; expected true or"),
        (IN_INPUTS, "enabled_metrics = [1]", "inputs.enabled_metrics", "the list [1]; expected a list of strings"),
    ],
)  # fmt: skip
def test_names_the_key_and_what_is_expected(folder: Path, old: str, new: str, key: str, seen: str) -> None:
    assert old in TOML
    (folder / "example.toml").write_text(TOML.replace(old, f"{new}\n{old}" if old == IN_INPUTS else new, 1))
    with pytest.raises(ExampleError) as caught:
        Example.load(folder)
    group = "" if key.startswith(("variables.", "roles.", "rolls", "security")) else "groups.servers."
    assert str(caught.value).startswith(f"{folder / 'example.toml'}: {group}{key}: found {seen}")


def test_what_is_no_example_is_refused_with_a_hint(folder: Path) -> None:
    (folder / "example.toml").write_text("[variables\n")
    with pytest.raises(ExampleError, match=r"example\.toml is not TOML: .*line 1"):
        Example.load(folder)
    with pytest.raises(ExampleError, match=f"did you mean {COLOCATED}"):
        Example.load("nomad-consul-collocated-cluster")
    with pytest.raises(ExampleError, match=f"there is no directory {folder}/none, and no bundled example is called"):
        Example.load(folder / "none")
    (folder / "example.toml").rename(folder / "exmaple.toml")
    bundled = sorted(path.parent.name for path in Example.load(COLOCATED).folder.parent.glob("*/example.toml"))
    with pytest.raises(ExampleError) as caught:
        Example.load(folder)
    assert str(caught.value) == (
        f"{folder}: found a folder without example.toml or *.tf (it has boot.sh, exmaple.toml); expected a folder "
        f"with one, or a bundled example: {', '.join(bundled)}"
    )


def test_a_byte_order_mark_is_no_part_of_the_file(folder: Path) -> None:
    (folder / "example.toml").write_text(TOML, encoding="utf-8-sig")  # as editors on Windows save it
    assert Example.load(folder).groups == ("servers",)


def with_group(folder: Path, name: str) -> Example:
    text = TOML.replace("groups.servers", f'groups."{name}"').replace('"servers"', f'"{name}"')
    (folder / "example.toml").write_text(text)
    return Example.load(folder)


@pytest.mark.parametrize("name", ["../x", "a/b", ""])
def test_a_group_has_a_name_that_folders_can_have(folder: Path, name: str) -> None:
    with pytest.raises(ExampleError, match=rf"groups: found the name '{re.escape(name)}'; expected a name that is not"):
        with_group(folder, name)


@pytest.mark.parametrize("name", ["_servers", "web servers", "größe"])
def test_any_other_name_of_a_group_is_accepted(folder: Path, name: str) -> None:
    assert with_group(folder, name).groups == (name,)


@pytest.mark.parametrize(
    ("text", "meant"), [("${var.size}", "${size}"), ("${ size }", "${size}"), ("${var.other}", "${NAME}")]
)
def test_a_reference_of_terraform_is_refused_unless_escaped(folder: Path, text: str, meant: str) -> None:
    (folder / "example.toml").write_text(TOML.replace('"${marks}"', f'{{ a = "${text} ${{size}}" }}'))
    (group,) = Example.load(folder).replace(size=5).render()
    assert group.module.security_group_tags == {"a": f"{text} 5"}
    (folder / "example.toml").write_text(TOML.replace('"${marks}"', f'{{ a = "{text}" }}'))
    with pytest.raises(ExampleError) as raised:
        Example.load(folder)
    assert str(raised.value).endswith(
        f"groups.servers.inputs.security_group_tags.a: found {text}; "
        f"expected {meant} for a declared variable, or ${text} for text"
    )


def test_a_run_of_another_release_may_have_more_variables(folder: Path) -> None:
    described = Example.load(folder).replace(size=5).describe()
    described["variables"]["of_a_later_release"] = 1
    assert Example.from_description(described).variables["size"] == 5


def test_user_data_has_a_limit_with_its_values(folder: Path) -> None:
    script = folder / "boot.sh"
    script.write_text("#!/bin/bash\n#é\n".ljust(16_383, "x"))  # é has two bytes
    assert len(Example.load(folder).rendered[0].module.user_data) == script.stat().st_size == 16_384
    script.write_text("#!${cluster_name}".ljust(16_384, "x"))
    with pytest.raises(ExampleError, match=r"boot\.sh: .*user_data: found 16394 bytes; expected at most 16384"):
        Example.load(folder).replace(cluster_name="n" * 25)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("${n}", "3"),
        ("$n ${n:-1} ${#n} ${N} ${other} $$ $((n))", "$n ${n:-1} ${#n} ${N} ${other} $$ $((n))"),
        ("$${n} $${other}", "${n} $${other}"),
        ("${yes}", "true"),
        ("${all}", "a b"),
    ],
)
def test_the_shell_keeps_what_is_its_own(script: str, expected: str) -> None:
    assert expand_user_data(script.encode(), {"n": 3, "yes": True, "all": ("a", "b")}) == expected.encode()


@pytest.mark.parametrize("name", [COLOCATED, CONSUL, SEPARATE])
def test_the_readme_tells_every_variable_with_its_default(name: str) -> None:
    example = Example.load(name)
    rows = re.findall(r"^\| `(\w+)` \| `(.*?)` \|", (example.folder / "README.md").read_text(), re.MULTILINE)
    told = {name: default.strip('"') for name, default in rows}
    assert told == {name: str(value) for name, value in example.variables.items()}


def test_no_agent_looks_for_newer_versions() -> None:
    """Without internet access, each of them would log that again and again."""
    scripts = [path.read_text() for path in examples_dir().glob("*/user-data-*.sh")]
    starts = [start for script in scripts for start in re.findall(r"/run-\w+ (?:\\\n|.)*", script)]
    assert len(starts) >= 12
    assert [start for start in starts if "--environment CHECKPOINT_DISABLE=1" not in start] == []
