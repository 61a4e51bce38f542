"""Build an agent with Go, from the go.mod and go.sum in ``gomod/NAME/VERSION/``."""

import hashlib
import json
import re
import zipfile
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.downloads.agents import golang
from nomad_testkit.downloads.agents.binary import AgentName
from nomad_testkit.downloads.agents.versions import KNOWN
from nomad_testkit.errors import Requirement

_PINS = Path(__file__).parent / "gomod"
_DISCOVERY = "github.com/hashicorp/go-discover"
_OTHER_CLOUD = (
    rf'^\t"(?:{_DISCOVERY}/provider/(?!aws|mdns)\w+"'  # its import
    r'|(?!aws|mdns)\w+": +&\w+\.Provider{},)\n'  # its entry in the map of providers
)


@dataclass(frozen=True, slots=True)
class _Recipe:
    """The build settings of an agent; all of them are part of the cache key."""

    cgo: bool
    tags: str
    ldflags: str


# Both are linked statically, so that a binary built here runs on a host with an older C library.
_RECIPES: dict[AgentName, _Recipe] = {
    "consul": _Recipe(cgo=False, tags="", ldflags="-s -w"),
    # The exec driver's namespace entry (libcontainer's nsenter) is C.
    "nomad": _Recipe(cgo=True, tags="osusergo,netgo", ldflags='-s -w -linkmode external -extldflags "-static"'),
}


def pinned_versions(name: AgentName) -> tuple[str, ...]:
    """List the versions of `name` that can be built, which have a folder in ``gomod/``.

    >>> pinned_versions("nomad")
    ('1.6.1',)
    """
    return tuple(version for version, facts in KNOWN[name].items() if facts.builds)


def recipe_digest(name: AgentName, version: str) -> str:
    """Return a digest of everything that determines a build, except the version of Go.

    So a cached binary stays valid if Go is upgraded or removed.
    """
    digest = hashlib.sha256(repr(_RECIPES[name]).encode())
    for file in ("go.mod", "go.sum"):
        digest.update((_PINS / name / version / file).read_bytes())
    return digest.hexdigest()[:12]


def preflight(name: AgentName, version: str) -> list[Requirement]:
    """List what this machine lacks for building `name` in `version`."""
    pinned = pinned_versions(name)
    if version not in pinned:
        return [
            Requirement(
                f"a go.mod for {name} {version} (there is one for {' and '.join(pinned)})",
                f"use version {' or '.join(pinned)}, or name a binary of version {version}",
            )
        ]
    return golang.preflight(program(name, version))


def program(name: AgentName, version: str) -> golang.GoProgram:
    """Return what Go builds for `name` in one of its pinned versions."""
    recipe = _RECIPES[name]
    return golang.GoProgram(
        name,
        version,
        _PINS / name / version,
        f"github.com/hashicorp/{name}",
        cgo=recipe.cgo,
        tags=recipe.tags,
        ldflags=recipe.ldflags,
        edit=leave_out_other_clouds if name == "consul" else None,
    )


def leave_out_other_clouds(module: Path) -> None:
    """Let Consul look for its servers in AWS and by mDNS only.

    The other clouds' SDKs would take a sixth of its build, and no cluster that gets a built Consul is in one of them.
    So this is no part of the cache key either: a Consul with all of them does as well.
    """
    # Go checks it against the go.sum.
    original = json.loads(golang.run_go(module, "mod", "download", "-json", _DISCOVERY))
    with zipfile.ZipFile(original["Zip"]) as packed:
        packed.extractall(module)
    copy = (module / f"{_DISCOVERY}@{original['Version']}").rename(module / "discovery")
    providers = copy / "discover.go"
    providers.write_text(re.sub(_OTHER_CLOUD, "", providers.read_text(), flags=re.MULTILINE))
    golang.run_go(module, "mod", "edit", f"-replace={_DISCOVERY}=./{copy.name}")
