"""Examples for Terraform or OpenTofu: a folder with ``*.tf``."""

import contextlib
import dataclasses
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Self

from nomad_testkit.errors import ExampleError, SettingsError, errors_as
from nomad_testkit.examples.example import Example, Group
from nomad_testkit.examples.login_key import check_login
from nomad_testkit.examples.roles import AgentCounts, Roles
from nomad_testkit.provision.terraform.config.cluster_outputs import ROLES, GroupOutputs, find_groups, size_variables
from nomad_testkit.provision.terraform.config.configuration import Configuration, Declared
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.host_groups import host_groups, with_role
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.config.sizes import Resizing
from nomad_testkit.provision.terraform.tool import find_tool
from nomad_testkit.provision.terraform.variables.tfvars import in_environment
from nomad_testkit.redaction import remember
from nomad_testkit.settings import Settings
lazy from nomad_testkit.provision.terraform.variables import inputs

_OWN: Mapping[str, Declared] = {
    "ssh_user": Declared("ssh_user", "string", "admin"),
    "ssh_private_key_file": Declared("ssh_private_key_file", "string", ""),
}
"""Variables for the login to hosts, which a run needs even if the configuration does not declare them."""


@dataclass(frozen=True, kw_only=True)
class TerraformExample(Example):
    """A folder with ``*.tf``; only Terraform knows the resources that it declares."""

    configuration: Configuration
    group_outputs: Mapping[str, GroupOutputs]
    """The outputs that suggest the hosts of a role."""
    counted: AgentCounts | None = None
    """The numbers of hosts, once it is deployed."""
    assigned: frozenset[str] = frozenset()
    """The variables that a tfvars file or TF_VAR_… sets; a run does not give them its own values."""
    answers: Mapping[str, Mapping[str, Any]] = field(default_factory=dict, repr=False)
    """The outputs of its lower roots by the names of their states, once these are applied."""
    wanted_sizes: Mapping[str, int] = field(default_factory=dict)
    """The numbers of hosts that the settings ask for, by role."""
    other_hosts: tuple[str, ...] = field(default=(), kw_only=True)
    """The groups that the settings leave out of the cluster."""
    variables: Mapping[str, Any] = field(repr=False, kw_only=False)
    """Not in its repr, which a failing test shows: values may be sensitive."""

    can_reapply: ClassVar[bool] = True
    uses_modules: ClassVar[bool] = False
    ami_variable: ClassVar[str | None] = "ami_id"

    files_in = staticmethod(source_files)

    @classmethod
    def of(cls, folder: Path, var_files: Sequence[Path] = ()) -> Self:
        """Read a folder, and files with values of its variables. Raise ExampleError if that fails."""
        configuration = Configuration.read(folder).with_var_files(var_files)
        remember(*configuration.secrets(in_environment(os.environ)))
        groups = find_groups(configuration.outputs)
        declared = {**_OWN, **configuration.variables}
        defaults = {name: variable.default for name, variable in declared.items() if not variable.required}
        assigned = configuration.assigned(os.environ)
        # Hosts have the run's key pair unless ssh_key_name is given, so only a given key is one to log in with.
        assigned.pop("ssh_private_key_file", None)
        return cls(
            folder=folder,
            declarations=frozendict(declared),
            variables=frozendict({**defaults, **assigned}),
            roles=Roles(
                **{role: (groups[role].group if role in groups else names[-1],) for role, (names, _) in ROLES.items()}
            ),
            description="A configuration of Terraform or OpenTofu.",
            configuration=configuration,
            group_outputs=groups,
            assigned=frozenset(assigned),
        )

    @property
    def file(self) -> Path:
        """The folder, because any of its files can declare a variable."""
        return self.folder

    @property
    def groups(self) -> tuple[str, ...]:
        """The names of the groups that have a role."""
        return tuple(dict.fromkeys(group for role in ROLES for group in getattr(self.roles, role)))

    @property
    def knows_roles(self) -> bool:
        """Whether it is deployed, or has outputs for every role; otherwise `roles` are those of a colocated cluster."""
        return self.counted is not None or len(self.group_outputs) == len(ROLES)

    @property
    def sizes(self) -> AgentCounts:
        """How many hosts run each kind of agent; before the deployment, 0 if no variable says it."""
        return self.counted or AgentCounts(**{role: self._size(role) for role in ROLES} | self.current_sizes)

    def describe(self) -> dict[str, Any]:
        """Return what another process needs to load the same example; it may contain secrets."""
        return {"folder": str(self.folder), "variables": {**self._of_var_files(), **self.given}}

    def with_settings(self, settings: Settings) -> Self:
        """Return the example with the var files, sizes and variables of the settings. Raise SettingsError."""
        if settings.var_file and settings.var_file != self.configuration.var_files:
            with errors_as(SettingsError, settings.source("var_file"), ExampleError):
                example = self.of(self.folder, settings.var_file).replace(**self.given)
            return example.with_settings(settings)
        if settings.other_hosts and settings.other_hosts != self.other_hosts:
            return dataclasses.replace(self, other_hosts=settings.other_hosts).with_settings(settings)
        named = self.configuration.variables.get("ami_id")
        if not (named and named.primitive):  # the deployment finds the variables of other names that take an AMI
            settings = dataclasses.replace(settings, ami=None)
        asked = {"nomad_servers": settings.servers, "nomad_clients": settings.clients}
        wanted = {role: size for role, size in asked.items() if size is not None}
        # Without a variable, the deployment changes the size in its copy.
        if "nomad_servers" in wanted and None in self.size_variables("nomad_servers"):
            settings = dataclasses.replace(settings, servers=None)
        if "nomad_clients" in wanted and None in self.size_variables("nomad_clients"):
            settings = dataclasses.replace(settings, clients=None)
        example = super().with_settings(settings)
        for role, size in wanted.items():
            if not example.size_variable_of(role):
                example._require_resizable(role, size, settings)
        return dataclasses.replace(example, wanted_sizes={**self.wanted_sizes, **wanted}) if wanted else example

    def _require_resizable(self, role: str, size: int, settings: Settings) -> None:
        """Raise SettingsError before anything is built, if a copy could not get this size."""
        root = Module.read(self.folder, workspace=settings.workspace)
        resizing = Resizing(root, dict(self.variables), self.given, self.other_hosts)
        try:
            if group := resizing.group_of(role, size):
                resizing.resize(group, role, size)
        except SettingsError as error:
            raise SettingsError(f"{settings.source(role.removeprefix('nomad_'))}: {self.folder}: {error}") from None

    @property
    def current_sizes(self) -> dict[str, int]:
        """The wanted sizes; a variable that was given another value since then wins."""
        by_variable = {role: self._size(role) for role in self.wanted_sizes if self.size_variable_of(role)}
        return {**self.wanted_sizes, **by_variable}

    def _resizes(self, role: str) -> bool:
        """Return whether the settings give a role another number of hosts than the configuration has."""
        if role not in self.wanted_sizes:
            return False
        scope = Scope(Module.read(self.folder), Inputs(self.variables_as_written(), {}))
        sizes = [group.size for group in with_role(host_groups(scope, self.other_hosts), role)]
        return sizes != [self.current_sizes[role]]

    def size_variable_of(self, role: str) -> str | None:
        """Return the variable for the size of a role, if it has exactly one."""
        first, *others = self.size_variables(role)
        return None if others else first

    def variables_as_written(self) -> dict[str, Any]:
        """Return the variables, with the sizes that the configuration and its var files have."""
        declared, assigned = self.configuration.variables, self.configuration.assigned(os.environ)
        names = filter(None, map(self.size_variable_of, self.wanted_sizes))
        return {**self.variables, **{name: assigned.get(name, declared[name].default) for name in names}}

    def preflight(self, terraform: Path | None) -> None:
        """Check that there is a supported version of Terraform or OpenTofu. Raise PreflightError."""
        find_tool(terraform, self.folder)

    def deployed(self, outputs: Mapping[str, Any], roles: Roles | None = None) -> TerraformExample:
        """Return the example with the roles that were found, and the sizes from outputs such as ``num_servers``."""
        roles = roles or self.roles
        counts = {role: sum(int(outputs[f"num_{group}"]) for group in getattr(roles, role)) for role in ROLES}
        return dataclasses.replace(self, roles=roles, counted=AgentCounts(**counts))

    def size_variables(self, role: str) -> tuple[str | None, ...]:
        """Return the variables for the sizes of a role's groups, or None."""
        name = self._size_variable(role)
        return (name,) if name else inputs.size_variables(self.configuration, role, self.other_hosts) or (None,)

    def values(self, run_id: str) -> dict[str, Any]:
        """Return the variables; the deployment sets those that are unique to a run."""
        return dict(self.variables)

    def render(
        self, *, run_id: str = "", inbound_cidr_blocks: Sequence[str] = (), machine_cidr_blocks: Sequence[str] = ()
    ) -> tuple[Group, ...]:
        """Raise ExampleError: the groups of a configuration are unknown before it is applied."""
        raise ExampleError(f"{self.folder}: found a configuration of Terraform; expected an example.toml to plan from")

    def _of_var_files(self) -> dict[str, Any]:
        """Return the plain values of tfvars files for processes that lack the var files among them."""
        values = {}
        for name in self.assigned - {"ssh_key_name"} if self.configuration.var_files else ():
            with contextlib.suppress(ExampleError):
                if not self.configuration.variables[name].sensitive:
                    values[name] = self._checked_value(name, self.variables[name])
        return dict(sorted(values.items()))

    def _size_variable(self, role: str) -> str | None:
        names = size_variables(self.group_outputs[role].group if role in self.group_outputs else ROLES[role][0][-1])
        return next((name for name in names if name in self.configuration.variables), None)

    def _size(self, role: str) -> int:
        values = [str(self.variables.get(name or "")) for name in self.size_variables(role)]
        return sum(int(value) for value in values if re.fullmatch(r"[0-9]+", value))

    def _checked(self) -> Self:
        """Return the example itself. Raise ExampleError for a private key that cannot be used."""
        remember(*self.configuration.secrets(self.given))
        if self.ssh_private_key_file is not None:  # without one, the run finds another way in
            check_login(self.file, self.given.get("ssh_key_name") or "", self.ssh_private_key_file)
        return self
