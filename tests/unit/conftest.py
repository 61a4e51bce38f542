"""What tests without hosts share; boto3 and moto are imported only where a test asks for them."""

import gc
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from socketserver import BaseServer
from typing import TYPE_CHECKING

import pytest
from support.running.lazy_names import no_patch_of_lazy_names  # noqa: F401
from support.running.module_folders import folder_of_the_module  # noqa: F401
from support.running.own_events import hidden_from_the_plugin  # noqa: F401
from support.running.own_servers import only_own_servers  # noqa: F401

from nomad_testkit import programs, redaction
from nomad_testkit.runs.journal import Journal

if TYPE_CHECKING:
    from support.fakes.account_run import AccountTarget
    from support.fakes.moto_account import RunInAccount
    from support.fakes.release_keys import SigningKeys
    from support.labs.api_lab import Lab

BaseServer.serve_forever.__defaults__ = (0.01,)  # so that they notice at once when they are to end
gc.set_threshold(50_000)  # the default spends a seventh of the time on searching moto's models and the list of tests


HIDDEN = {*programs.OPTIONAL, *programs.NEEDED_WITH_GO}
HIDDEN |= {
    "apt-get",
    "aws",
    "consul",
    "docker",
    "go",
    "micromamba",
    "nomad",
    "packer",
    "podman",
    "ssh-keygen",
    "terraform",
    "tofu",
    "unzip",
    "vault",
}
"""What a fresh machine may lack, and what would install it."""


def pytest_collection_finish() -> None:
    """Spare the garbage collector what stays until the end: each pytest session within a test runs it several times."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session")
def _required_programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    # `isolated` sets up each fixture for each test: a folder for each would take more inodes than a disk has.
    folder = tmp_path_factory.getbasetemp() / "required-programs"
    if folder.exists():
        return folder
    folder.mkdir()
    found = {path.name: path for place in reversed(os.get_exec_path()) for path in Path(place).absolute().glob("*")}
    for name in found.keys() - HIDDEN:
        (folder / name).symlink_to(found[name])
    return folder


@pytest.fixture(scope="module", autouse=True)
def fresh_machine(_required_programs: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hide this machine's cache, state and optional programs; a test that needs them belongs in tests/hosts/tools."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path_factory.mktemp("cache")))
        patch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path_factory.mktemp("state")))
        patch.setenv("NOMAD_TESTKIT_RELEASES_URL", "http://127.0.0.1:1")  # refused, so no test reaches the real site
        patch.setenv("PATH", str(_required_programs))
        patch.setattr(programs, "_ELSEWHERE", ())
        yield


@pytest.fixture(autouse=True)
def secrets_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep one test's secrets, often ordinary words, from being masked in whichever test its worker runs next."""
    monkeypatch.setattr(redaction._known, "_values", redaction._known._values)


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """The API of an embedded EC2 on fake machines."""
    from support.labs.api_lab import cloud_lab

    with cloud_lab() as served:
        yield served


@pytest.fixture
def account(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[AccountTarget]:
    from support.fakes.account_run import account_of_its_own

    with account_of_its_own(monkeypatch, tmp_path) as made:
        yield made


@pytest.fixture(scope="session")
def release_keys() -> SigningKeys:
    """Keys of two sites with releases: `ours` and `another`."""
    from support.fakes.release_keys import SigningKeys

    return SigningKeys("ours", "another")


@pytest.fixture
def aws_user(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    from support.fakes.aws_user import be_a_user

    be_a_user(monkeypatch, tmp_path)


@pytest.fixture
def journal(tmp_path: Path) -> Journal:
    return Journal(tmp_path / "journal.jsonl")


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch, journal: Journal) -> Iterator[RunInAccount]:
    """A run in moto's account, where nothing has to be given time."""
    from support.fakes.moto_account import RunInAccount, moto_account

    for module in ("nomad_testkit.provision.apply", "nomad_testkit.targets.aws.errors"):
        monkeypatch.setattr(f"{module}.INTERVAL", 0.0)
    with moto_account(monkeypatch) as client:
        yield RunInAccount(client, journal)


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Replace some attributes of a module or an object until the test ends."""

    def replace_attributes(owner: object, **attributes: object) -> None:
        for name, value in attributes.items():
            monkeypatch.setattr(owner, name, value)

    return replace_attributes
