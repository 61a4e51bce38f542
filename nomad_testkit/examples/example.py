"""Examples: a folder whose example.toml, or Terraform configuration, describes the groups of hosts of a cluster."""

import dataclasses
import functools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Self

from nomad_testkit.errors import ExampleError, SettingsError, did_you_mean, errors_as, near_miss
from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.examples.declared_hosts import scripts_of, tables_of, within_limit
from nomad_testkit.examples.folders import FILE, files_in, find_folder
from nomad_testkit.examples.login_key import check_login
from nomad_testkit.examples.roles import AgentCounts, Roles, check_roles
from nomad_testkit.examples.security import Security
from nomad_testkit.examples.tables import example_error, read_table, toml_type
from nomad_testkit.examples.variables import Variable, expand_input, expand_user_data, referred
from nomad_testkit.extensions import EXAMPLES, load
from nomad_testkit.files.toml import parse_toml
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.cluster_variables import ClusterModule
from nomad_testkit.modules.consul_cluster import ConsulCluster
from nomad_testkit.modules.extra_modules import EXTRA_MODULES, ExtraRules
from nomad_testkit.modules.fixed_ports import fixed_port_fault
from nomad_testkit.modules.iam_policies import POLICIES
from nomad_testkit.modules.nomad_cluster import NomadCluster
from nomad_testkit.modules.security_group_rules import CLUSTER_GROUPS
from nomad_testkit.runs.tags import RUN_ID_LENGTH
from nomad_testkit.settings import Settings

MODULES: Mapping[str, type[ClusterModule]] = {"consul-cluster": ConsulCluster, "nomad-cluster": NomadCluster}

_SIZES: Mapping[str, str] = {"servers": "nomad_servers", "clients": "nomad_clients"}
"""The settings for numbers of hosts, with the roles of the hosts."""
_GROUP_NAME = re.compile(r"[^/\0]+")

# The longest run id, so that names that fit when an example is loaded fit in every run.
_ANY_RUN = "x" * RUN_ID_LENGTH


@dataclass(frozen=True, slots=True)
class _GroupTable:
    """A table such as [groups.servers], before references to variables are replaced."""

    module: str
    extra_modules: tuple[str, ...] | Mapping[str, Any] = ()
    """Their names, or a table of each name with the module's inputs."""
    user_data: str = ""
    """The name of a script beside example.toml."""
    inputs: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class _File:
    """The tables of an example.toml."""

    variables: Mapping[str, Any]
    groups: Mapping[str, Any]
    roles: Roles
    description: str = ""
    security: Security = field(default_factory=Security)
    docker: bool = False


@dataclass(frozen=True, slots=True)
class Group:
    """A group of identical hosts, with references to variables replaced."""

    name: str
    module: ClusterModule
    rules: Mapping[str, ExtraRules] = field(default_factory=dict)
    """The modules with security group rules that the example adds to the module's own."""
    policies: Mapping[str, str] = field(default_factory=dict)
    """The IAM policies that the example adds to the module's own."""


@dataclass(frozen=True)
class Example:
    """An example with the values of its variables; immutable.

    >>> Example.load("nomad-consul-colocated-cluster").replace(num_clients=3).variables["num_clients"]
    3
    """

    folder: Path
    declarations: Mapping[str, Variable]
    variables: Mapping[str, Any]
    roles: Roles
    description: str = ""
    security: Security = field(default_factory=Security)
    _groups: Mapping[str, _GroupTable] = field(default_factory=dict, repr=False)
    _scripts: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    given: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """The variables that `replace` was called with."""
    docker: bool = field(default=False, kw_only=True)
    """Whether its hosts need Docker and the CNI plugins, which the target's own image then has."""
    declared: DeclaredCluster | None = field(default=None, kw_only=True, repr=False)
    """The team's clients, if its file declares those instead of groups of hosts."""

    @property
    def name(self) -> str:
        """The name of its folder."""
        return self.folder.name

    @property
    def file(self) -> Path:
        """Its example.toml."""
        return self.folder / FILE

    @property
    def ssh_user(self) -> str:
        """The user to log in as: the variable ssh_user, or the user of Debian's images."""
        return str(self.variables.get("ssh_user", "admin"))

    @property
    def ssh_private_key_file(self) -> Path | None:
        """The file of the private key to log in with, if the key pair is the user's own."""
        file = str(self.variables.get("ssh_private_key_file", ""))
        return Path(file).expanduser() if file else None

    @property
    def ami_id(self) -> str:
        """The AMI that the example names; empty for the target's own."""
        return str(self.variables.get("ami_id") or "")

    @property
    def groups(self) -> tuple[str, ...]:
        """The names of the groups, in the order of their creation."""
        return tuple(self._groups)

    @property
    def sizes(self) -> AgentCounts:
        """How many hosts run each kind of agent.

        >>> Example.load("nomad-consul-separate-cluster").sizes
        AgentCounts(consul_servers=3, nomad_servers=3, nomad_clients=6)
        """
        hosts = {group.name: group.module.sizes[2] for group in self.rendered}
        return AgentCounts(
            **{role: sum(hosts[group] for group in groups) for role, groups in dataclasses.asdict(self.roles).items()}
        )

    @classmethod
    def load(cls, name_or_path: str | Path) -> Example:
        """Load a bundled example by its name, or any example by its folder, which has an example.toml or ``*.tf``.

        Raise ExampleError, which names the file, the key, what was found and what was expected.
        """
        folder = find_folder(name_or_path)
        file = folder / FILE
        if not file.is_file():
            example: Example = next(kind for kind in load(EXAMPLES) if kind.files_in(folder)).of(folder)
            return example
        try:
            document = parse_toml(file.read_text(encoding="utf-8-sig"))
        except (OSError, UnicodeDecodeError) as error:
            raise ExampleError(f"{file} cannot be read: {error}") from error
        except ValueError as error:
            raise ExampleError(f"{file} is not TOML: {error}") from error
        declared = DeclaredCluster.read(file, document) if DeclaredCluster.is_in(document) else None
        tables = read_table(file, "", _File, tables_of(declared) if declared else document)
        declarations = {name: Variable.declared(file, name, table) for name, table in tables.variables.items()}
        groups = {name: _group(file, name, table) for name, table in tables.groups.items()}
        if not groups:
            raise example_error(file, "groups", "none", "at least one table such as [groups.servers]")
        check_roles(file, tables.roles, groups)
        scripts = {name: _script(file, name, group.user_data) for name, group in groups.items() if group.user_data}
        if declared:
            scripts = scripts_of(declared)
        tables.security.check(file, scripts)
        return cls(
            folder=folder,
            declarations=frozendict(declarations),
            variables=frozendict({name: variable.default for name, variable in declarations.items()}),
            roles=tables.roles,
            description=tables.description,
            security=tables.security,
            docker=tables.docker,
            declared=declared,
            _groups=groups,
            _scripts=scripts,
        )._checked()

    def replace(self, **variables: Any) -> Self:
        """Return an example with other values of some variables. Raise ExampleError as `load` does."""
        given = {name: self._checked_value(name, value) for name, value in variables.items()}
        return dataclasses.replace(
            self,
            variables=frozendict({**self.variables, **given}),
            given=frozendict({**self.given, **given}),
        )._checked()

    def with_settings(self, settings: Settings) -> Self:
        """Return the example with the sizes and variables of the settings. Raise SettingsError.

        ``servers`` and ``clients`` set the variables that hold the sizes of the groups with the roles nomad_servers and
        nomad_clients, whatever their names are.
        """
        given: dict[str, tuple[Any, str]] = {}
        for name, role in _SIZES.items():
            if (size := getattr(settings, name)) is not None:
                given[self._variable_of_size(role, settings.source(name))] = (size, settings.source(name))
        if settings.ami and self.ami_variable:
            given[self.ami_variable] = (settings.ami, settings.source("ami"))
        for name, text in settings.var.items():
            source = settings.source(f"var {name}")
            value = self.declarations[name].read(text) if name in self.declarations else text
            if name in given and str(given[name][0]) != str(value):  # Terraform's numbers are still text
                other, where = given[name]
                raise SettingsError(
                    f"{name} is set twice: {other} by {where}, and {text} by {source}; leave one of them out"
                )
            given[name] = (value, source)
        for name, (value, source) in given.items():
            with errors_as(SettingsError, source, ExampleError):
                # Each alone, so that the error names its source; below all together, because they may need each other.
                self._checked_value(name, value)
        try:
            return self.replace(**{name: value for name, (value, _) in given.items()}) if given else self
        except ExampleError as error:
            sources = ", ".join(dict.fromkeys(source for _, source in given.values()))
            raise SettingsError(f"{sources}: {error}") from error

    def _checked_value(self, name: str, value: object) -> Any:
        if name not in self.declarations:
            found = "a variable that this example does not declare"
            raise example_error(self.file, f"variable {name}", found, near_miss(name, self.declarations))
        return self.declarations[name].checked(self.file, value)

    def _variable_of_size(self, role: str, source: str) -> str:
        names = self.size_variables(role)
        if len(names) == 1 and None not in names:
            return str(names[0])
        groups = ", ".join(getattr(self.roles, role))
        if None in names:
            found = f"a group of the role {role} ({groups}) whose size is no variable"
            expected = self.sizing
        else:
            found = f"several variables for the sizes of the role {role} ({groups})"
            expected = "each of them by --nomad-var: " + ", ".join(f"{name}=N" for name in names)
        raise SettingsError(f"{source}: {self.file}: found {found}; expected {expected}")

    def describe(self) -> dict[str, Any]:
        """Return, in JSON types, what another process needs to load the same example; it may contain secrets."""
        return {"folder": str(self.folder), "variables": dict(self.variables)}

    @classmethod
    def from_description(cls, description: Mapping[str, Any]) -> Example:
        """Load the example that `describe` returned, without variables that it no longer declares. Raise ExampleError.

        A bundled example of an installation that is gone is that of this one.

        >>> example = Example.load("nomad-consul-colocated-cluster").replace(num_clients=1)
        >>> Example.from_description(example.describe()).variables["num_clients"]
        1
        """
        folder = Path(description["folder"])
        bundled = examples_dir() / folder.name
        example = cls.load(bundled if bundled.is_dir() and not folder.is_dir() else folder)
        known = {name: value for name, value in description["variables"].items() if name in example.declarations}
        return example.replace(**known)

    sizing: ClassVar[str] = 'a reference to one, such as desired_capacity = "${num_clients}"'
    """How an example makes a size a variable; ends an error message."""
    ami_variable: ClassVar[str | None] = None
    """The variable that the setting `ami` sets; None if the target applies the setting itself."""
    can_reapply: ClassVar[bool] = False
    """Whether `reapply` can change its deployed cluster."""
    uses_modules: ClassVar[bool] = True
    """Whether its hosts come from the bundled modules, so that advice on their variables applies."""

    @property
    def knows_roles(self) -> bool:
        """Whether `roles` is more than a guess; a Terraform configuration may show them only once it is deployed."""
        return True

    def deployed(self, outputs: Mapping[str, Any], roles: Roles | None = None) -> Example:
        """Return the example as deployed: a Terraform configuration's sizes and roles are known only then."""
        return self

    def preflight(self, terraform: Path | None) -> None:
        """Check that this machine has the program that deploys the example, which is `terraform` if that is given."""

    def _resizes(self, role: str) -> bool:
        """Return whether a run has another number of hosts than the team has written. The bundled ones are nobody's."""
        return False

    def size_variables(self, role: str) -> tuple[str | None, ...]:
        """Return the variables that hold the sizes of a role's groups; None for a size that is no variable.

        Without Nomad, its servers are Consul's, and its clients all other hosts.

        >>> Example.load("nomad-consul-colocated-cluster").size_variables("nomad_clients")
        ('num_clients',)
        """
        groups: Sequence[str] = getattr(self.roles, role)
        if not self.roles.nomad_servers:
            servers = self.roles.consul_servers
            groups = [group for group in self.groups if (group in servers) == (role != "nomad_clients")]
        tables = (self._groups[group] for group in groups)
        sizes = (table.inputs.get(MODULES[table.module].size_input) for table in tables)
        return tuple(dict.fromkeys(referred(size) for size in sizes))

    def values(self, run_id: str) -> dict[str, Any]:
        """Return the variables of one run, to which the values of cluster tags are unique."""
        return {
            name: f"{value}-{run_id}" if self.declarations[name].type == "cluster-tag-value" else value
            for name, value in self.variables.items()
        }

    @functools.cached_property
    def rendered(self) -> tuple[Group, ...]:
        """The groups as any run would have them, for checks that do not depend on the run."""
        return self.render()

    def render(
        self,
        *,
        run_id: str = _ANY_RUN,
        inbound_cidr_blocks: Sequence[str] = (),
        machine_cidr_blocks: Sequence[str] = (),
    ) -> tuple[Group, ...]:
        """Return the groups of one run; the blocks replace their names in inputs. Raise ExampleError."""
        values = self.values(run_id)
        given = {
            "machine_cidr_blocks": tuple(machine_cidr_blocks),
            "cluster_security_group_ids": (CLUSTER_GROUPS,),
            **values,
            "inbound_cidr_blocks": tuple(inbound_cidr_blocks),
        }
        return tuple(self._render(name, table, values, given) for name, table in self._groups.items())

    def _render(self, name: str, table: _GroupTable, values: Mapping[str, Any], given: Mapping[str, Any]) -> Group:
        key = f"groups.{name}.inputs"
        inputs = expand_input(self.file, key, table.inputs, given)
        if name in self._scripts:
            inputs["user_data"] = expand_user_data(self._scripts[name], values)
            if self.declared:
                inputs["user_data"] = within_limit(self.file, name, inputs["user_data"])
        module = read_table(self.file, key, MODULES[table.module], inputs, owner=table.module)
        for input_, found, expected in module.faults():
            file = self.folder / table.user_data if input_ == "user_data" and table.user_data else self.file
            raise example_error(file, f"{key}.{input_}", found, expected)
        rules: dict[str, ExtraRules] = {}
        policies: dict[str, str] = {}
        extras = table.extra_modules
        for extra in extras:
            inputs = extras[extra] if isinstance(extras, Mapping) else {}
            key = f"groups.{name}.extra_modules.{extra}"
            read = read_table(self.file, key, EXTRA_MODULES[extra], expand_input(self.file, key, inputs, given))
            if isinstance(read, ExtraRules):
                rules[extra] = read
                for input_, found, expected in read.faults():
                    raise example_error(self.file, f"{key}.{input_}", found, expected)
            elif read.enabled:
                policies[extra] = POLICIES[extra]
        return Group(name, module, rules, policies)

    def _checked(self) -> Self:
        """Return the example itself. Raise ExampleError if its groups do not fit together."""
        self._check_login()
        for group in self.rendered:
            roles = [role.name for role in dataclasses.fields(Roles) if group.name in getattr(self.roles, role.name)]
            modules: dict[str, ClusterModule | ExtraRules] = {"inputs": group.module}
            modules |= {f"extra_modules.{name}": rules for name, rules in group.rules.items()}
            # Other user data may configure any port, which the inventory then finds.
            uses_scripts = re.search(rb"run-(consul|nomad)", self._scripts.get(group.name, b""))
            for key, module in modules.items() if uses_scripts else ():
                if fault := fixed_port_fault(module, roles, tls=self.security.tls):
                    input_, found, expected = fault
                    raise example_error(self.file, f"groups.{group.name}.{key}.{input_}", found, expected)
        return self

    def _check_login(self) -> None:
        """Raise ExampleError for a key pair without its private key: a run logs in to its hosts."""
        file = self.ssh_private_key_file
        names = list(dict.fromkeys(group.module.ssh_key_name for group in self.rendered))
        if len(names) > 1:
            expected = "the same for all groups, because a run logs in to all hosts with one private key"
            raise example_error(self.file, "ssh_key_name", " and ".join(repr(name) for name in names), expected)
        if names == [""] and file is not None:
            found, expected = (
                f"{str(file)!r} without the name of its key pair",
                'a name in ssh_key_name beside it, or ""',
            )
            raise example_error(self.file, "variable ssh_private_key_file", found, expected)
        check_login(self.file, names[0], file, declared="ssh_private_key_file" in self.declarations)


def _group(file: Path, name: str, table: object) -> _GroupTable:
    key = f"groups.{name}"
    if not _GROUP_NAME.fullmatch(name):
        expected = "a name that is not empty and has no /: the evidence of its hosts goes into folders of that name"
        raise example_error(file, "groups", f"the name {name!r}", expected)
    group = read_table(file, key, _GroupTable, table)
    if group.module not in MODULES:
        raise example_error(file, f"{key}.module", toml_type(group.module), f"one of {', '.join(MODULES)}")
    for extra in group.extra_modules:
        if extra not in EXTRA_MODULES:
            raise example_error(file, f"{key}.extra_modules", toml_type(extra), near_miss(extra, EXTRA_MODULES))
    if "user_data" in group.inputs:
        raise example_error(
            file, f"{key}.inputs.user_data", "an input", f"the key user_data of [{key}], a script's name"
        )
    return group


def _script(file: Path, group: str, name: str) -> bytes:
    path = file.parent / name
    try:
        return path.read_bytes()
    except OSError as error:
        found = f"{name!r}, which cannot be read ({error.strerror or error})"
        expected = "a script beside example.toml"
        if not path.exists():
            expected += did_you_mean(path.name, [name for name in files_in(file.parent) if name != FILE])
        raise example_error(file, f"groups.{group}.user_data", found, expected) from error
