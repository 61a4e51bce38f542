"""What Vault's fixture refuses, and where its binary comes from."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.downloads.agents import conda, release
from nomad_testkit.downloads.agents.vault import get_vault
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentApiError, AgentSourceError, Lacking, UsageError
from nomad_testkit.operations.vault import Vault, dev_vault
from nomad_testkit.redaction import remember
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.embedded.vault_server import VaultApi


@pytest.mark.parametrize("kind", ["aws", "connected"])
def test_other_clusters_are_not_touched(kind: str) -> None:
    cluster: Any = SimpleNamespace(target=SimpleNamespace(name=kind))
    with pytest.raises(Lacking, match=f"this cluster is {kind}; nothing was changed"), dev_vault(cluster):
        pass


def test_old_nomad_is_refused() -> None:
    cluster = Mock(
        target=EmbeddedTarget(Mock(is_outdated=False), own_image=""), **{"nomad.version.return_value": "1.6.1"}
    )
    with pytest.raises(UsageError, match=r"needs Nomad 1.7.0 or newer, found 1.6.1"), dev_vault(cluster):
        pass


@pytest.mark.parametrize(("path", "values"), [("secret/shop", {"a": 1}), ("kv/data/", {"a": 1}), ("kv/data/shop", {})])
def test_wrong_secret_is_not_written(path: str, values: dict[str, int]) -> None:
    api = Mock()
    with pytest.raises(UsageError, match=path):
        Vault(api, "").write(path, **values)
    api.request.assert_not_called()


def test_a_mount_of_another_kind_gets_no_secret() -> None:
    api = Mock(**{"request.return_value": {"data": {"team/": {"type": "kv", "options": {"version": "1"}}}}})
    with pytest.raises(UsageError, match="not in a KV version 2 store"):
        Vault(api, "").write("team/data/shop", a=1)
    assert [call.args[0] for call in api.request.mock_calls] == ["GET"]


def test_error_hides_the_root_token() -> None:
    class Echo(QuietHandler):
        def do_GET(self) -> None:
            self.answer(400, f"refused {self.headers['X-Vault-Token']}".encode())

    remember(token := "5f1e0c9a7b3d4e6f")
    with serving(Echo) as port, pytest.raises(AgentApiError, match="answered 400: refused") as raised:
        VaultApi("127.0.0.1", port, token).request("GET", "sys/auth")
    assert token not in str(raised.value)


def binary(folder: Path, version: str) -> Path:
    (folder / "vault").write_text(f"#!/bin/sh\necho {version}\n")
    (folder / "vault").chmod(0o755)
    return folder / "vault"


def test_binary_comes_from_path_then_release_then_conda(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cache = Cache(tmp_path / "cache")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(release, "published_sha256", Mock(side_effect=release.ReleaseUnavailable("no site")))
    monkeypatch.setattr(conda, "install", Mock(side_effect=conda.PackageUnavailable("no channel")))
    with pytest.raises(AgentSourceError, match=r"no site.*no channel.*put a vault binary in PATH"):
        get_vault(cache=cache, progress=Mock())
    monkeypatch.setattr(conda, "install", lambda name, version, folder, progress: binary(folder, f"Vault v{version}"))
    assert cache.root in get_vault(cache=cache, progress=Mock()).parents
    assert binary(tmp_path, "Vault v1.15.0") == get_vault(cache=cache, progress=Mock())
    binary(tmp_path, "Consul v1.14.0")
    with pytest.raises(AgentSourceError, match=r"is consul 1.14.0; expected vault"):
        get_vault(cache=cache, progress=Mock())
