"""Names of images, what a registry's errors mean, the cache, and whom the cloud fetches for."""

import io
import json
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from werkzeug.test import Client
from werkzeug.wrappers import Response

from nomad_testkit import programs
from nomad_testkit.amis.withholding import SECRET_TAG_FILE
from nomad_testkit.ec2.api.sites import with_sites
from nomad_testkit.ec2.registry import blobs
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.fetcher import Fetcher
from nomad_testkit.ec2.registry.front import RegistryFront
from nomad_testkit.ec2.registry.manifests import Manifest
from nomad_testkit.ec2.registry.problems import FetchError, Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.skopeo import Implicit, Skopeo
from nomad_testkit.ec2.registry.store import Store
from nomad_testkit.errors import ImageError, UsageError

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


READING = "reading manifest 403 in r.example/team/login: "


@pytest.mark.parametrize(
    ("said", "kind"),
    [
        (f"{READING}manifest unknown", "MISSING"),
        (f"{READING}unknown: artifact team/login:403 not found", "MISSING"),
        (f"{READING}unknown: Tag 403 was deleted or has expired. To pull, revive via time machine", "MISSING"),
        (f"{READING}name unknown: repository name not known to registry", "MISSING"),
        (f'{READING}StatusCode: 404, "<html>Not here. Log in</html>"', "MISSING"),
        (f"{READING}error parsing HTTP 404 response body: invalid character '<'", "MISSING"),
        (f"(Mirrors also failed: [m.example/a:1: unauthorized]): r.example/a:1: {READING}manifest unknown", "MISSING"),
        (f"{READING}unauthorized", "DENIED"),
        (f"{READING}requested access to the resource is denied", "DENIED"),
        (f"{READING}unknown: Authentication is required", "DENIED"),
        (f'{READING}StatusCode: 403, "<html>"', "DENIED"),
        ("unable to retrieve auth token: invalid username/password: unknown", "DENIED"),
        ("Requesting bearer token: invalid status code from registry 403 (Forbidden)", "DENIED"),
        (f"{READING}toomanyrequests: You have reached your unauthenticated pull rate limit", "LIMITED"),
        (f"{READING}received unexpected HTTP status: 503 Service Unavailable", "FAILING"),
        (f'{READING}StatusCode: 400, "bad request"', "FAILING"),
        (f"reading blob {DIGEST}: fetching blob: blob unknown to registry", "FAILING"),
        ('pinging container registry r.example: Get "https://r.example/v2/": no such host', "UNREACHABLE"),
        ('pinging container registry r.example: Get "https://r.example/v2/": Forbidden', "UNREACHABLE"),
        ('pinging container registry r.example: Get "https://r.example/v2/": x509: unknown authority', "UNREACHABLE"),
        ("writing blob: write /cache/x: no space left on device", "UNUSABLE"),
        ("open /cache/x: permission denied", "UNUSABLE"),
    ],
)
def test_error_of_a_registry_is_understood_in_any_wording(said: str, kind: str) -> None:
    assert Problem.reported(Reference.parse("r.example/team/login:403"), said).kind.name == kind


@pytest.mark.parametrize(
    "document",
    [
        [],
        {"layers": []},
        {"config": {"digest": "sha256:../../etc/shadow"}, "layers": []},
        {"config": {"digest": DIGEST, "urls": ["http://127.0.0.1:1/"]}, "layers": []},
        {"manifests": [None]},
    ],
)
def test_manifest_that_leads_elsewhere_is_refused(document: Any) -> None:
    with pytest.raises(ImageError, match="its manifest is not valid"):
        Manifest.parse(json.dumps(document).encode())


def test_cache_is_private_and_stays_out_of_ci(tmp_path: Path) -> None:
    with Blobs.created(tmp_path / "cache") as own:
        assert stat.S_IMODE(own.folder.parent.stat().st_mode) == 0o700
        assert (own.folder.parent / SECRET_TAG_FILE).exists()
    assert not own.folder.exists()


def test_cache_drops_what_is_oldest_or_damaged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blobs, "MOST_BYTES", 30)
    with Blobs.created(tmp_path) as first, Blobs.created(tmp_path) as second:
        digests = [first.add(io.BytesIO(letter.encode() * 10)) for letter in "abcd"]
        first.keep(digests[:3])
        for age, digest in zip((3, 1, 2), digests, strict=False):
            os.utime(first.path(digest), (age, age))
        first.keep(digests[3:])
        first.path(digests[2]).write_text("x" * 10)
        assert [second.restore(digest) for digest in digests] == [True, False, False, True]
        assert first.path(digests[1]).read_text() == "b" * 10, "a cloud has lost a layer that it serves"


@pytest.fixture
def requested(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, object]]:
    """Record each source that is asked for an image, with the login; all of them refuse."""
    calls: list[tuple[str, object]] = []

    def refuse(_: object, image: Reference, login: object) -> None:
        calls.append((image.registry, login))
        raise FetchError(Problem(image, ProblemKind.DENIED, "go away"))

    def lack(_: object, engine: str, image: Reference) -> None:
        calls.append((engine, None))
        raise ImageError("no such image")

    monkeypatch.setattr(programs, "missing", lambda *_: [])
    monkeypatch.setattr(Skopeo, "manifest", refuse)
    monkeypatch.setattr(Fetcher, "engines", lambda *_: ["docker"])
    monkeypatch.setattr(Fetcher, "from_engine", lack)
    return calls


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    with Blobs.created(tmp_path) as folder:
        own = Store(folder, (), {}, Mock())
        own.expect(["ghcr.io/team/app", "r.example:5000/team/*", f"{ECR}/app", "public.ecr.aws/team/app"], {})
        yield own


JOBS = "dXNlcjpzZWNyZXQ="
DOCKER = "docker", None


@pytest.mark.parametrize(
    ("name", "token", "asked"),
    [
        ("ghcr.io/team/app", "", [DOCKER, ("ghcr.io", Implicit.OF_MACHINE)]),
        ("ghcr.io/team/app", JOBS, [DOCKER, ("ghcr.io", JOBS), ("ghcr.io", Implicit.OF_MACHINE)]),
        ("r.example:5000/team/any", "", [DOCKER, ("r.example:5000", Implicit.OF_MACHINE)]),
        ("ghcr.io/team/other", "", [("ghcr.io", Implicit.NONE)]),
        ("ghcr.io/team/other", JOBS, [("ghcr.io", JOBS)]),
        ("ghcr.io/team/other", "bm9ib2R5", [("ghcr.io", Implicit.NONE)]),
        ("r.example:5000/other", "", [("r.example:5000", Implicit.NONE)]),
        ("ghcr.io:5000/team/app", "", []),
        ("r.example/team/app", "", []),
        ("elsewhere.example/team/app", "", []),
        ("127.0.0.1:5000/team/app", "", []),
        (f"{ECR}/app", JOBS, [DOCKER]),
        ("123456789012.dkr-ecr.eu-west-1.on.aws/app", JOBS, []),
        ("public.ecr.aws/team/app", "", [DOCKER, ("public.ecr.aws", Implicit.NONE)]),
    ],
)
@pytest.mark.ci
def test_only_what_a_job_names_gets_this_machines_login(
    store: Store, requested: list[Any], name: str, token: str, asked: list[Any]
) -> None:
    host, _, repository = name.partition("/")
    client = Client(RegistryFront(store, Mock(), has_egress=False))
    for _ in range(2):  # the second time, the refusal is remembered
        headers = {"Authorization": f"Bearer login.{token}"}
        assert client.get(f"/v2/{repository}/manifests/1", f"https://{host}", headers=headers).status_code in (403, 424)
    assert requested == asked


@pytest.mark.usefixtures("requested")
def test_host_learns_what_the_registry_said(store: Store) -> None:
    explain = Mock()
    client = Client(RegistryFront(store, explain, has_egress=False))
    content: Any = client.get("/v2/team/app/manifests/1", "https://ghcr.io", headers={"Authorization": "Bearer x"}).json
    for text in (content["errors"][0]["message"], explain.call_args.args[1]):
        assert "the registry ghcr.io denied access: go away. Log in" in text
    assert list(map(str, store.problems())) == ["the registry ghcr.io denied access: go away"]


def test_registry_exists_if_known_or_named(tmp_path: Path) -> None:
    ports: list[int] = []
    store = Store(Blobs(tmp_path), (), {}, ports.append)
    front = RegistryFront(store, Mock(), has_egress=False)
    names = ["registry-1.docker.io", ECR, "r.example", "api.ecr.eu-west-1.amazonaws.com", "ghcr.io.example"]
    assert list(filter(front.serves, names)) == names[:2]
    store.expect(["r.example:5000/a", "r.example:5000/b", "docker.io/library/redis"], {})
    assert (list(filter(front.serves, names)), ports) == (names[:3], [5000])


@pytest.mark.parametrize(
    ("url", "is_relayed"),
    [("r.example/files/a.zip", True), ("r.example/v2", False), ("r.example/v2/a/tags/list", False), (f"{ECR}/", False)],
)
def test_site_that_shares_a_registrys_name_is_relayed(store: Store, url: str, is_relayed: bool) -> None:
    front = RegistryFront(store, Mock(), has_egress=False)
    host, _, path = url.partition("/")
    client = Client(with_sites(Response("the API"), {}, lambda *_: [], front, Response("the site")))
    assert (client.get(f"/{path}", f"https://{host}").text == "the site") is is_relayed


@pytest.mark.parametrize("egress", [False, True])
def test_without_skopeo_hosts_with_egress_pull_by_themselves(monkeypatch: pytest.MonkeyPatch, egress: bool) -> None:
    monkeypatch.setattr(programs, "find", lambda name: None)
    assert RegistryFront(Store(Mock(), (), {}, Mock()), Mock(), has_egress=egress).serves("ghcr.io") is not egress


@pytest.mark.parametrize("egress", [False, True])
def test_unreachable_registry_is_tried_once_and_left_to_hosts_with_egress(
    store: Store, requested: list[Any], monkeypatch: pytest.MonkeyPatch, egress: bool
) -> None:
    images = [Reference.parse(f"r.example:5000/team/{name}") for name in "ab"]
    manifest = Mock(side_effect=FetchError(Problem(images[0], ProblemKind.UNREACHABLE, "timeout")))
    monkeypatch.setattr(Skopeo, "manifest", manifest)
    assert [store.get(image, "") for image in images] == [
        Problem(image, ProblemKind.UNREACHABLE, "timeout") for image in images
    ]
    assert (manifest.call_count, requested) == (1, [DOCKER, DOCKER])
    assert RegistryFront(store, Mock(), has_egress=egress).serves("r.example") is not egress
