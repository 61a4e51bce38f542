"""skopeo fetches images from a real registry that fails as those on the internet do. No host boots."""

import json
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.fakes.local_server import QuietHandler
from support.fakes.upstream_registry import LOGIN, PASSWORD, PRIVATE, Upstream, upstream_registry
from support.labs.container_images import busybox_archive

from nomad_testkit.downloads import retries
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.ec2.registry import skopeo
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.fetcher import Fetcher, StoredImage
from nomad_testkit.ec2.registry.problems import FetchError, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.skopeo import Implicit, Login

Fetch = Callable[..., StoredImage]
NAME, PATH = "quay.io/team/app:1", "team/app:1"


@pytest.fixture
def upstream(tmp_path: Path) -> Iterator[Upstream]:
    with upstream_registry(tmp_path) as registry:
        registry.push(version(tmp_path, "first"), PATH)
        yield registry


@pytest.fixture
def fetch(upstream: Upstream, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Fetch:
    """Fetch an image as a new cloud of one machine would."""
    monkeypatch.setattr(skopeo, "PAUSES", (0.0, 0.0))

    def in_new_cloud(name: str = NAME, login: Login = Implicit.NONE, **variables: str) -> StoredImage:
        with Blobs.created(tmp_path / "the: cache") as blobs:
            fetcher = Fetcher(blobs, (), {**os.environ, **upstream.variables, **variables})
            stored = fetcher.from_registry(Reference.parse(name), login)
            assert all(blobs.path(digest).exists() for digest in stored.blobs)
            return stored

    return in_new_cloud


def version(folder: Path, text: str) -> Path:
    return busybox_archive(folder, f"{text}:1", files={"etc/version": text})


def responding(status: int, body: object, times: int = 100) -> Callable[[QuietHandler], bool]:
    left = iter(range(times))

    def rule(request: QuietHandler) -> bool:
        if next(left, None) is None:
            return False
        request.answer(status, body if isinstance(body, bytes) else json.dumps(body).encode())
        return True

    return rule


def error(code: str, message: str) -> object:
    return {"errors": [{"code": code, "message": message}]}


def test_second_cloud_downloads_nothing_but_sees_a_moved_tag(fetch: Fetch, upstream: Upstream, tmp_path: Path) -> None:
    first = fetch()
    upstream.downloads.clear()
    assert (fetch(), upstream.kinds("team/app")) == (first, ["manifests"])
    moved = upstream.push(version(tmp_path, "second"), PATH)
    assert fetch().digest == moved != first.digest


@pytest.mark.parametrize("is_pinned", [False, True])
def test_cache_does_not_hide_a_revoked_login(fetch: Fetch, is_pinned: bool) -> None:
    digest = fetch(f"{PRIVATE}/{PATH}", LOGIN).digest
    with pytest.raises(FetchError, match=f"the registry {PRIVATE} denied access: "):
        fetch(f"{PRIVATE}/{PATH}" + f"@{digest}" * is_pinned)


def test_only_this_machines_platform_is_downloaded(fetch: Fetch, upstream: Upstream, tmp_path: Path) -> None:
    archives = {name: version(tmp_path, name) for name in ("s390x", machine_architecture(), "riscv64")}
    digest = upstream.push_index("team/many:1", archives)
    assert fetch(f"quay.io/team/many@{digest}").digest == digest
    assert upstream.kinds("team/many").count("blobs") == 2
    upstream.push_index("team/foreign:1", {"s390x": archives["s390x"]})
    with pytest.raises(FetchError, match=f"cannot be used here: it is not built for linux/{machine_architecture()}"):
        fetch("quay.io/team/foreign:1")


def test_zstd_is_decompressed_unless_the_digest_is_pinned(fetch: Fetch, upstream: Upstream, tmp_path: Path) -> None:
    digest = upstream.push(version(tmp_path, "z"), "team/z:1", "--format", "oci", "--dest-compress-format", "zstd")
    for name, layers in {"quay.io/team/z:1": 0, f"quay.io/team/z@{digest}": 1}.items():
        assert [len(manifest.zstd_layers) for manifest in fetch(name).manifests.values()] == [layers]


@pytest.mark.parametrize("part", ["/blobs/", "/manifests/", "/v2/"])
def test_server_error_is_retried_but_not_for_ever(fetch: Fetch, upstream: Upstream, part: str) -> None:
    upstream.rules[part] = responding(503, b"try again")
    with pytest.raises(FetchError, match=r"the registry quay.io fails to send images: .*503"):
        fetch()
    upstream.rules[part] = responding(503, b"try again", times=1)
    assert fetch().blobs


def test_stalled_layer_ends(fetch: Fetch, upstream: Upstream, monkeypatch: pytest.MonkeyPatch) -> None:
    def stall(request: QuietHandler) -> bool:
        monkeypatch.setattr(retries, "STALL_SECONDS", 1.0)
        request.send_response(200)
        request.send_header("Content-Length", "999999")
        request.end_headers()
        return is_over.wait()

    is_over, upstream.rules["/blobs/"] = threading.Event(), stall
    monkeypatch.setattr(retries, "STALL_SECONDS", 20.0)
    try:
        with pytest.raises(FetchError, match="fails to send images: nothing arrived for 1 s"):
            fetch()
    finally:
        is_over.set()


@pytest.mark.parametrize(
    ("status", "body", "kind"),
    [
        (404, error("NOT_FOUND", "artifact team/app:1 not found"), ProblemKind.MISSING),
        (404, error("TAG_EXPIRED", "Tag 1 was deleted or has expired"), ProblemKind.MISSING),
        (404, error("NAME_UNKNOWN", "repository name not known to registry"), ProblemKind.MISSING),
        (404, {"errors": [{"status": 404, "message": "The named manifest is not known"}]}, ProblemKind.MISSING),
        (404, b"<html>Nothing here</html>", ProblemKind.MISSING),
        (404, b"", ProblemKind.MISSING),
        (401, b"", ProblemKind.DENIED),
        (401, {"errors": [{"status": 401, "message": "Authentication is required"}]}, ProblemKind.DENIED),
        (403, error("DENIED", f"wrong password {PASSWORD} in {LOGIN}"), ProblemKind.DENIED),
        (403, b"<html>No</html>", ProblemKind.DENIED),
    ],
)
def test_refusal_is_understood(fetch: Fetch, upstream: Upstream, status: int, body: object, kind: ProblemKind) -> None:
    upstream.rules["/manifests/"] = responding(status, body)
    with pytest.raises(FetchError) as raised:
        fetch(NAME, LOGIN)
    assert raised.value.problem.kind is kind, raised.value
    assert PASSWORD not in str(raised.value)
    assert LOGIN not in str(raised.value)


def test_unreachable_registry_is_named(fetch: Fetch, upstream: Upstream) -> None:
    no_proxy = f"http://127.0.0.1:{upstream.port}"
    with pytest.raises(FetchError, match=r"this machine cannot reach the registry quay\.io: "):
        fetch(HTTPS_PROXY=no_proxy, https_proxy=no_proxy)


def test_image_in_dockers_first_format_is_converted(fetch: Fetch, upstream: Upstream, tmp_path: Path) -> None:
    upstream.push(version(tmp_path, "old"), "team/old:1", "--format", "v2s1")
    assert [manifest.is_legacy for manifest in fetch("quay.io/team/old:1").manifests.values()] == [False]


def test_denial_is_understood_before_it_is_masked(fetch: Fetch) -> None:
    with pytest.raises(FetchError, match="denied access: "):
        fetch(f"{PRIVATE}/team/secret:1")
