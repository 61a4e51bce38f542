"""Give a copy the numbers of servers and clients that the settings ask for, wherever its sizes are written."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import SettingsError, errors_as
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.host_groups import (
    HostGroup,
    host_groups,
    number_in,
    with_role,
)
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.roles import CONSUL, SERVERS
from nomad_testkit.provision.terraform.config.server_counts import ServerCount, scripts_of, server_counts
from nomad_testkit.provision.terraform.config.sizes import Resizing, relative
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.overrides import write_override


@dataclass
class Sizes:
    """What a copy needs for the sizes of its example."""

    resizing: Resizing
    counts: dict[ServerCount, int] = field(default_factory=dict)
    """The new value of each `bootstrap_expect` that would not follow by itself."""
    substitutions: list[str] = field(default_factory=list)

    @classmethod
    def find(cls, example: TerraformExample, root: Module, top: Path) -> Sizes:
        """Search the modules `root`, and their scripts below `top`. Raise SettingsError."""
        sizes = cls(Resizing(root, dict(example.variables), example.given, example.other_hosts))
        for role, size in example.current_sizes.items():
            with errors_as(SettingsError, f"{role} = {size}: {example.folder}", SettingsError):
                sizes._add(example, role, size, top)
        return sizes

    @property
    def variables(self) -> dict[str, Any]:
        """The root variables that get another value."""
        return {name: self.resizing.variables[name] for name in sorted(self.resizing.changed)}

    def write(self, top: Path) -> None:
        """Change the files of the copy in `top`. Raise SettingsError for a module that is only linked there."""
        documents: dict[Path, dict[str, Any]] = {}
        for site, source in self.resizing.overrides.items():
            block = documents.setdefault(site.module.folder, {})
            for name in (site.kind, *site.labels):
                block = block.setdefault(name, {})
            block[site.name] = int(source) if source.isdigit() else f"${{{source}}}"
        for path in (*documents, *(one.file for one in self.counts)):
            if not path.resolve().is_relative_to(top.resolve()):
                raise SettingsError(
                    f"{path.resolve()} has a number of hosts, and a run changes only its own copy; remove "
                    "nomad_servers and nomad_clients, or give that module a relative source"
                )
        for folder, document in documents.items():
            write_override(folder, "sizes", document)
        for one in sorted(self.counts, key=lambda one: one.start, reverse=True):
            text, mode = one.file.read_bytes().decode(), one.file.stat().st_mode
            replace_private(one.file, text[: one.start] + str(self.counts[one]) + text[one.start + len(one.text) :])
            one.file.chmod(mode)

    def _add(self, example: TerraformExample, role: str, size: int, top: Path) -> None:
        resizing, variable = self.resizing, example.size_variable_of(role)
        before = Scope(resizing.root, Inputs(example.variables_as_written(), {}))
        if variable:
            groups = with_role(resizing.groups, role)
            if len(groups) != 1 or groups[0].size != size:
                return
            group, places = groups[0], resizing.widen(groups[0], role)
        elif found := resizing.group_of(role, size):
            group, places = found, resizing.resize(found, role, size)
        else:
            return
        old = next((one.size for one in host_groups(before) if one.address == group.address), None)
        if role == SERVERS and old is not None and old != size:
            counts = dict.fromkeys(self._stale_counts(group, old, size, top), size)
            self.counts |= counts
            folder = resizing.root.folder
            places += [f"{relative(one.file.parent, folder)}{one.file.name}:{one.line}" for one in counts]
        if places:
            instead = "the size" if old in (None, size) else f"the size {old}"
            listed = ", ".join(dict.fromkeys(places))
            self.substitutions.append(f"{role} = {size} stands in for {instead} of {group.address}, in {listed}")

    def _stale_counts(self, group: HostGroup, old: int, size: int, top: Path) -> Iterator[ServerCount]:
        """Yield the counts that fit the old size only. One that was wrong before stays, so that a check finds it."""
        resizing = self.resizing
        has_consul_servers = any(one.role == CONSUL and one.size != 0 for one in resizing.groups)
        scopes = {scope.module.folder.resolve(): scope for scope in resizing.scope.scopes()}
        scopes[group.resource.scope.module.folder.resolve()] = group.resource.scope
        for one in server_counts(scripts_of(resizing.root, top)):
            if has_consul_servers and not one.is_nomads:
                continue
            value = int(one.text) if one.text.isdigit() else None
            if value is None and (scope := scopes.get(one.file.parent.resolve())):
                scope.inputs.used.clear()
                value = number_in(scope, f"${{{one.text}}}")
                if scope.inputs.used & {*resizing.fixed} or resizing.has_changed(scope, one.text):
                    continue
            if value is not None and (value == old or size < value < old):
                yield one
