"""What is refused before an image is loaded, and which images a job needs."""

import io
import json
import tarfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.errors import ImageError, Lacking, UsageError
from nomad_testkit.targets.embedded.image_archives import archived_images, opened
from nomad_testkit.targets.embedded.registry import Registry, job_images, load_job_images
from nomad_testkit.targets.embedded.target import EmbeddedTarget

LABEL = "org.opencontainers.image.ref.name"


def archive(path: Path, files: dict[str, Any], mode: Any = "w") -> Path:
    with tarfile.open(path, mode) as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(text := json.dumps(content).encode())
            tar.addfile(member, io.BytesIO(text))
    return path


def job(*tasks: tuple[str, Any]) -> dict[str, Any]:
    return {"TaskGroups": [{"Tasks": [{"Driver": driver, "Config": config} for driver, config in tasks]}]}


@pytest.mark.parametrize(
    ("files", "names"),
    [
        ({"manifest.json": [{"RepoTags": ["a:1", "a:2"]}, {"RepoTags": None}]}, [("a:1", "a:2"), ()]),
        ({"./manifest.json": [{"RepoTags": ["a:1"]}], "index.json": {"manifests": [{}]}}, [("a:1",)]),
        ({"index.json": {"manifests": [{"annotations": {LABEL: "ghcr.io/x/y:1"}}]}}, [("ghcr.io/x/y:1",)]),
        ({"index.json": {"manifests": [{"annotations": {LABEL: "1", "io.containerd.image.name": "a:1"}}]}}, [("a:1",)]),
        ({"index.json": {"manifests": [{"annotations": {LABEL: "latest"}}]}}, [()]),
    ],
)
def test_archive_names_its_images(tmp_path: Path, files: dict[str, Any], names: list[tuple[str, ...]]) -> None:
    assert [image.names for image in archived_images(archive(tmp_path / "a.tar", files))] == names


def test_compressed_archive_is_opened_as_plain_tar(tmp_path: Path) -> None:
    files = {"manifest.json": [{"RepoTags": ["a:1"]}]}
    packed = archive(tmp_path / "a.tgz", files, "w:gz")
    with opened(packed, archived_images(packed)) as file:
        assert file is not None
        assert Path(f"/dev/fd/{file.fileno()}").read_bytes() == archive(tmp_path / "a.tar", files).read_bytes()


@pytest.mark.parametrize(
    ("source", "name", "words"),
    [
        ("absent.tar", None, "absent.tar: No such file"),
        ("text", None, "text is not a complete tar file"),
        ("./", None, "index.json: No such file"),
        ({"etc/passwd": ""}, None, "has no valid manifest.json or index.json"),
        ({"manifest.json": []}, None, "has no image"),
        ({"manifest.json": [{}]}, None, "has an image without a name"),
        ({"manifest.json": [{}, {}]}, "a:1", "has 2 images, expected one"),
        ("redis:7", "A:1", "found 'A:1'"),
        ("localhost:5000/a", None, "cannot stand in for the registry"),
        ("redis:7", "10.0.0.1/a", "cannot stand in for the registry"),
        ("registry.service.consul/a", None, "cannot stand in for the registry"),
    ],
)
def test_bad_input_starts_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: Any, name: str | None, words: str
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "text").write_text("no archive")
    cloud = Mock(**{"registry.side_effect": AssertionError("the registry was started")})
    with pytest.raises(UsageError, match=words):
        Registry(EmbeddedTarget(cloud, own_image="")).load(
            source if isinstance(source, str) else archive(tmp_path / "a.tar", source), name=name
        )


@pytest.mark.parametrize("kind", ["aws", "connected"])
def test_other_targets_have_no_registry(kind: str) -> None:
    target: Any = SimpleNamespace(name=kind)
    with pytest.raises(Lacking, match=f"this cluster is {kind}; push the image"):
        Registry(target)
    progress = Mock()
    load_job_images(target, job(("docker", {"image": "redis:7"})), progress)
    progress.assert_not_called()


def test_job_needs_the_images_that_it_pulls() -> None:
    tasks = job(
        ("docker", {"image": "redis:7"}),
        ("docker", {"image": "docker.io/library/redis:7"}),
        ("podman", {"image": "docker://quay.io/a/b"}),
        ("docker", {"image": "app:${meta.version}"}),
        ("docker", {"image": "own:1", "load": "own.tar"}),
        ("docker", {"image": "localhost:5000/a"}),
        ("docker", None),
        ("qemu", {"image": "disk"}),
    )
    assert list(map(str, job_images(tasks))) == ["redis:7", "quay.io/a/b:latest"]


def test_an_engine_without_the_image_is_quoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (docker := tmp_path / "docker").write_text("#!/bin/sh\necho No such image >&2; exit 1")
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    registry = Registry(Mock(spec=EmbeddedTarget, ec2=Mock()))
    monkeypatch.setattr(registry, "_start", Mock())
    monkeypatch.setattr(registry, "_from_registry", Mock(side_effect=ImageError("no answer")))
    with pytest.raises(ImageError, match="docker: No such image"):
        registry.load("quay.io/team/web:1")
