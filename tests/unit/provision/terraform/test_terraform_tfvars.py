"""Values in tfvars files and TF_VAR_…: which one counts, and that sensitive ones are masked."""

import json
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import pytest
from support.cases.configurations import OUTPUTS, write

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError
from nomad_testkit.provision.apply import DiscoveryTag
from nomad_testkit.provision.terraform.config.configuration import Configuration
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import HIDDEN, redact
from nomad_testkit.runs.run import Run

VARIABLES = """
variable "num_servers" { default = 3 }
variable "ssh_user" { default = "ec2-user" }
variable "cluster_tag_key" { default = "nomad" }
variable "cluster_tag_value" { default = "auto-join" }
variable "phrase" { sensitive = true }
variable "nested" {
  type      = any
  sensitive = true
}
"""
SOURCES = ("terraform.tfvars", "terraform.tfvars.json", "a.auto.tfvars", "b.auto.tfvars.json", "c.auto.tfvars")
"""In Terraform's order; tests/hosts/terraform compares it with OpenTofu's."""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return write(tmp_path / "mine", main=VARIABLES + OUTPUTS)


@pytest.fixture
def secret() -> str:
    """A value that this process does not mask yet."""
    return f"plum-{uuid4().hex[:10]}"


def test_the_example_has_the_values_of_tfvars(folder: Path) -> None:
    text = 'num_servers = 5\nssh_user = "ubuntu"\ncluster_tag_value = "staging"\nundeclared = 1\n'
    example = Example.load(write(folder, **{"terraform.tfvars": text}))
    assert isinstance(example, TerraformExample)
    assert (example.ssh_user, example.sizes.nomad_servers) == ("ubuntu", 5)
    assert terraform_tags(example) == [DiscoveryTag("nomad", "staging")]
    assert "undeclared" not in example.variables
    assert example.replace(num_servers=1).sizes.nomad_servers == 1
    assert example.describe()["variables"] == {}


def test_each_source_beats_those_before_it(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(folder, **{"prod.tfvars": 'ssh_user = "not loaded"'})
    assert Example.load(folder).ssh_user == "ec2-user"
    monkeypatch.setenv("TF_VAR_ssh_user", "environment")
    assert Example.load(folder).ssh_user == "environment"
    for name in SOURCES:
        write(folder, **{name: json.dumps({"ssh_user": name}) if name.endswith(".json") else f'ssh_user = "{name}"'})
        assert Example.load(folder).ssh_user == name


@pytest.mark.parametrize(
    ("source", "text", "shown"),
    [
        ("terraform.tfvars", 'phrase = "@"', "@"),
        ("terraform.tfvars", '\ufeffphrase = "@"\r\nssh_user = "x"\r\n', "@"),
        ("terraform.tfvars", "phrase = <<-EOT\r\n  first line\r\n  @\r\n  EOT\r\n", "@"),
        ("terraform.tfvars", r'phrase = "@\U0001F511%%{x}$${y}"', "@\U0001f511%{x}${y}"),
        ("terraform.tfvars", r'phrase = "a\"b\\@"', r"a\"b\\@"),
        ("terraform.tfvars", 'nested = { a = [{ __b = "@" }] }', "@"),
        ("terraform.tfvars", 'nested = { größe = "@" }\nssh_user = "x"', "@"),
        ("terraform.tfvars", 'phrase = "@\nssh_user = "x"\n', "@"),
        ("terraform.tfvars.json", '\ufeff{"nested": {"a": ["@"]}}', "@"),
        ("x.auto.tfvars", 'phrase = "@"', "@"),
        ("x.auto.tfvars.json", '{"phrase": "@"}', "@"),
        ("TF_VAR_phrase", "@", "@"),
        ("TF_VAR_nested", '{ a = ["@"] }', "@"),
    ],
)
def test_a_sensitive_value_is_masked(
    source: str, text: str, shown: str, secret: str, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(folder, **{"z.auto.tfvars": 'phrase = "overriding"\ncluster_tag_key = "not-sensitive"'})
    if source.startswith("TF_VAR_"):
        monkeypatch.setenv(source, text.replace("@", secret))
    else:
        (folder / source).write_bytes(text.replace("@", secret).encode())
    example = Example.load(folder)
    assert redact(f"+ join {shown.replace('@', secret)} not-sensitive") == f"+ join {HIDDEN} not-sensitive"
    assert secret not in repr(example)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ('{"phrase":\n @}', "line 2, column 2: found invalid JSON"),
        ('"@"', "line 1, column 1: found JSON of another type"),
    ],
)
def test_invalid_json_is_refused_without_its_text(text: str, found: str, secret: str, folder: Path) -> None:
    write(folder, **{"terraform.tfvars.json": text.replace("@", secret)})
    with pytest.raises(ExampleError) as caught:
        Example.load(folder)
    expected = "expected a JSON object with a value for each variable"
    assert str(caught.value) == f"{folder / 'terraform.tfvars.json'}: {found}; {expected}"


def test_a_later_process_masks_what_only_the_runs_copy_holds(
    folder: Path, secret: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    write(folder, **{"terraform.tfvars": f'phrase = "{secret}"'})
    run, tool = Run.new(), Tool(Path("tofu"), "OpenTofu", "1.11.5")
    environ = {"TF_VAR_nested": '["from-the-shell"]'}
    Workspace.create(run.folder, Configuration.read(folder), tool, suggested={}, given={}, environ=environ)
    (folder / "terraform.tfvars").unlink()
    files = [path for path in run.folder.rglob("*") if path.is_file()]
    assert [path.name for path in files if secret in path.read_text()] == ["terraform.tfvars"]
    later = (
        "from nomad_testkit.redaction import redact; from nomad_testkit.runs.run import Run\n"
        f"Run.every()[0].description(); print(redact('{secret} from-the-shell'))"
    )
    assert subprocess.check_output([sys.executable, "-c", later], text=True) == f"{HIDDEN} {HIDDEN}\n"
