"""OpenTofu, and its providers from conda-forge: what a user has who deploys with Terraform."""

import json
import shutil
import tempfile
from pathlib import Path
from typing import Any, cast

from nomad_testkit.downloads.agents.binary import machine_architecture, reported_version
from nomad_testkit.downloads.agents.conda import install_package
from nomad_testkit.downloads.agents.tools import get_tool
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.tool_versions import OPENTOFU_VERSION
from nomad_testkit.events import Progress

OPENTOFU, PROVIDER = OPENTOFU_VERSION, "6.46.0"
OLD_PROVIDER = "4.67.0"
"""The last version that ignores AWS_ENDPOINT_URL."""
UTILITY_PROVIDERS = {"local": "2.5.2", "null": "3.2.4", "random": "3.7.2", "tls": "4.0.5"}


def _package(name: str, version: str, files: dict[str, str], cache: Cache, progress: Progress) -> Path:
    """Return the folder with some of a package's files and folders, each under its new name."""

    def install(content: Path) -> None:
        progress(f"installing {name} {version}")
        with tempfile.TemporaryDirectory(prefix=".package-", dir=content) as scratch:
            install_package(name, version, Path(scratch, "prefix"), Path(scratch))
            for old, new in files.items():
                (content / new).parent.mkdir(parents=True, exist_ok=True)
                Path(scratch, "prefix", old).rename(content / new)

    return cache.get("terraform", {"package": name, "version": version}, install, progress)


def get_opentofu(cache: Cache, progress: Progress) -> Path:
    """Return the program `tofu`."""
    return get_tool("tofu", OPENTOFU, cache=cache, progress=progress)


def get_terraform(cache: Cache, progress: Progress, version: str) -> Path:
    """Return the program `terraform`: that of PATH if it has this version, or else a download."""
    if (found := shutil.which("terraform")) and reported_version(Path(found)) == ("terraform", version):
        return Path(found)
    return get_tool(cast(Any, "terraform"), version, cache=cache, progress=progress)


def get_provider_mirror(cache: Cache, progress: Progress, version: str = PROVIDER, *, name: str = "aws") -> Path:
    """Return a folder for `provider_installation`, in which OpenTofu finds one provider."""
    # https://opentofu.org/docs/cli/config/config-file/
    place = f"hashicorp/{name}/{version}/linux_{machine_architecture()}"
    files = {f"plugins/registry.terraform.io/{place}": f"registry.opentofu.org/{place}"}
    return _package(f"terraform-provider-{name}", version, files, cache, progress)


def get_utility_mirrors(cache: Cache, progress: Progress) -> list[Path]:
    """Return the folders in which OpenTofu finds the providers local, null, random and tls."""
    return [get_provider_mirror(cache, progress, version, name=name) for name, version in UTILITY_PROVIDERS.items()]


def cli_configuration(mirror: Path, folder: Path, *more: Path) -> Path:
    """Write a file for TF_CLI_CONFIG_FILE, by which OpenTofu installs providers from these mirrors alone."""
    blocks = "".join(f"  filesystem_mirror {{\n    path = {json.dumps(str(path))}\n  }}\n" for path in (mirror, *more))
    file = folder / "tofurc"
    file.write_text(f"provider_installation {{\n{blocks}}}\n")
    return file
