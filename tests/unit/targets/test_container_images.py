"""What is refused before an image is loaded, and which images a job needs."""

import io
import json
import tarfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.errors import Lacking, UsageError
from nomad_testkit.targets.embedded.image_archives import archived_images, opened
from nomad_testkit.targets.embedded.job_images import named_images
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
        ("docker", {"image": "ip-172-31-0-4.ec2.internal:5000/a"}),
        ("docker", None),
        ("qemu", {"image": "disk"}),
    )
    assert list(map(str, job_images(tasks))) == ["redis:7", "quay.io/a/b:latest"]


@pytest.mark.parametrize(
    ("name", "task", "pattern", "image"),
    [
        ("a:${NOMAD_META_v}", {}, "docker.io/library/a", "a:1"),
        ("a:${NOMAD_META_V}", {"Meta": {"v": "2"}}, "docker.io/library/a", "a:2"),
        ("${AT}/a:${TAG}", {"Env": {"AT": "r.example", "TAG": "v${NOMAD_META_v}"}}, "r.example/a", "r.example/a:v1"),
        ("a:${NOMAD_META_given}", {}, "docker.io/library/a", None),
        ("a:${T}", {"Env": {"T": "1"}, "Templates": [{"Envvars": True}]}, "docker.io/library/a", None),
        ("r.example/a-${attr.cpu.arch}@${DIGEST}", {}, "r.example/a-*", None),
        ("${IMAGE}", {}, None, None),
        ("${meta.registry}/a:1", {}, None, None),
        ("r.${meta.domain}/a:1", {}, None, None),
        ("r.example:${PORT}/a:1", {}, None, None),
    ],
)
def test_variables_are_filled_if_the_job_decides_them(name: str, task: Any, pattern: Any, image: Any) -> None:
    spec = {
        "Meta": {"v": "1", "given": "made up"},
        "ParameterizedJob": {"MetaRequired": ["given"]},
        "TaskGroups": [{"Tasks": [{"Driver": "docker", "Config": {"image": name}, **task}]}],
    }
    found = [(one.pattern, one.image and str(one.image)) for one in named_images(spec)]
    assert found == ([(pattern, image)] if pattern else [])


def test_sidecars_have_images() -> None:
    own = {"SidecarService": {}, "SidecarTask": {"Config": {"image": "r.example/envoy:1"}}}
    services = [{"Connect": {"SidecarService": {}}}, {"Connect": own}, {"Connect": {"Native": True}}]
    patterns = [one.pattern for one in named_images({"TaskGroups": [{"Services": services}]})]
    assert patterns == ["docker.io/envoyproxy/envoy", "r.example/envoy"]


@pytest.mark.parametrize(("password", "login"), [("secret", "dXNlcjpzZWNyZXQ="), ("${FROM_VAULT}", "")])
def test_job_has_a_login_if_it_decides_it(password: str, login: str) -> None:
    (named,) = named_images(job(("docker", {"image": "a", "auth": [{"username": "user", "password": password}]})))
    assert named.login == login
