"""A second docker-registry in place of all registries of the internet, behind a proxy that connects nowhere else."""

import json
import re
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from nomad_testkit.ec2.upstream_proxy import basic
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.programs import run
from support.eventually import eventually
from support.fakes.local_server import QuietHandler, serving

PRIVATE, USER, PASSWORD = "ghcr.io", "ci", "open-sesame"
"""The one registry that needs a login."""
LOGIN = basic(f"{USER}:{PASSWORD}").removeprefix("Basic ")
_MANIFEST, _INDEX = "application/vnd.oci.image.manifest.v1+json", "application/vnd.oci.image.index.v1+json"
_LOCAL = build_opener(ProxyHandler({}))


@dataclass
class Upstream:
    """The registry's own port, the variables that lead skopeo to it, and the URLs of all downloads."""

    port: int
    variables: dict[str, str] = field(default_factory=dict)
    downloads: list[str] = field(default_factory=list)
    rules: dict[str, Callable[[QuietHandler], bool]] = field(default_factory=dict)
    """By a part of its URL, what handles a request first; it returns whether it has responded."""

    def push(self, archive: Path, path: str, *options: str) -> str:
        """Publish an image under a path such as ``library/redis:7``, and return its digest."""
        digest, place = archive.with_suffix(".digest"), f"docker://127.0.0.1:{self.port}/{path}"
        source = f"docker-archive:{archive}"
        run("skopeo", "copy", "--dest-tls-verify=false", "--digestfile", digest, *options, source, place)
        return digest.read_text()

    def push_index(self, path: str, archives: Mapping[str, Path]) -> str:
        """Publish an image for several architectures, and return its digest."""
        repository, _, tag = path.partition(":")
        url, entries = f"http://127.0.0.1:{self.port}/v2/{repository}/manifests", []
        for architecture, archive in archives.items():
            digest = self.push(archive, f"{repository}:{architecture}", "--format", "oci")
            size = len(_LOCAL.open(Request(f"{url}/{digest}", headers={"Accept": _MANIFEST})).read())
            platform = {"os": "linux", "architecture": architecture}
            entries.append({"mediaType": _MANIFEST, "digest": digest, "size": size, "platform": platform})
        index = json.dumps({"schemaVersion": 2, "mediaType": _INDEX, "manifests": entries}).encode()
        with _LOCAL.open(Request(f"{url}/{tag}", index, {"Content-Type": _INDEX}, method="PUT")) as response:
            return str(response.headers["Docker-Content-Digest"])

    def kinds(self, repository: str) -> list[str]:
        """List what was downloaded of a repository: ``blobs`` and ``manifests``."""
        return sorted(url.split("/")[-2] for url in self.downloads if f"/v2/{repository}/" in url)


@contextmanager
def upstream_registry(folder: Path) -> Iterator[Upstream]:
    """Serve an empty registry under every name."""
    ca = CertificateAuthority("the internet")
    tls = ca.server_context(["registry.invalid"], lambda name: True)
    (folder / "ca.pem").write_text(ca.cert_pem)

    class Handler(QuietHandler):
        def do_CONNECT(self) -> None:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            with tls.wrap_socket(self.connection.dup(), server_side=True) as inside:
                Handler(inside, self.client_address, self.server)
            self.close_connection = True

        def do_GET(self) -> None:
            if any(part in self.path and rule(self) for part, rule in list(upstream.rules.items())):
                return
            if self.headers["Host"] == PRIVATE and self.headers["Authorization"] != f"Basic {LOGIN}":
                refusal = b'{"errors": [{"code": "UNAUTHORIZED", "message": "authentication required"}]}'
                self.answer(401, refusal, www_authenticate='Basic realm="private"', content_type="application/json")
                return
            upstream.downloads.append(f"{self.headers['Host']}{self.path}")
            with closing(HTTPConnection("127.0.0.1", upstream.port)) as connection:
                connection.request("GET", self.path, headers={"Accept": ", ".join(self.headers.get_all("Accept", []))})
                response = connection.getresponse()
                self.answer(response.status, response.read(), content_type=response.headers["Content-Type"])

    with _registry(folder) as port, serving(Handler) as proxy:
        proxies = dict.fromkeys(("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"), f"http://127.0.0.1:{proxy}")
        variables = {**proxies, "NO_PROXY": "", "no_proxy": "", "SSL_CERT_FILE": str(folder / "ca.pem")}
        yield (upstream := Upstream(port, variables))


@contextmanager
def _registry(folder: Path) -> Iterator[int]:
    config, log = folder / "registry.yml", folder / "registry.log"
    legacy = "compatibility: {schema1: {enabled: true}}"
    config.write_text(f"{{version: 0.1, storage: {{inmemory: {{}}}}, http: {{addr: '127.0.0.1:0'}}, {legacy}}}")
    command = ["setpriv", "--pdeathsig", "KILL", "docker-registry", "serve", str(config)]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            pattern = re.compile(r"listening on 127\.0\.0\.1:(\d+)\D")
            yield int(pattern.findall(eventually("the upstream registry", log.read_text, pattern.search))[0])
        finally:
            process.kill()
