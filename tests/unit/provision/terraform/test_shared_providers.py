"""Which copies may have the provider that an earlier `init` has installed."""

import json
import shutil

import pytest
from support.cases.configurations import write

from nomad_testkit.provision.terraform.shared_providers import Installation, providers_shared
from nomad_testkit.provision.terraform.tool import LOCK_FILE

AWS = "registry.opentofu.org/hashicorp/aws"
LINK = f".terraform/providers/{AWS}/6.0.0/linux_amd64"
MAIN = 'module "a" { source = "./a" }'


def lock(version="6.0.0", hashes=""):
    listed = f'  hashes = ["{hashes}"]\n' if hashes else ""
    return f'provider "{AWS}" {{\n  version = "{version}"\n{listed}}}\n'


def lock_of_terraform(version="6.0.0"):
    return lock(version).replace("opentofu.org", "terraform.io")


def copy(folder, locked="", module='resource "aws_vpc" "a" {}'):
    write(folder, main=MAIN, **{"a/main.tf": module})
    if locked:
        (folder / LOCK_FILE).write_text(locked)
    return folder


def install(folder):
    """Do what a real `init` does."""
    installation = Installation(folder, {}, may_reuse=True)
    (package := folder.parent / "package").mkdir()
    (folder / LINK).parent.mkdir(parents=True)
    (folder / LINK).symlink_to(package)
    (folder / LOCK_FILE).write_text(lock(hashes="h1:verified"))
    installation.complete()


def left_alone(folder, environment=None, may_reuse=True):
    variables = Installation(folder, environment or {}, may_reuse=may_reuse).environment
    return list(json.loads(variables.get("TF_REATTACH_PROVIDERS", "{}")))


@pytest.fixture(autouse=True)
def _shared(tmp_path):
    with providers_shared(tmp_path / "note.json"):
        yield


@pytest.mark.parametrize(
    ("first", "second", "is_reused"),
    [
        ({}, {}, True),
        ({}, {"module": "# its constraint may be another"}, False),
        ({}, {"locked": lock(), "module": ""}, True),
        ({}, {"locked": lock("5.0.0")}, False),
        ({}, {"locked": lock(hashes="zh:a")}, False),
        ({"locked": lock(hashes="zh:a")}, {"locked": lock(hashes="zh:a"), "module": ""}, True),
        ({"locked": lock(hashes="zh:a")}, {"locked": lock(hashes="zh:b")}, False),
        ({"locked": lock()}, {}, False),  # without the lock, the latest version is wanted
        ({"locked": lock_of_terraform()}, {"locked": lock_of_terraform()}, True),
        ({"locked": lock_of_terraform()}, {"locked": lock_of_terraform("5.0.0")}, False),
    ],
)
def test_a_provider_is_reused_only_if_init_would_choose_and_verify_the_same(tmp_path, first, second, is_reused):
    install(copy(tmp_path / "first", **first))
    assert left_alone(copy(tmp_path / "second", **second)) == ([AWS] if is_reused else [])


def test_the_copy_gets_the_link_and_the_lock(tmp_path):
    install(copy(tmp_path / "first"))
    shutil.rmtree(tmp_path / "first")
    Installation(second := copy(tmp_path / "second"), {}, may_reuse=True).complete()
    assert (second / LINK).resolve() == tmp_path / "package"
    assert (second / LOCK_FILE).read_text() == lock(hashes="h1:verified")


def test_nothing_is_reused_in_doubt(tmp_path):
    install(copy(tmp_path / "first"))
    second = copy(tmp_path / "second")
    assert left_alone(second, may_reuse=False) == []
    assert left_alone(second, {"TF_REATTACH_PROVIDERS": "{}"}) == []
    assert left_alone(copy(tmp_path / "third", lock(), 'module "b" { source = "not/yet/downloaded" }')) == []
    (tmp_path / "package").rmdir()
    assert left_alone(second) == []
