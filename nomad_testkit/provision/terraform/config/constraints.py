"""Find the providers whose version constraints contradict each other, so that no registry can meet them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from packaging.version import Version

from nomad_testkit.downloads.agents.versions import named_versions, satisfies
from nomad_testkit.hcl.syntax import is_metadata, unquoted
from nomad_testkit.provision.terraform.config.module_tree import Module


@dataclass(frozen=True)
class Conflict:
    """The constraints of one provider."""

    name: str
    constraints: Mapping[str, str]
    """By the prefix of the module that has each."""

    def __str__(self) -> str:
        places = {prefix.removesuffix(".") or "the root module": one for prefix, one in self.constraints.items()}
        listed = "".join(f"\n- {one} ({place})" for place, one in places.items())
        return f"no version of the provider {self.name} meets all of its constraints:{listed}"

    @property
    def of_modules(self) -> str:
        """What the called modules agree on; empty if they do not."""
        joined = ", ".join(dict.fromkeys(one for prefix, one in self.constraints.items() if prefix))
        return joined if _can_be_met(joined) else ""


def conflicts(root: Module, chosen: Mapping[str, str]) -> list[Conflict]:
    """List them; the `chosen` versions, by name, replace the root module's constraints."""
    found: dict[str, dict[str, str]] = {}
    for module in root.walk():
        for name, constraint in {**_constraints(module), **(chosen if module is root else {})}.items():
            found.setdefault(module.provider_source(name), {})[module.prefix] = constraint
    unmet = {source: some for source, some in found.items() if not _can_be_met(",".join(some.values()))}
    return [Conflict(source.rpartition("/")[2], some) for source, some in unmet.items()]


def _constraints(module: Module) -> dict[str, str]:
    entries: dict[str, Any] = {block.labels[0]: block.body for block in module.of_kind("provider")}
    for required in module.required_providers():
        entries |= {name: entry for name, entry in required.body.items() if not is_metadata(name)}
    versions = {name: one.get("version") if isinstance(one, dict) else one for name, one in entries.items()}
    return {name: unquoted(version) for name, version in versions.items() if isinstance(version, str)}


def _can_be_met(constraint: str) -> bool:
    # The lowest version that meets it is one of its limits, or the release after one.
    limits = [Version(one) for one in named_versions(constraint)]
    candidates = [f"{one.major}.{one.minor}.{one.micro + step}" for one in limits for step in (0, 1)]
    return any(satisfies(one, constraint) for one in ("0.0.1", *candidates))
