"""The vendors' sites as files: a directory for each host name, with its official layout below.

The programs are real. Debian's archive keeps its own signatures; the other sites are signed with a key of the test.
"""

import base64
import hashlib
import json
import shlex
import subprocess
import zipfile
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import unquote

from nomad_testkit.downloads.agents.release import OFFICIAL_SITE, OPENTOFU_SITE
from nomad_testkit.downloads.architecture import machine_architecture
from support.fakes import vendor_disks, vendor_mirror
from support.fakes.release_keys import SigningKeys

PLATFORM = f"linux_{machine_architecture()}"
MAC = "darwin_arm64"
_APT_CONFIG = """\
Dir::Etc "{work}"; Dir::Cache "{work}"; Dir::State "{work}"; Dir::State::status "{status}";
Dir::Etc::trustedparts "/etc/apt/trusted.gpg.d"; APT::Sandbox::User "root"; APT::Update::Error-Mode "any";
APT::Install-Recommends "false"; Acquire::Languages "none";
"""


class VendorSites:
    """Writes the sites to a directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._keys = SigningKeys("vendor")

    @property
    def key(self) -> bytes:
        """The public key of all signatures."""
        return self._keys.public("vendor")

    def add_release(self, name: str, version: str, binary: Path) -> None:
        """Publish one of HashiCorp's programs, or OpenTofu."""
        folder = f"{OPENTOFU_SITE}/v{version}" if name == "tofu" else f"{OFFICIAL_SITE}/{name}/{version}"
        archive = self._zip(f"{folder}/{name}_{version}_{PLATFORM}.zip", binary, name)
        self._sums(f"{folder}/{name}_{version}_SHA256SUMS", [archive], "gpgsig" if name == "tofu" else "sig")

    def add_provider(self, registry: str, name: str, version: str, binary: Path) -> str:
        """Publish a provider of HashiCorp's, and return the lock file that `init` writes for it on a Mac.

        https://developer.hashicorp.com/terraform/internals/provider-registry-protocol
        """
        package = f"terraform-provider-{name}"
        folder, inside = f"{OFFICIAL_SITE}/{package}/{version}", f"{package}_v{version}"
        url, sums = f"{folder}/{package}_{version}_{PLATFORM}.zip", f"{folder}/{package}_{version}_SHA256SUMS"
        for_mac = self._write(f"{folder}/for-mac", b"a build that nothing here can run")
        archives = [self._zip(url, binary, inside), self._zip(url.replace(PLATFORM, MAC), for_mac, inside)]
        checksums = self._sums(sums, archives, "sig")

        api = f"https://{registry}/v1/providers/hashicorp/{name}"
        platforms = [dict(zip(("os", "arch"), one.split("_"), strict=True)) for one in (PLATFORM, MAC)]
        self._json(f"https://{registry}/.well-known/terraform.json", {"providers.v1": "/v1/providers/"})
        self._json(
            f"{api}/versions", {"versions": [{"version": version, "protocols": ["5.0"], "platforms": platforms}]}
        )
        download = {
            **platforms[0],
            "protocols": ["5.0"],
            "filename": archives[0].name,
            "download_url": url,
            "shasum": checksums[0],
            "shasums_url": sums,
            "shasums_signature_url": f"{sums}.sig",
            "signing_keys": {"gpg_public_keys": [{"ascii_armor": self.key.decode()}]},
        }
        self._json(f"{api}/{version}/download/{PLATFORM.replace('_', '/')}", download)

        hashes = [_h1(for_mac, inside), *sorted(f"zh:{checksum}" for checksum in checksums)]
        listed = "".join(f'    "{one}",\n' for one in hashes)
        return f'provider "{registry}/hashicorp/{name}" {{\n  version = "{version}"\n  hashes = [\n{listed}  ]\n}}\n'

    def add_debian_disk(self, root: Path, work: Path) -> None:
        """Publish a root directory as Debian's latest disk for EC2."""
        for path, content in vendor_mirror.debian(vendor_disks.as_debian(root, work).read_bytes()).items():
            self._write(f"https:/{path}", content)

    def add_packages(self, sources: str, packages: Iterable[str], work: Path, *, installed: Path | None = None) -> None:
        """Copy from the archives of a sources.list their indices, and what apt needs to install some packages.

        `installed` is dpkg's status file of the system that will install them; by default it has nothing.
        """
        for name in ("lists/partial", "archives/partial", "apt.conf.d", "preferences.d"):
            (work / name).mkdir(parents=True)
        (work / "sources.list").write_text(sources)
        (work / "apt.conf").write_text(_APT_CONFIG.format(work=work, status=installed or "/dev/null"))

        def apt(*words: str) -> list[list[str]]:
            command = ["env", f"APT_CONFIG={work}/apt.conf", "apt-get", "-qq", *words]
            output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
            return [shlex.split(line) for line in output.splitlines()]

        apt("update")
        files = {url: work / "archives" / name for url, name, *_ in apt("install", "--print-uris", *packages)}
        apt("install", "--yes", "--download-only", *packages)
        for suite, index, file in apt("indextargets", "--format", "$(BASE_URI) $(METAKEY) $(FILENAME)"):
            files[suite + index] = Path(file)
            files[f"{suite}InRelease"] = Path(file.replace(index.replace("/", "_"), "InRelease"))
        for url, downloaded in files.items():
            downloaded.replace(self._place(url))

    def _place(self, url: str) -> Path:
        file = self.folder / unquote(url.partition("://")[2])
        file.parent.mkdir(parents=True, exist_ok=True)
        return file

    def _write(self, url: str, content: bytes) -> Path:
        (file := self._place(url)).write_bytes(content)
        return file

    def _json(self, url: str, value: object) -> None:
        self._write(url, json.dumps(value).encode())

    def _zip(self, url: str, binary: Path, name: str) -> Path:
        with zipfile.ZipFile(file := self._place(url), "w") as archive:
            archive.write(binary, name)
        return file

    def _sums(self, url: str, files: list[Path], signature: str) -> list[str]:
        checksums = list(map(_sha256, files))
        sums = "".join(f"{checksum}  {file.name}\n" for checksum, file in zip(checksums, files, strict=True)).encode()
        self._write(url, sums)
        self._write(f"{url}.{signature}", self._keys.sign(sums, "vendor"))
        return checksums


def _sha256(file: Path) -> str:
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()


def _h1(binary: Path, name: str) -> str:
    """Return the checksum of an unpacked package with one file: https://pkg.go.dev/golang.org/x/mod/sumdb/dirhash."""
    return "h1:" + base64.b64encode(hashlib.sha256(f"{_sha256(binary)}  {name}\n".encode()).digest()).decode()
