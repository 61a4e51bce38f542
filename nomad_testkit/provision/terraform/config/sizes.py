"""Work out which arguments give a role's hosts another number, and what has to follow them.

A size is changed where the team would change it: at the argument, the local or the variable that it comes from. So
whatever else is computed from that value follows by itself.
"""

import json
import os
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import SettingsError
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.nested import with_item
from nomad_testkit.hcl.scanning import code_of
from nomad_testkit.hcl.syntax import expression, read_text, source_of
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Instance, Scope
from nomad_testkit.provision.terraform.config.host_groups import (
    BOUNDS,
    HostGroup,
    host_groups,
    number_in,
    with_role,
)
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.roles import words_in

_REFERENCE = re.compile(r'"?\$\{(var|local)\.([\w-]+)((?:\.[A-Za-z_][\w-]*|\["[\w-]+"\])*)\}"?')
_OF_THE_NETWORK = {"az", "azs", "zone", "zones", "subnet", "subnets"}
"""A number of zones may also be the number of hosts, but the network has to keep it."""


@dataclass(frozen=True)
class Site:
    """An argument, a local or a root variable, or a part of its value."""

    module: Module
    kind: str
    """Of its block; ``variable`` for a root variable."""
    labels: tuple[str, ...]
    name: str
    path: tuple[str, ...] = ()
    key: str = ""
    """The one instance of a block with `for_each` that is meant, as its index."""

    @property
    def identity(self) -> tuple[object, ...]:
        """What is equal for all calls of a module, which share its files."""
        return self.module.folder, self.kind, self.labels, self.name, self.path, self.key

    def place(self, root: Path) -> str:
        """Return its file and line, relative to the root module."""
        blocks = self.module.of_kind(self.kind, *self.labels)
        places = [block.place for block in blocks[:1]]
        places += [block.keys()[self.name] for block in blocks if self.name in block.body]
        return f"{relative(self.module.folder, root)}{places[-1]}"


@dataclass
class Resizing:
    """The changes to a configuration, which `resize` collects."""

    root: Module
    variables: dict[str, Any] = field(repr=False)
    fixed: Collection[str] = ()
    """The root variables that the user has given, which stay."""
    other_hosts: Collection[str] = ()
    overrides: dict[Site, str] = field(default_factory=dict)
    """The new expression of each argument, at its site without a path and a key."""
    changed: set[str] = field(default_factory=set)
    """The root variables that have a new value."""
    _sites: set[Site] = field(default_factory=set)

    @property
    def scope(self) -> Scope:
        """The root module's scope."""
        return Scope(self.root, Inputs(self.variables, {}))

    @property
    def groups(self) -> list[HostGroup]:
        """The groups of hosts, with the sizes that they have so far."""
        return host_groups(self.scope, self.other_hosts)

    def group_of(self, role: str, size: int) -> HostGroup | None:
        """Return the group that has to change; None if the role has that size. Raise SettingsError.

        It is None too while a module that is not downloaded may have the role's hosts.
        """
        every = self.groups
        if not (self.root.installed or self.root.is_complete or any(one.role == role for one in every)):
            return None
        groups, hosts = with_role(every, role), role.removeprefix("nomad_")
        if groups and sum(one.size or 0 for one in groups) == size and all(one.size is not None for one in groups):
            return None
        listed = ", ".join(f"{one.address} ({self._place(one)})" for one in groups or every)
        if not groups:
            others = f" among {listed}" if listed else ""
            remedy = f'put "{hosts}" into the name of their resource or module, or set their size with --nomad-var'
            raise SettingsError(f"found no group of {hosts}{others}; remove {role}, {remedy}")
        if len(groups) > 1:
            remedy = "make each size a variable and set it with --nomad-var"
            raise SettingsError(f"found several groups of {hosts}: {listed}; remove {role}, or {remedy}")
        if not groups[0].argument:
            raise SettingsError(f"found a single host, {listed}; remove {role}, or give that resource a count")
        return groups[0]

    def resize(self, group: HostGroup, role: str, size: int) -> list[str]:
        """Give a group a size, and return the places that change. Raise SettingsError."""
        if not group.is_auto_scaling:
            return self._repeat(group, role, size)
        body = group.sized.block.body
        names = [name for name in BOUNDS if name in body]
        values = {name: number_in(group.sized.scope, body[name]) for name in names}
        # A group of a fixed size stays one.
        moved = [name for name in names if name == group.argument or values[name] in (None, group.size)]
        return self._set_bounds(group, role, size, [*moved, *_violated(values, size)])

    def widen(self, group: HostGroup, role: str) -> list[str]:
        """Make room for the size that a variable has given a group, and return the places that change."""
        if not group.is_auto_scaling or group.size is None:
            return []
        values = {name: number_in(group.sized.scope, group.sized.block.body.get(name)) for name in BOUNDS}
        return self._set_bounds(group, role, group.size, _violated(values, group.size))

    def has_changed(self, scope: Scope, source: str) -> bool:
        """Return whether an expression only repeats a site that has a new value, so that it follows by itself."""
        reference = Instance(scope, Block("locals", (), {"": f"${{{source}}}"}))
        return any(site in self._sites for site in _chain(reference, ""))

    def _set_bounds(self, group: HostGroup, role: str, size: int, names: list[str]) -> list[str]:
        sites = [self._site(group, role, name) for name in dict.fromkeys(names)]
        return [self._set(site, size) for site in dict.fromkeys(sites) if not self._is_fixed(site)]

    def _repeat(self, group: HostGroup, role: str, size: int) -> list[str]:
        """Change a `count` or a `for_each`, also that of the blocks that have an instance for each host."""
        sized, scope = group.sized, replace(group.sized.scope, bound={})
        old = [one.index for one in scope.instances(sized.block.kind, *sized.block.labels)]
        kept = [f"[{number}]" for number in range(size)] if group.argument == "count" else sorted(old)[:size]
        if group.argument == "for_each" and (group.size or 0) < size:
            raise SettingsError(
                f"{group.address} has a host for each item of its for_each ({self._place(group)}), and a run cannot "
                f"make up {size}; remove {role}, or use a count"
            )
        self._refuse_named(sized, [index for index in old if index and index not in kept], role)
        followers = list(_followers(sized, group.argument, old))
        if group.argument == "count":
            site = self._site(group, role, "count")
            # A follower with the same origin needs no change.
            own = [chain[0] for one in followers if site not in (chain := list(_chain(one, "count")))]
            return [self._set(one, size) for one in (site, *own)]
        self._site(group, role, "for_each")
        keys = source_of([json.loads(index)[0] for index in kept])
        places = []
        for one in (sized, *followers):
            site, items = next(_chain(one, "for_each")), expression(one.block.body["for_each"])
            self.overrides[site] = f"{{ for key, item in ({items}) : key => item if contains({keys}, key) }}"
            places.append(site.place(self.root.folder))
        return places

    def _site(self, group: HostGroup, role: str, argument: str) -> Site:
        """Return the furthest origin of an argument that no other group has. Raise SettingsError."""
        taken = {
            site.identity: other
            for other in host_groups(self.scope)
            if other.address != group.address and other.argument
            for name in (BOUNDS if other.is_auto_scaling else [other.argument])
            for site in _chain(other.sized, name)
        }
        chain = list(_chain(group.sized, argument))
        own = [site for site in chain if site.identity not in taken]
        own = [one for one in own if not words_in(" ".join([one.name, *one.path])) & _OF_THE_NETWORK]
        if not own or (argument == "for_each" and chain[0] not in own):
            raise SettingsError(
                f"{group.address} shares its {argument} ({chain[0].place(self.root.folder)}) with "
                f"{taken[chain[0].identity].address}; remove {role}, or make that size an argument of the module"
            )
        if argument == group.argument and self._is_fixed(own[-1]):
            raise SettingsError(f"{own[-1].name} is the size of {group.address}, and is set too; remove it or {role}")
        return own[-1]

    def _is_fixed(self, site: Site) -> bool:
        return site.kind == "variable" and site.name in self.fixed

    def _set(self, site: Site, size: int) -> str:
        self._sites.add(site)
        if site.kind == "variable":
            self.variables[site.name] = with_item(self.variables.get(site.name), site.path, size)
            self.changed.add(site.name)
            return f"the variable {'.'.join([site.name, *site.path])}"
        whole = replace(site, path=(), key="")
        written = site.module.merged(site.kind, *site.labels)
        if site.name in written:
            old = self.overrides.get(whole) or expression(written[site.name])
        else:
            old = expression(site.module.children[site.labels[0]].merged("variable", site.name).get("default"))
        new = _merged(old, site.path, size)
        self.overrides[whole] = f"each.key == {site.key[1:-1]} ? {new} : ({old})" if site.key else new
        return site.place(self.root.folder)

    def _place(self, group: HostGroup) -> str:
        sites = [site for site in _chain(group.sized, group.argument) if site.kind != "variable"]
        return sites[-1].place(self.root.folder)

    def _refuse_named(self, sized: Instance, dropped: list[str], role: str) -> None:
        """Raise SettingsError if the configuration names a host that would be gone."""
        folder = sized.scope.module.folder
        for file in source_files(folder):
            text = read_text(file)
            code = code_of(text)
            for found in re.finditer(rf"(?<![\w.-]){re.escape(sized.block.address)}(\[[^\]]*\]|\.\d+)", text):
                index = f"[{found[1][1:]}]" if found[1].startswith(".") else found[1]
                line = code[code.rfind("\n", 0, found.start()) + 1 : found.start()]
                if index in dropped and code[found.start()] != " " and not re.search(r"\b(try|can)\(", line):
                    number = text.count("\n", 0, found.start()) + 1
                    raise SettingsError(
                        f"{relative(folder, self.root.folder)}{file.name}:{number} names {found[0]}, which a smaller "
                        f"cluster does not have; remove {role}, or use {sized.block.address}[*] there"
                    )


def relative(folder: Path, root: Path) -> str:
    """Return the beginning of the paths in a directory, as seen from the root module."""
    path = os.path.relpath(folder.resolve(), root.resolve())
    return "" if path == "." else f"{path}/"


def _chain(instance: Instance, argument: str) -> Iterator[Site]:
    """Yield the site of an argument, and then those that it only repeats."""
    scope, block, path = instance.scope, instance.block, tuple[str, ...]()
    key = "" if argument in ("count", "for_each") else _key_of(instance)
    yield Site(scope.module, block.kind, block.labels, argument, key=key)
    value, seen = block.body.get(argument), set[Site]()
    while found := _REFERENCE.fullmatch(str(value)):
        kind, name, steps = found.groups()
        path = (*re.findall(r"[\w-]+", steps), *path)
        if kind == "local" and name in scope.module.merged("locals"):
            site, value = Site(scope.module, "locals", (), name, path), scope.module.merged("locals")[name]
        elif kind == "local" or not scope.module.of_kind("variable", name):
            return
        elif (call := scope.call) is None:
            site, value = Site(scope.module, "variable", (name,), name, path), None
        else:
            site = Site(call.scope.module, "module", call.block.labels, name, path, _key_of(call))
            scope, value = call.scope, call.block.body.get(name)
        if site in seen:
            return
        seen.add(site)
        yield site


def _key_of(instance: Instance) -> str:
    return instance.index if "for_each" in instance.block.body else ""


def _followers(sized: Instance, argument: str, indices: list[str]) -> Iterator[Instance]:
    """Yield the other blocks of a module that have as many instances, and pick a host for each."""
    scope = replace(sized.scope, bound={})
    picks = re.compile(rf"(?<![\w.-]){re.escape(sized.block.address)}(?![\w-])[^\n']*(count\.index|each\.)")
    for kind, labels in dict.fromkeys((block.kind, block.labels) for block in scope.module.blocks):
        body = scope.module.merged(kind, *labels)
        is_candidate = argument in body and picks.search(str(body)) and sized.block.address not in str(body[argument])
        if is_candidate and [one.index for one in scope.instances(kind, *labels)] == indices:
            yield Instance(scope, Block(kind, labels, body))


def _violated(bounds: Mapping[str, int | None], size: int) -> list[str]:
    least, most = bounds.get("min_size"), bounds.get("max_size")
    names = ["min_size"] if least is not None and least > size else []
    return [*names, "max_size"] if most is not None and most < size else names


def _merged(source: str, path: tuple[str, ...], item: int) -> str:
    """Return an expression with another item at a path.

    >>> _merged("local.a", ("size",), 1)
    'merge(local.a, { "size" = 1 })'
    """
    if not path:
        return str(item)
    inner = _merged(f'({source})["{path[0]}"]', path[1:], item)
    return f'merge({source}, {{ "{path[0]}" = {inner} }})'
