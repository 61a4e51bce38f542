"""What the rollout suite rolls out: a new AMI, a new AMI for each role, or the next version of a configuration."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CheckFailed, QuorumAtRisk, UsageError
from nomad_testkit.examples.example import Example
from nomad_testkit.operations.rollout.rolling import renew, require_image, roll, ungrouped
from nomad_testkit.provision.terraform.changes.reapply import reapply
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import preflight
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target, own_image_for


class Impossible(UsageError):
    """A change cannot be rolled out host by host, which is no defect of what is tested."""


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

    @classmethod
    def of(cls, before: Settings, after: Settings, example: Example, target: Target) -> Change:
        """Check a change before anything is deployed. Raise Impossible, or UsageError for a wrong option."""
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
        return replace(self, before=replace(self.before, example=str(folder), var=variables), earlier=earlier)

    def _require_deployable(self) -> None:
        """The settings are written for the new version, and need not fit the earlier one."""
        try:
            preflight(self.earlier.with_settings(self.before), self.before)
        except UsageError as error:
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
        """List the hosts to replace. Raise Impossible if a new configuration cannot replace its servers one by one."""
        if not self.after.from_example:
            # An example may give a group an AMI of its own, such as one for GPUs.
            return [host for host in cluster.hosts if host.instance.image_id in dict(self.pairs)]
        servers = dict.fromkeys([*cluster.consul_servers, *cluster.nomad_servers])
        if alone := ungrouped(cluster, servers):
            raise Impossible(_in_no_group(alone, "Terraform would replace all servers at once, or none"))
        return list(cluster.hosts)

    def apply(self, cluster: Cluster, begin: Callable[[], object]) -> None:
        """Let Terraform apply the change in its own way, if it has deployed the cluster; call `begin` just before.

        Raise Impossible, and the errors of `reapply`.
        """
        if self.after.from_example:
            self._apply_folder(cluster, begin)
        elif cluster.has("reapply"):
            reapply(cluster, ami=self.after.ami, amis=self.after.amis, before_apply=begin)
        else:
            begin()

    def replace_hosts(self, cluster: Cluster, hosts: Sequence[Host]) -> None:
        """Replace those of the hosts that `apply` has left.

        Raise Impossible, CheckFailed for a host without its new AMI, and the errors of `roll`.
        """
        if self.only_ami:
            roll(cluster, ami=self.only_ami, groups=sorted({host.instance.group for host in hosts}))
            return
        ids = {host.instance_id for host in hosts}
        left = [host for host in cluster.hosts if host.instance_id in ids]
        if self.after.from_example and (alone := ungrouped(cluster, left)):
            raise Impossible(_in_no_group(alone, "the new configuration does not replace them"))
        renew(cluster, hosts)
        gone = dict(self.pairs).keys() - {self.after.ami, *self.after.amis.values()}
        if stale := [host for host in cluster.hosts if host.instance.image_id in gone]:
            found = ", ".join(f"{host} runs {host.instance.image_id}" for host in stale)
            raise CheckFailed(f"expected every host to run its new AMI, but {found}")

    def _apply_folder(self, cluster: Cluster, begin: Callable[[], object]) -> None:
        after, folder = self.after, self.example.folder
        given = self.example.with_settings(replace(after, ami=None)).given
        try:
            reapply(cluster, given, ami=after.ami, amis=after.amis, directory=folder, before_apply=begin)
        except QuorumAtRisk as error:
            raise Impossible(f"the change of the configuration cannot be rolled out: {error}") from None


def _in_no_group(hosts: Sequence[Host], why: str) -> str:
    return f"needs hosts in auto scaling groups, found {', '.join(map(str, hosts))} in none; {why}"
