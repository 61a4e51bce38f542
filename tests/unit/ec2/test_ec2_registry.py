"""Names of images, and what hosts get from a registry that has not started."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from werkzeug.test import Client

from nomad_testkit import programs
from nomad_testkit.ec2.registry.front import RegistryFront
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.store import Store, pull_variables, require_programs
from nomad_testkit.errors import Ec2Error, ImageError, UsageError

DIGEST = f"sha256:{'a' * 64}"
ECR = "123456789012.dkr.ecr.eu-west-1.amazonaws.com"


@pytest.mark.parametrize(
    ("name", "full", "short"),
    [
        ("redis", "docker.io/library/redis:latest", "redis:latest"),
        ("hashicorp/http-echo:1.0", "docker.io/hashicorp/http-echo:1.0", "hashicorp/http-echo:1.0"),
        ("registry-1.docker.io/library/redis:7", "docker.io/library/redis:7", "redis:7"),
        ("library/a/b:1", "docker.io/library/a/b:1", "library/a/b:1"),
        ("GHCR.io:443/x/y:V1", "ghcr.io/x/y:V1", "ghcr.io/x/y:V1"),
        ("r.example:5000/y", "r.example:5000/y:latest", "r.example:5000/y:latest"),
        (f"redis:7@{DIGEST}", f"docker.io/library/redis@{DIGEST}", f"redis@{DIGEST}"),
    ],
)
def test_names_are_read_as_docker_reads_them(name: str, full: str, short: str) -> None:
    image = Reference.parse(name)
    assert (image.full, str(image), Reference.parse(short)) == (full, short, image)


@pytest.mark.parametrize("name", ["", "Redis", "redis:", "-o", "a b", "a/../b", "r.example:99999/y", "redis@sha256:1"])
def test_wrong_name_is_refused(name: str) -> None:
    with pytest.raises(UsageError, match="expected the name of an image"):
        Reference.parse(name)


def test_registry_exists_if_known_or_loaded(tmp_path: Path) -> None:
    ports: list[int] = []
    front = RegistryFront(Store(tmp_path, None), ports.append, Mock())
    names = ["registry-1.docker.io", ECR, "r.example", "api.ecr.eu-west-1.amazonaws.com", "ghcr.io.example"]
    assert list(filter(front.serves, names)) == names[:2]
    for name in ("r.example:5000/a:1", "r.example:5000/b:1", "redis:7"):
        front.publish(name)
    assert (list(filter(front.serves, names)), ports) == (names[:3], [5000])


@pytest.mark.parametrize(
    ("host", "egress", "words", "pulls"),
    [
        ("ghcr.io", False, "or deploy with --egress", 0),
        ("ghcr.io", True, "could not pull ghcr.io/x/y:1: no route", 1),
        ("ghcr.io:22", True, "is not in the embedded EC2", 0),
        (ECR, True, "sends no request to AWS", 0),
    ],
)
def test_missing_image_has_a_remedy(host: str, egress: bool, words: str, pulls: int) -> None:
    store, explain = Mock(can_pull=egress, was_started=False), Mock()
    store.pull.side_effect = ImageError("no route")
    client = Client(RegistryFront(store, Mock(), explain))
    response = client.get("/v2/x/y/manifests/1", f"https://{host}", headers={"Authorization": "Bearer login."})
    content: Any = response.json
    message = content["errors"][0]["message"]
    assert (response.status_code, store.pull.call_count, explain.call_args.args[1]) == (404, pulls, message)
    assert words in message
    assert f"`nomad-testkit image load {host}/x/y:1`" in message
    store.start.assert_not_called()


def test_failed_pull_is_tried_again_and_finished_one_is_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    skopeo, image = Mock(), Reference.parse("redis:7")
    skopeo.copy.side_effect = [ImageError("no route"), None]
    monkeypatch.setattr(Store, "start", Mock())
    store = Store(tmp_path, skopeo)
    with pytest.raises(ImageError, match="no route"):
        store.pull(image, "c2VjcmV0")
    store.pull(image, "c2VjcmV0")
    store.pull(image, "c2VjcmV0")
    assert skopeo.copy.call_count == 2
    assert "c2VjcmV0" not in str(skopeo.copy.call_args)


def test_pulls_for_hosts_get_no_login_of_this_machine() -> None:
    assert pull_variables({"HTTPS_PROXY": "p", "REGISTRY_AUTH_FILE": "f", "AWS_PROFILE": "a"}) == {"HTTPS_PROXY": "p"}


def test_missing_program_names_the_remedy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "find", lambda name: None)
    with pytest.raises(Ec2Error, match=r"need docker-registry and skopeo.*doctor --fix"):
        require_programs()


@pytest.mark.parametrize("egress", [False, True])
def test_without_programs_hosts_with_egress_pull_by_themselves(monkeypatch: pytest.MonkeyPatch, egress: bool) -> None:
    monkeypatch.setattr(programs, "find", lambda name: None)
    assert RegistryFront(Mock(can_pull=egress), Mock(), Mock()).serves("ghcr.io") is not egress
