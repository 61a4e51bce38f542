"""Configurations applied by a real OpenTofu in workspaces, and what is left when that fails or is cut short.

test_terraform_cluster.py has what happens when it is interrupted or its process is killed.
"""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from uuid import uuid4

import pytest
from support.cases.configurations import OUTPUTS, applying, write

from nomad_testkit.baseline.host_news import plan_reaches_hosts
from nomad_testkit.errors import ExampleError, TeardownError, TerraformError
from nomad_testkit.provision.terraform.changes.second_plan import plan
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.copy.nested_calls import pin_nested_calls
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.versions import pin_versions, versions_in
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, apply_plan, saved_plan
from nomad_testkit.wait import Deadline

pytestmark = pytest.mark.ci

SECRET = "kept-from-everybody"
FIRST = 'resource "terraform_data" "first" {}\n'
WAITING = """
variable "sign" { type = string }
resource "terraform_data" "second" {
  depends_on = [terraform_data.first]
  provisioner "local-exec" {
    command = "while true; do touch ${var.sign}; sleep 0.1; done"
  }
}
"""


def names(folder: Path) -> set[str]:
    return {path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file()}


def test_what_does_not_validate_is_refused_in_the_programs_own_words(tool: Tool, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main=FIRST, outputs='output "x" {\n  value = terraform_data.frist.id\n}\n')
    with pytest.raises(ExampleError) as caught:
        applying(tool, folder, tmp_path / "run").apply()
    text = str(caught.value)
    assert f"{folder}: `{tool.path.name} validate` refuses it; its output:\nError: Reference" in text
    assert "on outputs.tf line 2" in text
    assert '"terraform_data" "frist"' in text


def test_what_is_no_hcl_is_refused_with_its_line(tool: Tool, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main=FIRST + "resource {\n")
    with pytest.raises(ExampleError) as caught:
        applying(tool, folder, tmp_path / "run").prepare()
    text = str(caught.value)
    assert f"{folder}: `{tool.path.name} init` refuses it; its output:\nError: " in text
    assert "Missing type for resource" in text or "All resource blocks must have 2 labels" in text
    assert "on main.tf line 2" in text
    assert not re.search(r"[╷│╵\x1b]", text)


def test_values_come_from_where_they_are_most_meant(tool: Tool, tmp_path: Path) -> None:
    declared = "".join(
        f'variable "{name}" {{\n  default = "configuration"\n}}\noutput "{name}" {{\n  value = var.{name}\n}}\n'
        for name in ("plain", "suggested", "environment", "tfvars", "given")
    )
    listed = 'variable "blocks" {\n  type = list(string)\n}\noutput "blocks" {\n  value = var.blocks\n}\n'
    tfvars = 'tfvars = "tfvars"\ngiven = "tfvars"\n'
    folder = write(tmp_path / "mine", main=declared + listed, **{"terraform.tfvars": tfvars})
    one = applying(
        tool,
        folder,
        tmp_path / "run",
        suggested={
            **dict.fromkeys(("suggested", "environment", "tfvars", "given", "undeclared"), "suggested"),
            "blocks": ["10.0.0.0/8", "10.1.0.0/16"],
        },
        given={"given": "given", "undeclared": "given"},
        environ={f"TF_VAR_{name}": "environment" for name in ("environment", "tfvars", "given", "undeclared")},
    )
    assert one.apply() == {
        "plain": "configuration",
        "suggested": "suggested",
        "environment": "environment",
        "tfvars": "tfvars",
        "given": "given",
        "blocks": ["10.0.0.0/8", "10.1.0.0/16"],
    }
    assert "undeclared" not in one.workspace.log.read_text()


def test_the_environment_of_a_user_does_not_disturb(tool: Tool, tmp_path: Path) -> None:
    told = tmp_path / "told"
    provisioner = f'provisioner "local-exec" {{\n    command = "env > {told}"\n  }}'
    folder = write(tmp_path / "mine", main=f'resource "terraform_data" "first" {{\n  {provisioner}\n}}\n')
    one = applying(
        tool,
        folder,
        tmp_path / "run",
        environ={
            "TF_CLI_ARGS": "-no-such-option",
            "TF_CLI_ARGS_apply": "-no-such-option",
            "TF_DATA_DIR": "/nowhere",
            "TF_INPUT": "1",
            "TF_LOG": "trace",
            "TF_LOG_PATH": str(tmp_path / "trace.log"),
            "TF_VAR_first": "1",
            "TF_WORKSPACE": "production",
            "AWS_PROFILE": "production",
            "AWS_SESSION_TOKEN": "production",
            "TF_TOKEN_registry_example_com": "needed",
        },
    )
    assert one.apply() == {}
    assert not (tmp_path / "trace.log").exists()
    seen = dict(line.split("=", 1) for line in told.read_text().splitlines() if "=" in line)
    assert {name: value for name, value in seen.items() if name.startswith("AWS_")} == {
        "AWS_ACCESS_KEY_ID": "AKIA",
        "AWS_SECRET_ACCESS_KEY": "hidden",
        "AWS_CONFIG_FILE": "/dev/null",
        "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ENDPOINT_URL": "http://127.31.255.254",
        "AWS_REGION": "eu-west-1",
        "AWS_DEFAULT_REGION": "eu-west-1",
    }
    assert seen["TF_TOKEN_registry_example_com"] == "needed"
    # A shell passes on no name with a dash in it, but a provider is started by none.
    assert one.runner.environment["TF_AWS_DEFAULT_TAGS_nomad-testkit-run"] == "nt-1"
    assert seen["GOGC"] == "300"
    assert seen["TF_PLUGIN_CACHE_DIR"] == str(tmp_path / "plugins")


def test_a_configuration_is_applied_in_a_copy_with_the_modules_beside_it(tool: Tool, tmp_path: Path) -> None:
    top = write(
        tmp_path / "repository",
        **{
            "modules/host/main.tf": FIRST + 'output "text" {\n  value = file("${path.module}/../files/a.txt")\n}\n',
            "modules/files/a.txt": "from beside",
            "live/test/main.tf": 'terraform {\n  backend "s3" {\n    bucket = "production"\n  }\n}\n'
            'module "host" {\n  source = "../../modules/host"\n}\noutput "text" {\n  value = module.host.text\n}\n',
            "live/test/terraform.tfstate": '{"version": 4, "resources": "those of production"}',
            "live/test/.terraform/terraform.tfstate": "that of another backend",
        },
    )
    (top / "modules" / "all").symlink_to("../..")
    (top / "modules" / "gone").symlink_to("nothing")
    (top / "live" / "test" / "common.tf").symlink_to("../../modules/files/common.tf")
    write(top / "modules" / "files", common='output "common" {\n  value = "linked"\n}\n')
    before = names(top)
    one = applying(tool, top / "live" / "test", tmp_path / "run")
    assert one.apply() == {"text": "from beside", "common": "linked"}
    assert one.state == ["module.host.terraform_data.first"]
    assert names(top) == before
    folder = tmp_path / "run" / "terraform"
    assert folder.stat().st_mode & 0o777 == 0o700
    assert one.workspace.directory == folder / "source" / "live" / "test"
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir() if path.is_file()} == {0o600}
    assert one.workspace.elsewhere() == []
    assert one.destroy() == ["module.host.terraform_data.first"]
    assert one.state == []


def test_sensitive_outputs_are_not_read(tool: Tool, tmp_path: Path) -> None:
    token = f'output "token" {{\n  value = "{SECRET}"\n  sensitive = true\n}}\n'
    one = applying(tool, write(tmp_path / "mine", main=OUTPUTS + token), tmp_path / "run")
    assert one.apply() == {"asg_name_servers": "some-servers", "asg_name_clients": "some-clients"}
    assert SECRET not in one.workspace.log.read_text()


def test_what_cannot_be_destroyed_is_listed_and_its_state_kept(tool: Tool, tmp_path: Path) -> None:
    lock = tmp_path / "protected"
    lock.touch()
    protected = f"""
resource "terraform_data" "second" {{
  provisioner "local-exec" {{
    when    = destroy
    command = "test ! -e {lock} || {{ echo it is protected >&2; exit 1; }}"
  }}
}}
"""
    one = applying(tool, write(tmp_path / "mine", main=FIRST + protected), tmp_path / "run")
    one.apply()
    with pytest.raises(TeardownError) as caught:
        one.destroy()
    text = str(caught.value)
    assert "could not destroy its resources; left in its state:\n  - terraform_data.second\nIts own" in text
    assert "Output: it is protected" in text
    assert f"The state is kept in {one.workspace.directory}. Try it again." in text
    lock.unlink()
    again = applying(tool, tmp_path / "mine", tmp_path / "run")
    assert again.destroy() == ["terraform_data.second"]
    assert again.destroy() == [], "there is nothing any more"


def test_at_the_deadline_it_is_interrupted_and_ends_in_good_order(tool: Tool, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main=FIRST + WAITING)
    sign = tmp_path / "sign"  # of the second resource, which never ends
    one = applying(tool, folder, tmp_path / "run", given={"sign": str(sign)})
    with pytest.raises(TerraformError) as caught:
        one.apply(Deadline(60.0, clock=lambda: 60.0 if sign.exists() else 0.0))
    assert f"`{tool.path.name} apply` did not end in time and was interrupted" in str(caught.value)
    # The state tells of all that was made, and nothing holds its lock.
    assert one.destroy() == ["terraform_data.first", "terraform_data.second"]
    assert one.state == []
    assert not list(one.workspace.directory.glob(".terraform.tfstate.lock.info"))
    assert "Error acquiring the state lock" not in one.workspace.log_text()


def test_what_is_left_outside_of_a_cloud_that_has_gone(tool: Tool, tmp_path: Path) -> None:
    one = applying(tool, write(tmp_path / "mine", main=FIRST), tmp_path / "run")
    one.apply()
    path = one.workspace.directory / "terraform.tfstate"
    state = json.loads(path.read_text())
    (known,) = state["resources"]
    known = {**known, "type": "aws_instance", "module": "module.servers"}
    state["resources"] += [known, {**known, "type": "local_file", "name": "key"}, {**known, "mode": "data"}]
    path.write_text(json.dumps(state))
    assert one.workspace.elsewhere() == ["module.servers.local_file.key"]
    path.write_text("{")
    assert one.workspace.elsewhere() == [f"everything in {path}, which cannot be read here"]


def test_tfvars_are_read_as_the_program_reads_them(tool: Tool, tmp_path: Path) -> None:
    sources = ("terraform.tfvars", "terraform.tfvars.json", "a.auto.tfvars.json", "b.auto.tfvars", "other.tfvars")
    texts = {}
    for number, source in enumerate(sources):  # each file sets one variable fewer than the one before it
        values = {f"v{index}": source for index in range(number, len(sources))}
        lines = [f'{name} = "{value}"\n' for name, value in values.items()]
        texts[source] = json.dumps(values) if source.endswith(".json") else "".join(lines)
    texts["terraform.tfvars"] += 'v5 = <<-EOT\n  a\\n\n    $${b}\n  EOT\nv6 = { k = ["\\u00e4\\t%%{c}", 2, true] }\n'
    declared = "".join(f'variable "v{n}" {{}}\noutput "v{n}" {{ value = var.v{n} }}\n' for n in range(7))
    folder = write(tmp_path / "mine", main=declared, **texts)
    assert Configuration.read(folder).assigned({}) == applying(tool, folder, tmp_path / "run").apply()


@pytest.mark.parametrize(
    ("tfvars", "error"),
    [
        ('phrase = "@"\n', "Output: (hidden)"),
        ('phrase = "@\n', "on terraform.tfvars line 1"),
        ('phrase "@"\n', "on terraform.tfvars line 1"),
        ('phrase = "@${x}"\nphrase = "another"\n', "on terraform.tfvars line 2"),
    ],
)
def test_no_error_and_no_log_shows_a_sensitive_value_of_tfvars(
    tfvars: str, error: str, tool: Tool, tmp_path: Path
) -> None:
    secret = f"plum-{uuid4().hex[:10]}"
    failing = """
variable "phrase" { sensitive = true }
resource "terraform_data" "first" {
  provisioner "local-exec" { command = "echo ${nonsensitive(var.phrase)}; false" }
}
"""
    folder = write(tmp_path / "mine", main=failing, **{"terraform.tfvars": tfvars.replace("@", secret)})
    one = applying(tool, folder, tmp_path / "run")
    with pytest.raises((ExampleError, TerraformError), match=re.escape(error)) as caught:
        one.apply()
    assert secret not in "\n".join([str(caught.value), *one.said, one.workspace.log.read_text()])


def test_a_second_plan_lists_what_would_change_without_secrets(tool: Tool, tmp_path: Path) -> None:
    main = """
variable "phrase" { sensitive = true }
variable "size" {}
resource "terraform_data" "steady" { input = var.phrase }
resource "terraform_data" "updated" { input = { size = var.size, note = "${var.phrase}-${var.size}", same = 1 } }
resource "terraform_data" "replaced" { triggers_replace = var.size }
output "size" { value = var.size }
"""
    folder = write(tmp_path / "mine", main=main)
    file = tmp_path / "mine.tfvars"
    file.write_text(f'phrase = "{SECRET}"\r\nsize = 1\r\n', encoding="utf-8-sig")
    one = applying(tool, folder, tmp_path / "run", var_files=[file])
    file.unlink()
    assert one.apply() == {"size": 1}
    assert plan(one.workspace, one.runner, Deadline.after(60)) == []
    one.workspace.give({"size": 2})
    state = (one.workspace.directory / "terraform.tfstate").read_text()
    assert "\n".join(map(str, plan(one.workspace, one.runner, Deadline.after(60)))).splitlines() == [
        "replace terraform_data.replaced",
        "    triggers_replace: 1 -> 2, which forces the replacement",
        "update terraform_data.updated",
        "    input.note: (hidden) -> (hidden)",
        "    input.size: 1 -> 2",
        "    output: (3 items) -> (known after apply)",
        "update output.size",
        "    value: 1 -> 2",
    ]
    assert (one.workspace.directory / "terraform.tfstate").read_text() == state
    assert not list(one.workspace.folder.glob("plan-*"))
    assert len(one.destroy()) == 3


CHECKED = """
resource "terraform_data" "first" {}
ephemeral "random_password" "token" { length = 8 }
check "other" {
  data "terraform_remote_state" "other" {
    backend = "local"
    config  = { path = "other.json" }
  }
  assert {
    condition     = data.terraform_remote_state.other.outputs != null
    error_message = "It has no outputs."
  }
}
"""


def test_a_plan_that_only_reads_is_empty_and_one_that_moves_is_not(tool: Tool, tmp_path: Path) -> None:
    other = json.dumps({"version": 4, "outputs": {}, "resources": []})
    folder = write(tmp_path / "mine", main=CHECKED, **{"other.json": other})
    one = applying(tool, folder, tmp_path / "run", environ={"TF_CLI_CONFIG_FILE": os.environ["TF_CLI_CONFIG_FILE"]})
    one.apply()
    document = saved_plan(one.workspace, one.runner, tmp_path / "plan", Deadline.after(60))
    assert document, "the program sees a change"
    assert not plan_reaches_hosts(document)
    assert plan(one.workspace, one.runner, Deadline.after(60)) == []
    moved = "moved {\n from = terraform_data.first\n to = terraform_data.second\n}"
    write(one.workspace.directory, main=CHECKED.replace('"first"', '"second"'), moved=moved)
    assert list(map(str, plan(one.workspace, one.runner, Deadline.after(60)))) == ["update the state"]


KEPT = """
resource "terraform_data" "kept" { count = 2 }
resource "terraform_data" "user" { input = terraform_data.kept[*].id }
module "inner" { source = "./inner" }
"""
REMOVED = 'resource "terraform_data" "user" {}\n' + "".join(
    f"removed {{\n from = {address}\n lifecycle {{ destroy = false }}\n}}\n"
    for address in ("terraform_data.kept", "module.inner")
)


@pytest.mark.parametrize("is_applied", [True, False], ids=["applied", "killed before the apply"])
def test_what_a_plan_forgets_is_destroyed_after_its_users(tool: Tool, tmp_path: Path, is_applied: bool) -> None:
    one = applying(tool, write(tmp_path / "mine", main=KEPT, **{"inner/main.tf": FIRST}), tmp_path / "run")
    one.apply()
    workspace, deadline = one.workspace, Deadline.after(120)
    write(workspace.directory, main=REMOVED)
    for _ in range(2):
        saved_plan(workspace, one.runner, workspace.folder / PLAN, deadline)
    if is_applied:
        apply_plan(workspace, one.runner, deadline, one.said.append)
        assert one.state == ["terraform_data.user"]
    workspace.take_back_forgotten(workspace.folder, one.runner, deadline=deadline, progress=one.said.append)
    one.said.clear()
    one.destroy()
    order = re.findall(r"terraform_data\.([a-z]+)\S*: Destruction complete", "\n".join(one.said))
    assert sorted(order) == ["first", "kept", "kept", "user"]
    assert order.index("user") < order.index("kept")


def test_a_stored_copy_gets_the_old_commit_in_every_call(tool: Tool, tmp_path: Path) -> None:
    def source(repository: str, path: str = "") -> str:
        return f'source = "git::file://{tmp_path / repository}{path}?ref=main"'

    def publish(release: int) -> None:
        output = f'output "release" {{ value = {release} }}\n'
        nested = f'module "deep" {{ {source("inner")} }}\noutput "deep" {{ value = module.deep.release }}\n'
        files = {"inner": {"main": output}, "outer": {"a/main.tf": output, "b/main.tf": output + nested}}
        for repository, texts in files.items():
            git = ["git", "-c", "user.name=team", "-c", "user.email=team@example.com"]
            place = write(tmp_path / repository, **texts)
            for words in (["init", "-b", "main"], ["add", "-A"], ["commit", "-m", "next"]):
                subprocess.run([*git, *words], cwd=place, check=True, capture_output=True)

    def releases(name: str, versions: dict[str, str]) -> list[int]:
        one = applying(tool, folder, tmp_path / name)
        Inputs(".", versions=versions).write(one.workspace.directory)
        pin_versions(one.workspace.directory, versions)
        pin_nested_calls(one.workspace, one.runner, Deadline.after(120))
        return list(one.apply()["releases"])

    calls = {"clients": "//a", "servers": "//a", "vault": "//b"}
    main = "".join(f'module "{name}" {{ {source("outer", path)} }}\n' for name, path in calls.items())
    main += (
        f'output "releases" {{ value = [{"".join(f"module.{name}.release, " for name in calls)}module.vault.deep] }}'
    )
    folder = write(tmp_path / "mine", main=main)
    publish(1)
    first = applying(tool, folder, tmp_path / "first")
    first.prepare()
    stored = versions_in(first.workspace.directory)
    publish(2)
    assert sorted(stored) == ["module clients", "module servers", "module vault", "module vault.deep"]
    assert releases("old", stored) == [1, 1, 1, 1]
    assert releases("of-0.7", {name: stored[name] for name in ("module clients", "module vault.deep")}) == [1, 1, 1, 1]


IN_WORKSPACE = """
resource "terraform_data" "first" {
  input = { dev = "small" }[terraform.workspace]
}
output "size" { value = terraform_data.first.output }
"""


def test_a_named_workspace_keeps_the_runs_own_state(tool: Tool, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main=IN_WORKSPACE)
    first = applying(tool, folder, tmp_path / "run", selected="dev")
    assert first.apply() == {"size": "small"}
    assert Module.read(first.workspace.directory, installed=True).workspace == "dev"
    # A later apply gives its copy the state before `init`.
    second = applying(tool, folder, tmp_path / "next", selected="dev")
    shutil.copy(first.workspace.directory / STATE, second.workspace.directory)
    second.prepare()
    assert second.state == ["terraform_data.first"]
    assert saved_plan(second.workspace, second.runner, tmp_path / "plan", Deadline.after(60)) is None
    # Another process, after the directory has moved; the bucket of a run keeps no link.
    (tmp_path / "next").rename(tmp_path / "moved")
    moved = applying(tool, folder, tmp_path / "moved")
    shutil.rmtree(moved.workspace.folder / "workspaces")
    moved.prepare()
    assert (moved.destroy(), moved.state) == (["terraform_data.first"], [])
    assert applying(tool, folder, tmp_path / "run").destroy() == ["terraform_data.first"]
