"""Which versions of providers stay in the cache."""

import os
import shutil
import time
from pathlib import Path

import pytest

from nomad_testkit.provision.terraform.provider_cache import prune_providers
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.runs.run import Run

VENDOR = "registry.opentofu.org/hashicorp"


@pytest.fixture
def plugins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    return tmp_path / "cache/terraform-plugins"


def install(plugins: Path, provider: str, directory: Path) -> Path:
    """Do what `init` does."""
    (cached := plugins / VENDOR / provider / "linux_amd64").mkdir(parents=True, exist_ok=True)
    (link := directory / ".terraform/providers" / VENDOR / provider / "linux_amd64").parent.mkdir(parents=True)
    link.symlink_to(cached)
    return directory


def run(plugins: Path, provider: str, directory: Path, *, stays: bool = False) -> set[str]:
    """Use a provider, and list what the cache has afterwards."""
    prune_providers(plugins, install(plugins, provider, directory), print)
    if not stays:
        shutil.rmtree(directory)
    return {str(one.relative_to(plugins / VENDOR)) for one in (plugins / VENDOR).glob("*/*")}


def pass_days(plugins: Path, days: int) -> None:
    for folder in (plugins / VENDOR).glob("*/*"):
        os.utime(folder, (time.time(), folder.stat().st_mtime - days * 86400))


def test_a_version_goes_once_another_has_replaced_it_for_days(plugins: Path, tmp_path: Path) -> None:
    run(plugins, "tls/4.0.5", tmp_path / "run")
    run(plugins, "aws/6.1.0", tmp_path / "run")
    pass_days(plugins, 30)
    assert run(plugins, "aws/6.1.0", tmp_path / "run") == {"tls/4.0.5", "aws/6.1.0"}
    pass_days(plugins, 2)
    assert run(plugins, "aws/6.2.0", tmp_path / "run") == {"tls/4.0.5", "aws/6.1.0", "aws/6.2.0"}
    pass_days(plugins, 2)
    assert run(plugins, "aws/6.2.0", tmp_path / "run") == {"tls/4.0.5", "aws/6.2.0"}


def test_clusters_that_are_up_keep_their_providers(plugins: Path, tmp_path: Path) -> None:
    run(plugins, "aws/4.0.0", tmp_path / "another state folder", stays=True)
    of_earlier_release = install(plugins, "aws/5.0.0", Run.new("").folder / FOLDER / "source/infra")
    pass_days(plugins, 30)
    assert run(plugins, "aws/6.0.0", tmp_path / "run") == {"aws/4.0.0", "aws/5.0.0", "aws/6.0.0"}
    shutil.rmtree(tmp_path / "another state folder")
    shutil.rmtree(of_earlier_release)
    assert run(plugins, "aws/6.0.0", tmp_path / "run") == {"aws/6.0.0"}


def test_a_users_own_cache_is_not_pruned(plugins: Path, tmp_path: Path) -> None:
    plugins.mkdir(parents=True)
    run(own := tmp_path / "own", "aws/6.1.0", tmp_path / "run")
    pass_days(own, 30)
    assert run(own, "aws/6.2.0", tmp_path / "run") == {"aws/6.1.0", "aws/6.2.0"}
