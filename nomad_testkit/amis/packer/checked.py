"""A template that may be built in an AWS account."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from nomad_testkit.amis.packer import guard, security_group
from nomad_testkit.amis.packer.guard import AMI_BUILDERS, WITHHELD, Refusal
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.private_copy import Changes, private_copy
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.amis.packer.security_group import Group
from nomad_testkit.amis.packer.syntax import UNKNOWN
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.base import Target

_NO_RUN = "nt-00000000-000000"


@dataclass(frozen=True)
class Checked:
    """What a run needs to know to build a template that has passed the guard."""

    outline: Outline
    target: Target
    allowed: Collection[str]
    groups: Mapping[str, Group]
    withheld: tuple[str, ...]
    """The consents that would keep the settings which the copy leaves out."""
    regions: tuple[str, ...]
    """Where Packer will copy the AMI, as far as the template tells."""

    @classmethod
    def of(
        cls, outline: Outline, template: Template, version: tuple[int, ...], target: Target, allowed: Collection[str]
    ) -> Checked:
        """Judge a template with its values. Raise UsageError with all refusals."""
        values = outline.values(template)
        builds = [build for build in outline.builds if build.may_match(template.only)]
        found = list(guard.refusals(outline, builds, values, region=target.region, endpoint_url=target.endpoint_url))
        groups: dict[str, Group] = {}
        # With consent to other credentials, a group of this account may be of no use.
        own = [one for one in builds if not any(key in allowed and key in one.keys() for key in guard.ACCESS)]  # noqa: SIM118
        for build in own if version < security_group.FIRST_THAT_TAGS else ():
            group = security_group.group_for(build, values) if build.type == guard.EBS else None
            if isinstance(group, Refusal):
                found.append(group)
            elif group:
                groups[build.names[0]] = group
        guard.refuse(template.path, found, allowed)
        keys = {key for build in builds if build.type in AMI_BUILDERS for key in build.keys()}  # noqa: SIM118
        withheld = {WITHHELD[key] for key in keys & WITHHELD.keys()} - {*allowed}
        regions = {name for build in builds for name in values.texts(build.value("ami_regions"))} - {UNKNOWN}
        return cls(outline, target, allowed, groups, tuple(sorted(withheld)), tuple(sorted(regions)))

    @contextmanager
    def copy(self, template: Template, tags: Mapping[str, str] | None = None) -> Iterator[Template]:
        """Yield the copy for the run of these tags; without tags, one to validate, for which nothing is created."""
        run_id, target = tags[RUN_TAG] if tags else _NO_RUN, self.target
        with ExitStack() as stack:
            groups = {
                build: stack.enter_context(security_group.created(group, f"packer-{number}-{run_id}", tags, target))
                for number, (build, group) in enumerate(self.groups.items(), 1)
                if tags
            }
            tags = tags or {RUN_TAG: run_id}
            changes = Changes(run_id, tags, target.region, target.endpoint_url, self.allowed, groups)
            yield replace(template, path=stack.enter_context(private_copy(self.outline.argument, changes)))
