"""The modules of a Terraform configuration with their blocks: local ones, and those that `init` has installed."""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.syntax import is_metadata, unquoted

GENERATED = "zzz_nomad_testkit_"
"""The prefix of the override files that a run writes; Terraform merges them in the order of their names."""
SUFFIXES = (".tf", ".tf.json", ".tofu", ".tofu.json")
_LABELS = {"resource": 2, "data": 2, "ephemeral": 2, "action": 2}
_LABELS |= dict.fromkeys(("module", "provider", "variable", "output", "check"), 1)
LOCAL_SOURCE = re.compile(r"""\bsource"?\s*[=:]\s*"(\.\.?/[^"?]*)""")
DEFAULT_WORKSPACE = "default"
SELECTION = ".terraform/environment"
"""The file in which Terraform keeps the name of the selected workspace."""
_MOST_NESTED = 20


@dataclass(eq=False)
class Module:
    """The root module, or one call of a module."""

    folder: Path
    prefix: str = ""
    """Of the addresses in it, such as ``module.servers.``."""
    parent: Module | None = None
    call: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """The arguments with which `parent` calls it."""
    blocks: list[Block] = field(default_factory=list, repr=False)
    unread: dict[str, str] = field(default_factory=dict, repr=False)
    """The text of each file that cannot be parsed."""
    errors: dict[str, str] = field(default_factory=dict, repr=False)
    """Why each of those cannot be parsed."""
    children: dict[str, Module] = field(default_factory=dict, repr=False)
    installed: bool = False
    """Of the root: whether `init` has just installed its modules and providers."""
    workspace: str = DEFAULT_WORKSPACE
    """The value of ``terraform.workspace``."""

    @classmethod
    def read(cls, folder: Path, *, installed: bool = False, workspace: str | None = None) -> Module:
        """Read a configuration with its local modules; if it is `installed`, with ``.terraform`` and its workspace."""
        index = folder / ".terraform/modules/modules.json"
        entries = json.loads(index.read_text())["Modules"] if installed and index.exists() else []
        workspace = workspace or (selected_workspace(folder) if installed else DEFAULT_WORKSPACE)
        return cls(folder, installed=installed, workspace=workspace)._read(
            "", {entry["Key"]: folder / entry["Dir"] for entry in entries if entry["Key"]}
        )

    @classmethod
    def alone(cls, folder: Path) -> Module:
        """Read one module, without those that it calls."""
        return cls(folder)._read_files()

    def walk(self) -> Iterator[Module]:
        """Yield this module and all below it."""
        yield self
        for child in self.children.values():
            yield from child.walk()

    @property
    def is_complete(self) -> bool:
        """Whether it surely has all the modules that it calls."""
        for module in self.walk():
            if module.absent_calls() or any("module" in text for text in module.unread.values()):
                return False
        return True

    def calls(self) -> dict[str, str]:
        """Return the source of each module that it calls, by the name of the call."""
        names = [block.labels[0] for block in self.of_kind("module")]
        return {name: unquoted(str(self.merged("module", name).get("source"))) for name in names}

    def absent_calls(self) -> dict[str, str]:
        """Return the `calls` whose modules were not read, such as those that only `init` downloads."""
        return {name: source for name, source in self.calls().items() if name not in self.children}

    def of_kind(self, kind: str, *labels: str) -> list[Block]:
        """List the blocks of a kind whose labels begin with these."""
        return [block for block in self.blocks if block.kind == kind and block.labels[: len(labels)] == labels]

    def merged(self, kind: str, *labels: str) -> dict[str, Any]:
        """Return the arguments of such blocks; override files win."""
        return {name: value for block in self.of_kind(kind, *labels) for name, value in block.body.items()}

    def required_providers(self) -> list[Block]:
        """List its blocks of that name, those of override files last."""
        return [nested for block in self.of_kind("terraform") for nested in block.nested("required_providers")]

    def provider_names(self) -> set[str]:
        """Return the names of the providers that it requires or uses."""
        names = {name for block in self.required_providers() for name in block.body if not name.startswith("__")}
        return names | {
            block.labels[0].partition("_")[0] for kind in ("resource", "data") for block in self.of_kind(kind)
        }

    def provider_source(self, name: str) -> str:
        """Return the source of a provider by its name in this module, such as ``hashicorp/aws``, without a registry."""
        source = f"hashicorp/{name}"
        for required in self.required_providers():
            if isinstance(entry := required.body.get(name), dict):
                source = unquoted(str(entry.get("source") or entry.get('"source"') or source))
        source = re.sub(r"^registry\.(terraform\.io|opentofu\.org)/", "", source.lower())
        return re.sub(r"^(opentofu/|(?=[^/]*$))", "hashicorp/", source)

    def _read_files(self) -> Module:
        for file in source_files(self.folder):
            text = file.read_text("utf-8-sig", errors="replace")
            try:
                self.blocks += blocks_in(text, file.name)
            except ValueError as error:
                self.unread[file.name], self.errors[file.name] = text, str(error)
        return self

    def _read(self, key: str, installed: Mapping[str, Path]) -> Module:
        self._read_files()
        sources = self.calls()
        if not installed:  # the calls in a file that cannot be parsed are known only by their sources
            sources |= {Path(path).name: path for text in self.unread.values() for path in LOCAL_SOURCE.findall(text)}
        folders = {name: self.folder / path for name, path in sources.items() if path.startswith(("./", "../"))}
        below = {name.removeprefix(key): folder for name, folder in installed.items() if name.startswith(key)}
        folders |= {name: folder for name, folder in below.items() if "." not in name}
        for name, folder in folders.items():
            if folder.is_dir() and key.count(".") < _MOST_NESTED and not self._is_called_by(folder.resolve()):
                child = Module(folder.resolve(), f"{self.prefix}module.{name}.", self, self.merged("module", name))
                child.workspace = self.workspace
                self.children[name] = child._read(f"{key}{name}.", installed)
        return self

    def _is_called_by(self, folder: Path) -> bool:
        return self.folder == folder or (self.parent is not None and self.parent._is_called_by(folder))


def blocks_in(text: str, name: str = "") -> list[Block]:
    """List the blocks in the text of the file `name`. Raise ValueError if it cannot be parsed."""
    file = Block.parse(text, name, is_json=name.endswith(".json"))
    return [block for kind in file.body if not is_metadata(kind) for block in file.nested(kind, _LABELS.get(kind, 0))]


def selected_workspace(folder: Path) -> str:
    """Return the workspace that is selected in a configuration's folder."""
    file = folder / SELECTION
    return (file.read_text(errors="replace").strip() if file.is_file() else "") or DEFAULT_WORKSPACE


def source_files(folder: Path) -> list[Path]:
    """List the user's files that Terraform or OpenTofu reads, override files last."""
    paths = [path for path in folder.iterdir() if path.name.endswith(SUFFIXES) and path.is_file()]
    own = [path for path in paths if not path.name.startswith((".", GENERATED))]
    return sorted(own, key=lambda path: (is_override(path), path.name))


def is_override(path: Path) -> bool:
    """Return whether Terraform merges a file's blocks into those of the others."""
    return bool(re.search(r"(^|_)override\.", path.name))
