"""What the rollout suite rolls out: a new AMI, a new AMI for each role, or the next version of a configuration."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import (
    CheckFailed,
    TestkitError,
    UsageError,
    evidence_of,
    full_message,
    headline,
    keep_evidence,
)
from nomad_testkit.examples.example import Example
from nomad_testkit.hcl.syntax import read_text
from nomad_testkit.operations.rollout.rolling import renew, require_image, roll, ungrouped
from nomad_testkit.provision.terraform.changes.next_apply import NextInputs
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.provision.terraform.stored import as_stored
from nomad_testkit.results.of_errors import failures_of, with_results
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.results.values import digest
from nomad_testkit.scenarios.rollout.upgrade import REFUSED, Upgrade
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target, own_image_for

UNDEPLOYABLE = "the earlier configuration"
"""The subject of the failure that `undeployable` returns."""


class Impossible(UsageError):
    """A change cannot be rolled out host by host, which is no defect of what is tested."""


class Undeployable(CheckFailed):
    """The earlier configuration no longer gives a cluster."""


def starting_settings(settings: Settings) -> Settings:
    """Return the settings with the AMIs that a rollout starts from.

    A role that is new starts with its new AMI, and one that is gone is left out.

    >>> starting_settings(Settings(amis={"a": "ami-3", "b": "ami-4"}, from_amis={"a": "ami-1", "c": "ami-2"})).amis
    {'a': 'ami-1', 'b': 'ami-4'}
    """
    if settings.amis:
        amis = {name: settings.from_amis.get(name, settings.from_ami or new) for name, new in settings.amis.items()}
        return replace(settings, amis=amis)
    if settings.from_amis:
        known = {place: name for place, name in settings.ami_for.items() if name in (*settings.from_amis, "none")}
        return replace(settings, ami=None, amis=settings.from_amis, ami_for=known)
    return replace(settings, ami=settings.from_ami or settings.ami)


@dataclass(frozen=True)
class Change:
    """The way from one deployment to the next."""

    before: Settings
    earlier: Example
    after: Settings
    example: Example
    plan_failures: list[Result] = field(default_factory=list)
    """What `plan_unformed` has found."""

    @classmethod
    def of(cls, before: Settings, after: Settings, example: Example, target: Target) -> Change:
        """Check a change before anything is deployed. Raise Impossible, Undeployable, or UsageError."""
        if not (after.ami or after.amis or after.from_example):
            after = replace(after, ami=example.ami_id or own_image_for(target, example))
        if not (after.from_example or after.ami or after.amis):
            raise UsageError("expected another AMI in --nomad-ami than in --nomad-from-ami, found no new AMI")
        change = cls(before, example, after, example)
        if not (after.from_example or change.pairs):
            if after.amis and after.from_amis and after.amis.keys().isdisjoint(after.from_amis):
                raise Impossible(f"found no earlier AMI for any of {', '.join(after.amis)} in --nomad-from-amis")
            plural = "s" if after.amis else ""
            options = f"--nomad-ami{plural} than in --nomad-from-ami{plural}"
            raise UsageError(f"expected another AMI in {options}, found {change.old_amis()} twice")
        for option, settings in (("--nomad-from-ami", before), ("--nomad-ami", after)):
            for ami in filter(None, (settings.ami, *settings.amis.values())):
                try:
                    require_image(target, ami)
                except UsageError as error:
                    raise UsageError(f"{option}{'s' if settings.amis else ''}: {error}") from None
        if after.from_example:
            change = change._from_folder(after.from_example)
        if after.from_example or (before.amis and not after.amis):
            change._require_deployable()
        return change

    def _from_folder(self, folder: Path) -> Change:
        earlier = Example.load(folder)
        for option, example in (("--nomad-from-infrastructure", earlier), ("--nomad-infrastructure", self.example)):
            if not isinstance(example, TerraformExample):
                raise UsageError(f"{option}: found {example.file}; a rollout of a configuration needs *.tf in both")
        variables = {name: text for name, text in self.before.var.items() if name in earlier.declarations}
        return replace(
            self, before=as_stored(replace(self.before, example=str(folder), var=variables), folder), earlier=earlier
        )

    def _require_deployable(self) -> None:
        """The settings are written for the new version, and need not fit the earlier one."""
        try:
            preflight(self.earlier.with_settings(self.before), self.before)
        except UsageError as error:
            if self.after.from_example:
                raise undeployable(error, self.earlier.folder) from None
            raise Impossible(f"the cluster to start from cannot be deployed with these settings: {error}") from None

    @property
    def pairs(self) -> list[tuple[str, str]]:
        """Each old AMI with the one that replaces it."""
        before, after = self.before, self.after
        names = after.amis or before.amis or ("",)
        pairs = ((before.amis.get(name, before.ami), after.amis.get(name, after.ami)) for name in names)
        return list(dict.fromkeys((old, new) for old, new in pairs if old and new and old != new))

    @property
    def only_ami(self) -> str | None:
        """The AMI that all replaced hosts get, if there is one."""
        return None if self.after.from_example else self.after.ami

    def old_amis(self) -> str:
        """Return the AMIs to start from, for a message."""
        return ", ".join(dict.fromkeys(self.before.amis.values())) or str(self.before.ami)

    def outdated(self, cluster: Cluster) -> list[Host]:
        """List the hosts to replace."""
        if self.after.from_example or not self.pairs:  # a new configuration may change any group, whatever its AMI
            return list(cluster.hosts)
        # An example may give a group an AMI of its own, such as one for GPUs.
        return [host for host in cluster.hosts if host.instance.image_id in dict(self.pairs)]

    @property
    def _retired_amis(self) -> set[str]:
        return dict(self.pairs).keys() - {self.after.ami, *self.after.amis.values()}

    def upgrade(self, cluster: Cluster) -> Upgrade:
        """Return the change for a cluster that Terraform has deployed."""
        after = self.after
        inputs = NextInputs({}, after.ami, after.amis, None)
        if after.from_example:
            given = self.example.with_settings(replace(after, ami=None)).given
            inputs = replace(
                inputs,
                variables=given,
                directory=self.example.folder,
                var_files=after.var_file,
                provider_version=after.provider_version,
                is_whole=True,
                remote_states=after.remote_states,
            )
        return Upgrade(cluster, inputs, self._retired_amis, why_too_small(cluster))

    def plan_unformed(self, cluster: Cluster) -> None:
        """Judge the plan against an earlier configuration that is applied, but whose cluster has not formed."""
        if self.after.from_example:
            try:
                upgrade = self.upgrade(cluster)
                upgrade.plan()
                self.plan_failures.extend(upgrade.failures)
            except TestkitError as error:
                self.plan_failures.extend(failures_of(error, REFUSED))

    def replace_hosts(self, cluster: Cluster, hosts: Sequence[Host]) -> None:
        """Replace those of the hosts that Terraform has left.

        Raise CheckFailed for a host without its new AMI, and the errors of `roll`.
        """
        if self.only_ami:
            roll(cluster, ami=self.only_ami, groups=sorted({host.instance.group for host in hosts}))
            return
        alone = ungrouped(cluster, hosts)  # Terraform has replaced those that needed it
        renew(cluster, [host for host in hosts if host not in alone])
        stale = [host for host in cluster.hosts if host.instance.image_id in self._retired_amis]
        if stale and self.after.ami:  # the configuration leaves the AMI of a running group to another tool
            roll(cluster, ami=self.after.ami, groups=sorted({host.instance.group for host in stale}))
        elif stale:
            found = ", ".join(f"{host} runs {host.instance.image_id}" for host in stale)
            raise CheckFailed(f"expected every host to run its new AMI, but {found}")


def why_too_small(cluster: Cluster, *, only_servers: bool = False) -> str:
    """Return why a cluster's hosts cannot be replaced without an outage; empty if they can."""
    for agent in cluster.agents:
        if (count := len(servers_of(cluster, agent))) < 3:
            return f"needs three {agent.title()} servers, found {count}; see --nomad-servers"
    if not only_servers and len(cluster.nomad_clients) == 1 and ungrouped(cluster, cluster.nomad_clients):
        return "needs two clients or an auto scaling group, found a single instance; see --nomad-clients"
    return ""


def undeployable(error: TestkitError, folder: Path, of_plan: Sequence[Result] = ()) -> Undeployable:
    """Return the failure for an earlier configuration that no longer gives a cluster. A team may accept it."""
    cause = f"the upgrade is not tested, since the earlier configuration can no longer be applied: {headline(error)}"
    remedy = "Accept this if tonight's configuration is meant to repair it."
    # An acceptance is for this one version.
    code = [read_text(file) for module in Module.read(folder).walk() for file in source_files(module.folder)]
    values = (f"the version {digest(''.join(code))} cannot be applied",)
    result = Result(STEP, UNDEPLOYABLE, FAILED, cause, remedy, values, full_message(error))
    failure = Undeployable("\n".join([cause, *(one.cause for one in of_plan), full_message(error)]))
    keep_evidence(failure, evidence_of(error))
    return with_results(failure, [result, *of_plan])
