"""Names of earlier releases. They work in every later one, with a DeprecationWarning that names their successors.

This is the only module that knows them: modules and names by tables, members of classes by bases of those classes.
CONTRIBUTING.md says how to rename something public.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Mapping, Sequence
from functools import cache, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, TypeVar

from nomad_testkit import errors

CallableT = TypeVar("CallableT", bound=Callable[..., Any])

_PACKAGE = __name__.partition(".")[0]


def _table(rows: Mapping[tuple[str, str], str]) -> dict[str, str]:
    """Expand rows of an old place, a new place, and what has moved between them; ``a=b`` was renamed too.

    >>> _table({("images", "downloads"): "cache disk=image"})
    {'images.cache': 'downloads.cache', 'images.disk': 'downloads.image'}
    """
    pairs = [(old, new, name.split("=")) for (old, new), names in rows.items() for name in names.split()]
    return {f"{old}.{name[0]}".lstrip("."): f"{new}.{name[-1]}".lstrip(".") for old, new, name in pairs}


_TERRAFORM = "provision.terraform"
MODULES = _table({
    ("", ""): "images=downloads nodes=agents",
    ("", "agents"): "clients",
    ("", "amis"): "inspection",
    ("", "cluster"): "host run_secrets=secrets timeline",
    ("", "deployment"): "lifecycle",
    ("", "downloads"): "agents cache",
    ("", "ec2.vpc"): "certificates",
    ("", "examples"): "example_settings=settings login_key",
    ("", "faults"): "leader_watch linearizability workload",
    ("", "modules"): "bundle",
    ("", "ssh"): "ssh_channels=channels ssh_keys=keys",
    ("", "targets"): "model=network",
    ("checks", "cluster"): "base=check",
    ("clients", "agents"): "access=credentials",
    ("cluster.clients", "agents"): "access=credentials",
    ("nodes.clients", "agents"): "access=credentials",
    ("targets.connected", "targets.connected"): "access=listing",
    ("checks", "jobs"): "needs=demands",
    ("cluster", "agents"): "agents=agent clients",
    ("cluster", "agents.clients"): "references",
    ("cluster", "cluster"): "discovery=groups",
    ("cluster", "jobs"): "job_copies=copies job_files=files job_parsing=parsing jobs=job local_nomad probe_image "
    "probe_jobs=probes",
    ("cluster", "provision.existing"): "left_jobs",
    ("deployment", ""): "interrupts provisioners=provision",
    ("deployment", "amis"): "ami_diff=diff amis=build nightly_amis=keep template_inputs=packer.inputs",
    ("deployment", "deployment"): "api_evidence=evidence",
    ("deployment", "provision"): "apply plan=modules.plan retried_calls survey=modules.survey tag_in_use terraform",
    ("deployment", "sweep"): "deletion inventory=resources lost_runs sweep=destroy",
    ("deployment", f"{_TERRAFORM}.hosts"): "role_discovery",
    ("deployment.provisioners", "provision"): "existing=existing.provisioner modules=modules.provisioner "
    "terraform=terraform.provisioner",
    ("deployment.terraform", f"{_TERRAFORM}.changes"): "quorum_guard reapply regrouping rollout_watch second_plan "
    "settling",
    ("deployment.terraform", f"{_TERRAFORM}.config"): "providers",
    ("deployment.terraform", f"{_TERRAFORM}.guards"): "account_guard=account preflight proxy_guard=proxy "
    "tag_guard=tags",
    ("deployment.terraform", f"{_TERRAFORM}.hosts"): "adoption certificates credential_sources credentials groups "
    "login roles tokens",
    ("deployment.terraform", f"{_TERRAFORM}.variables"): "choices values",
    ("examples", ""): "hcl=files.hcl repository=cli.repository",
    ("examples", _TERRAFORM): "outside=guards.outside terraform=example terraform_tool=tool",
    ("examples", f"{_TERRAFORM}.config"): "cluster_outputs configuration module_tree origins regions",
    ("examples", f"{_TERRAFORM}.variables"): "inputs tfvars",
    ("images", ""): "disk=ec2.machines.disk_image packer=amis.packer.program",
    ("modules", ""): "auto_scaling_group=provision.modules.auto_scaling_group network=targets.network",
    ("nodes", ""): "agents=agents.agent job_services=jobs.services references=agents.clients.references",
    ("operations", "operations"): "whole=health",
    ("operations", "operations.http_traffic"): "traffic_arguments=arguments traffic_discovery=discovery "
    "traffic_flow=flow traffic_results=results traffic_routes=routes traffic_sample=sample traffic_senders=senders",
    ("operations", "operations.rollout"): "baseline launch_templates losses new_hosts rehearsals replacement",
    ("runs", ""): f"expiry=runs.tags terraform_secrets={_TERRAFORM}.secrets",
    ("targets.embedded", "amis"): "export",
})  # fmt: skip
"""Modules that have moved, with their submodules."""

NAMES = _table({
    ("agents", "downloads.agents"): "Agent AgentName Source get_agent identify preflight",
    ("checks", "checks"): "Place=HostRef",
    ("clients.access", "agents.credentials"): "ApiAccess=Credentials",
    ("cluster.clients.access", "agents.credentials"): "ApiAccess=Credentials",
    ("nodes.clients.access", "agents.credentials"): "ApiAccess=Credentials",
    ("targets.connected.access", "agents.access"): "MemberAccess=Access",
    ("targets.connected.source", "targets.connected.apis"): "ClientT Endpoint",
    ("checks.base", "cluster.check"): "Place=HostRef places=host_refs",
    ("checks.healing", "checks.deployments"): "DeploymentState=Deployment",
    ("cluster", "cluster.cluster"): "Cluster",
    ("cluster.left_jobs", "jobs.owner"): "OWNER",
    ("deployment.apply", f"{_TERRAFORM}.applied"): "Applied",
    ("deployment.lifecycle", "deployment.teardown"): "destroy forget_dead forget_lost how_to_reach new_run",
    ("lifecycle", "deployment.teardown"): "destroy forget_dead forget_lost how_to_reach new_run",
    ("deployment.provisioners", "provision"): "Existing=existing.provisioner.Existing Provisioner=base.Provisioner "
    "Modules=modules.provisioner.Modules Terraform=terraform.provisioner.Terraform",
    ("deployment.tag_in_use", f"{_TERRAFORM}.guards.auto_join"): "terraform_tags",
    ("downloads", "downloads.retries"): "ATTEMPTS STALL_SECONDS StallWatch run_download was_interrupted",
    ("errors", "errors"): "Missing=Requirement",
    ("example_settings", "examples.example.Example"): "changed=with_settings",
    ("examples", "examples"): "Example=example.Example Roles=roles.Roles Sizes=roles.AgentCounts",
    ("examples.settings", "examples.example.Example"): "changed=with_settings",
    ("examples.settings", f"{_TERRAFORM}.settings"): "with_region with_sensitive",
    ("jobs", "jobs.job"): "Job Json STOP_WITHIN parse prepare submitted",
    ("linearizability", "faults.linearizability"): "History=OperationHistory Step=FaultStep",
    ("linearizability.history", "faults.linearizability"): "History=OperationHistory",
    ("linearizability.sequence", "faults.linearizability"): "Step=FaultStep",
    ("modules.steps", "runs.tags"): "AUTO_SCALING_GROUP EXPIRES_TAG GROUP_TAG IMAGE INSTANCE INSTANCE_PROFILE KEY_PAIR "
    "LAUNCH_TEMPLATE NEVER ROLE RUN_ID_LENGTH RUN_TAG SECURITY_GROUP SNAPSHOT VOLUME checked_run_id tag_list "
    "tag_specification tag_value",
    ("operations", "operations"): "require_whole=require_healthy",
    ("operations.rollout", "operations.rollout.rolling"): "require_image roll stages",
    ("operations.whole", "operations"): "require_whole=require_healthy",
    ("run_secrets", "cluster.secrets"): "gossip_key=new_gossip_key",
    ("targets.embedded.imported", "amis.importing"): "import_image",
    ("targets.source", "targets.base"): "OnEc2 group_of has_ec2 instances",
})  # fmt: skip
"""Names that have changed, or moved without their module."""

NEED_NAMES = {"terraform": "reapply"}
"""Needs that were named after a provisioner. They do not warn, since they stand in markers."""


def deprecated(old: str, new: str) -> None:
    """Warn the caller's caller that a name is old. One filter, ``ignore:nomad_testkit``, is for all these warnings."""
    warnings.warn(f"{_PACKAGE}: {old} is deprecated, use {new}", DeprecationWarning, stacklevel=3)


@cache
def warn_of_input(file: Path, text: str) -> None:
    """Warn once of a probable mistake in a user's file that releases accept; ``-W error`` does not make it an error."""
    message = f"{_PACKAGE}: {text}"
    try:
        # Line 0 keeps Python from quoting the file, which may contain secrets.
        warnings.warn_explicit(message, UserWarning, str(file), 0)
    except UserWarning:
        warnings.showwarning(message, UserWarning, str(file), 0)


def provide_old_names(module: str, successor: ModuleType | None = None) -> None:
    """Let a module have its old names, and all names of its successor.

    Type checkers do not see them, as they would not see a typo either in a module with a ``__getattr__`` of its own.
    """

    def __getattr__(name: str) -> Any:
        old = f"{module}.{name}"
        if (new := NAMES.get(old.removeprefix(f"{_PACKAGE}."))) is None:
            if successor is not None and hasattr(successor, name):
                return getattr(successor, name)
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        deprecated(old, f"{_PACKAGE}.{new}")
        from pkgutil import resolve_name

        return resolve_name(f"{_PACKAGE}.{new}")

    sys.modules[module].__dict__["__getattr__"] = __getattr__


# It stands below this module, and so cannot ask for them itself.
provide_old_names(errors.__name__)


class MovedModules:
    """Finds and loads old modules. It comes first, since a checkout keeps old folders with their `__pycache__`."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return the spec of a module that has moved."""
        if not name.startswith(f"{_PACKAGE}.") or (new := _moved(name)) is None:
            return None
        place = Path(__file__).parents[1].joinpath(*name.split("."))
        if place.with_suffix(".py").exists() or (place / "__init__.py").exists():  # the name is in use again
            return None
        from importlib.util import find_spec

        try:
            exists = find_spec(new) is not None
        except ModuleNotFoundError:  # its parent is no package
            exists = False
        return ModuleSpec(name, self, is_package=True) if exists else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Leave it to Python."""

    def exec_module(self, module: ModuleType) -> None:
        """Let a module pass on what its successor has."""
        new = str(_moved(module.__name__))
        deprecated(module.__name__, new)
        provide_old_names(module.__name__, import_module(new))


def _moved(name: str) -> str | None:
    """Return the present name of an old module.

    >>> _moved("nomad_testkit.linearizability.checker")
    'nomad_testkit.faults.linearizability.checker'
    """
    package, _, module = name.partition(".")
    old = module
    while old and old not in MODULES:
        old = old.rpartition(".")[0]
    return f"{package}.{MODULES[old]}{module.removeprefix(old)}" if old else None


def find_moved_modules() -> None:
    """Let old modules be imported."""
    if not any(isinstance(finder, MovedModules) for finder in sys.meta_path):
        sys.meta_path.insert(0, MovedModules())


def renamed_arguments(**old: str) -> Callable[[CallableT], CallableT]:
    """Let a function or class take old names of its arguments, such as ``place="host"``."""

    def decorate(made: CallableT) -> CallableT:
        function: Callable[..., Any] = made.__init__ if isinstance(made, type) else made  # type: ignore[misc]

        @wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            for name in old.keys() & kwargs.keys():
                deprecated(f"{made.__name__}({name}=)", f"{old[name]}=")
                kwargs[old[name]] = kwargs.pop(name)
            return function(*args, **kwargs)

        if not isinstance(made, type):
            return call  # type: ignore[return-value]
        made.__init__ = call  # type: ignore[misc]
        return made

    return decorate


class OldAnswer:
    """Old members of `Answer`."""

    __slots__ = ()

    @property
    def place(self: Any) -> Any:
        """The host."""
        deprecated("Answer.place", "Answer.host")
        return self.host


class OldCluster:
    """Old members of `Cluster`."""

    def obstacles(self: Any) -> Sequence[str]:
        """List the security group rules that its agents need and lack."""
        deprecated("Cluster.obstacles()", "Cluster.missing_rules()")
        rules: Sequence[str] = self.missing_rules()
        return rules


class OldConnectedSource:
    """Releases typed a connected cluster's source as a `Target`, and raised Lacking for what it does not have."""

    if not TYPE_CHECKING:

        def __getattr__(self, member):
            lacks = {"console": "no console", "network": "no VPC"}.get(member, "no EC2 API")
            raise errors.Lacking(f"expected a cluster that nomad_testkit deployed, found {self}: it has {lacks}")


class OldConsulClient:
    """Old members of `ConsulClient`."""

    def consistent_key(self: Any, key: str) -> tuple[bytes, int] | None:
        """Read a key's value and the index of its last change from a leader that has confirmed that it leads."""
        deprecated("ConsulClient.consistent_key(key)", 'read_key(key, "consistent")')
        pair: tuple[bytes, int] | None = self.read_key(key, "consistent")
        return pair


class OldDone:
    """Old members of `Done`, a fault that is over."""

    __slots__ = ()

    def facts(self: Any) -> dict[str, Any]:
        """Return its fields."""
        from dataclasses import asdict

        deprecated("Done.facts()", "dataclasses.asdict(done)")
        return asdict(self)


class OldHost:
    """Old members of `Host`."""

    def hide(self, text: str) -> str:
        """Mask the secrets in a text."""
        from nomad_testkit.redaction import hide_known

        deprecated("Host.hide(text)", "nomad_testkit.redaction.hide_known(text)")
        return hide_known(text)


class OldJob:
    """Old members of `Job`."""

    @property
    def datacenters(self: Any) -> tuple[str, ...]:
        """The datacenters that the job names."""
        deprecated("Job.datacenters", 'Job.spec["Datacenters"]')
        return tuple(self.spec.get("Datacenters") or ())


class OldNomadClient:
    """Old members of `NomadClient`."""

    def agent_health(self: Any) -> dict[str, Any]:
        """Return whether the agent can work (GET /v1/agent/health)."""
        deprecated("NomadClient.agent_health()", 'get("/v1/agent/health")')
        return dict(self._session.get_json("/v1/agent/health", accept=(500,)))

    def allocation(self: Any, alloc_id: str) -> dict[str, Any]:
        """Return an allocation (GET /v1/allocation/:id)."""
        deprecated("NomadClient.allocation(id)", 'get(f"/v1/allocation/{id}")')
        return dict(self.get(f"/v1/allocation/{alloc_id}"))

    def regions(self: Any) -> list[str]:
        """List the regions (GET /v1/regions)."""
        deprecated("NomadClient.regions()", 'get("/v1/regions")')
        return list(self.get("/v1/regions"))
