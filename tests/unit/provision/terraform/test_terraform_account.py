"""A configuration's providers are kept in the account that was checked, wherever their profiles lead."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.cases.configurations import write

from nomad_testkit.errors import ExampleError
from nomad_testkit.hcl.evaluation import Evaluator
from nomad_testkit.provision.terraform.guards import proxy as proxy_guard
from nomad_testkit.provision.terraform.guards.account import guard_account, unlimited_providers
from nomad_testkit.provision.terraform.overrides import require_own_backend

PROXY_OVERRIDE = "zzz_nomad_testkit_proxy_override.tf.json"
ACCOUNT = "123456789012"
ONLY = {"allowed_account_ids": [ACCOUNT]}
OTHER = 'provider "aws" {\n  alias = "b"\n  profile = "prod"\n}\n'


def configuration(folder: Path, provider: str = "hashicorp/aws", **modules: str) -> Path:
    """Write modules, the root among them, as they are after `terraform init`."""
    (folder / ".terraform/providers/registry.terraform.io" / provider).mkdir(parents=True)
    index = [{"Key": "" if name == "root" else name, "Dir": "." if name == "root" else name} for name in modules]
    (folder / ".terraform/modules").mkdir()
    (folder / ".terraform/modules/modules.json").write_text(json.dumps({"Modules": index}))
    for name, text in modules.items():
        place = folder if name == "root" else folder / name
        place.mkdir(exist_ok=True)
        (place / ("main.tf.json" if text.startswith("{") else "main.tf")).write_text(text)
    return folder


def limits(folder: Path) -> Any:
    file = folder / "zzz_nomad_testkit_account_override.tf.json"
    return json.loads(file.read_text())["provider"] if file.exists() else None


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('resource "aws_vpc" "main" {}', {"aws": [ONLY]}),
        ('provider "aws" {\n  profile = "prod"\n}\n', {"aws": [ONLY]}),
        (
            (
                'provider "aws" {\n  assume_role {\n    role_arn = "x"\n  }\n  alias = "other"\n}\n'
                '# provider "aws" { alias = "no" }\n/*\nprovider "aws" { alias = "neither" }\n*/\n'
            ),
            {"aws": [ONLY, {**ONLY, "alias": "other"}]},
        ),
        (
            (
                'terraform {\n  required_providers {\n    amazon = {\n      source = "hashicorp/aws"\n    }\n  }\n}\n'
                'provider "amazon" { region = "eu-west-1" }\nprovider "google" {}\n'
            ),
            {"amazon": [ONLY]},
        ),
        ('{"provider": {"aws": [{"profile": "prod"}, {"alias": "b"}]}}', {"aws": [ONLY, {**ONLY, "alias": "b"}]}),
        (f'provider "aws" {{\n  allowed_account_ids = ["1", "{ACCOUNT}"]\n}}\n', {"aws": [ONLY]}),
        (
            f'locals {{ objects = "arn:aws:s3:::logs/*" }}\n{OTHER}/* the end */\n',
            {"aws": [ONLY, {**ONLY, "alias": "b"}]},
        ),
        ('][\nprovider "aws" {\n  alias = "b" # }\n}', {"aws": [ONLY, {**ONLY, "alias": "b"}]}),
        (f"not HCL ][\n{OTHER}", {"aws": [ONLY, {**ONLY, "alias": "b"}]}),
        ('provider "aws" { forbidden_account_ids = ["1"] }', {"aws": [{**ONLY, "forbidden_account_ids": None}]}),
    ],
    ids=[
        "no block",
        "profile",
        "aliases",
        "another name",
        "JSON",
        "own list",
        "wildcard",
        "brace in a comment",
        "unparsable",
        "forbidden",
    ],
)
def test_each_provider_is_limited_to_the_account(tmp_path: Path, text: str, expected: object) -> None:
    guard_account(configuration(tmp_path, root=text), ACCOUNT)
    assert limits(tmp_path) == expected
    guard_account(tmp_path, ACCOUNT)
    assert limits(tmp_path) == expected


def test_a_module_is_limited_only_if_it_configures_a_provider(tmp_path: Path) -> None:
    deep = 'provider "aws" {\n  profile = "prod"\n}\n'
    guard_account(configuration(tmp_path, root='module "a" {}', plain='resource "aws_vpc" "a" {}', deep=deep), ACCOUNT)
    assert limits(tmp_path) == limits(tmp_path / "deep") == {"aws": [ONLY]}
    assert limits(tmp_path / "plain") is None


def test_a_configuration_without_the_aws_provider_does_not_get_it(tmp_path: Path) -> None:
    guard_account(configuration(tmp_path, provider="hashicorp/random", root='resource "random_id" "a" {}'), ACCOUNT)
    assert limits(tmp_path) is None


def test_the_provider_of_another_publisher_is_limited(tmp_path: Path) -> None:
    text = 'terraform {\n  required_providers {\n    amazon = { source = "opentofu/aws" }\n  }\n}\n'
    guard_account(configuration(tmp_path, provider="opentofu/aws", root=text), ACCOUNT)
    assert limits(tmp_path) == {"amazon": [ONLY]}


@pytest.mark.parametrize("line", ['allowed_account_ids = ["210987654321"]', f"forbidden_account_ids = [{ACCOUNT}]"])
def test_a_provider_that_excludes_the_account_is_refused(tmp_path: Path, line: str) -> None:
    folder = configuration(tmp_path, root=f'provider "aws" {{\n  {line}\n}}\n')
    with pytest.raises(ExampleError, match=r"the provider 'aws' has \w+ = .*expected a list with(out)? '123"):
        guard_account(folder, ACCOUNT)


def test_a_provider_that_the_plan_shows_without_the_limit_is_found(tmp_path: Path) -> None:
    profile = {"profile": {"constant_value": "prod"}}
    arguments = {
        "aws": {**profile, "allowed_account_ids": {"constant_value": [ACCOUNT]}},
        "aws.bare": {},
        "aws.missed": profile,
        "aws.wider": {"allowed_account_ids": {"constant_value": [ACCOUNT, "210987654321"]}},
    }
    name = {"name": "aws", "full_name": "registry.opentofu.org/hashicorp/aws"}
    plan = {"configuration": {"provider_config": {key: {**name, "expressions": one} for key, one in arguments.items()}}}
    assert list(unlimited_providers(plan, configuration(tmp_path, root=""), ACCOUNT)) == ["aws.missed", "aws.wider"]


@pytest.mark.parametrize(
    "backend", [{"type": "s3", "config": {}}, {"type": "local", "config": {"path": "/team"}}, None]
)
def test_a_backend_that_is_not_the_runs_is_refused(tmp_path: Path, backend: object) -> None:
    (configuration(tmp_path, root="") / ".terraform/terraform.tfstate").write_text(json.dumps({"backend": backend}))
    with pytest.raises(ExampleError, match="could not replace by its own state; nothing has been planned"):
        require_own_backend(tmp_path, tmp_path)


def test_a_providers_own_proxy_is_unset_for_the_embedded_ec2(tmp_path: Path) -> None:
    root = 'provider "aws" {}\nprovider "aws" {\n  alias = "b"\n  no_proxy = "*"\n  https_proxy = var.proxy\n}\n'
    child = json.dumps({"provider": {"aws": {"custom_ca_bundle": "ca.pem"}, "vault": {"http_proxy": "x"}}})
    proxy_guard.guard_proxy(configuration(tmp_path, root=root, child=child))
    written = [json.loads((folder / PROXY_OVERRIDE).read_text()) for folder in (tmp_path, tmp_path / "child")]
    assert [override["provider"] for override in written] == [
        {"aws": [{"alias": "b", "no_proxy": None, "https_proxy": None}]},
        {"aws": [{"custom_ca_bundle": None}]},
    ]


@pytest.mark.parametrize(
    ("line", "unset"),
    [
        ('profile = "prod"', ["profile"]),
        ("access_key = var.key", ["access_key", "secret_key", "token"]),
        ('assume_role { role_arn = "arn:aws:iam::111122223333:role/deploy" }', ["dynamic"]),
        ('dynamic "assume_role" { for_each = var.roles }', ["dynamic"]),
        ("assume_role { role_arn = aws_iam_role.own.arn }", []),
        ("access_key = aws_iam_access_key.new.id", []),
    ],
)
def test_credentials_for_aws_are_unset_for_the_embedded_ec2(tmp_path: Path, line: str, unset: list[str]) -> None:
    proxy_guard.guard_proxy(configuration(tmp_path, root=f'provider "aws" {{\n  {line}\n}}\n'))
    written = [json.loads(file.read_text())["provider"]["aws"][0] for file in tmp_path.glob(PROXY_OVERRIDE)]
    assert [name for block in written for name in block] == unset


@pytest.mark.parametrize(
    ("argument", "ids", "limit"),
    [
        ("allowed_account_ids", [ACCOUNT], ACCOUNT),
        ("allowed_account_ids", ["210987654321"], "000000000000"),
        ("forbidden_account_ids", ["210987654321"], ACCOUNT),
        ("forbidden_account_ids", [ACCOUNT], "000000000000"),
    ],
)
def test_a_computed_list_of_accounts_still_applies(tmp_path: Path, argument: str, ids: list[str], limit: str) -> None:
    guard_account(configuration(tmp_path, root=f'provider "aws" {{ {argument} = local.ids }}'), ACCOUNT)
    written = limits(tmp_path)["aws"][0]["allowed_account_ids"]
    assert Evaluator().binding(local={"ids": ids}).value(written) == [limit]


def test_a_module_with_an_absolute_source_is_changed_only_in_a_copy(tmp_path: Path) -> None:
    theirs = write(tmp_path / "theirs", main='provider "aws" { region = "us-east-1" }\n', zzzz_override="")
    index = json.dumps({"Modules": [{"Key": "far", "Dir": ".terraform/modules/far"}]})
    files = {".terraform/modules/modules.json": index, ".terraform/providers/a/hashicorp/aws/6.0.0/b": ""}
    copy = write(tmp_path / "copy", main=f'module "far" {{ source = "{theirs}" }}\n', **files)
    (copy / ".terraform/modules/far").symlink_to(theirs)
    guard_account(copy, "123456789012")
    assert sorted(file.name for file in theirs.iterdir()) == ["main.tf", "zzzz_override.tf"]
    assert list(copy.glob(".terraform/modules/far/*account_override.tf.json"))
