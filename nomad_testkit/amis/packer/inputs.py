"""Choose the build and the variables for a Packer template, which need not know anything about this package."""

import json
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit import substitutions
from nomad_testkit.amis.packer.program import Declarations, Template
from nomad_testkit.downloads.agents import Agent
from nomad_testkit.errors import UsageError, near_miss
from nomad_testkit.events import Progress
from nomad_testkit.hcl.nested import scalar_texts
from nomad_testkit.hcl.var_files import in_file
from nomad_testkit.redaction import LEAST, KnownSecrets, is_secret_name, redact, remember
from nomad_testkit.runs.tags import RUN_TAG, expiry_tags
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target

BUILD = "*.debian-12"
"""The build of the bundled template whose source image both targets have."""
INSTANCE_TYPES = {"x86_64": "t3.micro", "arm64": "t4g.micro"}
_AWS_REGION = re.compile(r"[a-z]+(-[a-z]+)+-[0-9]+")
_FOR_SETTINGS = {
    "consul_version": "consul_version",
    "nomad_version": "nomad_version",
    "consul_binary": "consul_zip",
    "nomad_binary": "nomad_zip",
}
"""The variable by which each setting reaches the image."""


@dataclass(frozen=True)
class TemplateInputs:
    """A template with the user's values, to which a run adds its own."""

    template: Template
    declared: Declarations
    assigned: frozenset[str]
    """The variables that the user has set; a run leaves them alone."""
    offered: Mapping[str, str] = field(default_factory=dict)
    """The target's values for variables that have none."""

    @classmethod
    def of(cls, template: Template, declared: Declarations, choose_build: bool) -> TemplateInputs:
        """Check the user's values, and hide those that may be secret from now on.

        Raise UsageError for an unknown variable, a file that cannot be read, or several builds with no default.
        """
        in_files = [(one.name, one.value) for file in template.var_files for one in in_file(file, declared.variables)]
        given = [*template.variables.items(), *in_files]
        named = [text for name, value in given if is_secret_name(name) for text in scalar_texts(value)]
        remember(*named)
        # Any value of --var may be a secret. Packer masks sensitive ones itself, but not if they have a comma or lines.
        others = [text for _, value in in_files for text in scalar_texts(value) if re.search(r"[,\n]", text)]
        others += template.variables.values()
        secrets = KnownSecrets([*named, *(text for text in others if len(text) >= LEAST or "," in text)])
        # Without builds the template is invalid, which Packer reports better.
        if declared.builds and (unknown := [name for name in template.variables if name not in declared.variables]):
            hint = near_miss(unknown[0], list(declared.variables)) if declared.variables else "it declares none"
            raise UsageError(f"--var: {template.path} declares no variable {unknown[0]!r}; {hint}")
        only = _default_build(template.path, declared) if choose_build else template.only
        return cls(replace(template, only=only, secrets=secrets), declared, frozenset(name for name, _ in given))

    @property
    def takes_agents(self) -> bool:
        """Whether the template installs agents from files that a run provides."""
        return any(f"{agent}_zip" in self.declared.variables for agent in ("consul", "nomad"))

    def ignored(self, settings: Settings) -> list[str]:
        """List the sources of the settings for agents that cannot reach the image."""
        if settings.cached_releases or self.takes_agents:
            return []
        unused = [name for name, variable in _FOR_SETTINGS.items() if variable not in self.declared.variables]
        return [settings.source(name) for name in unused if settings.source(name) != "default"]

    def filled(
        self, run_id: str, upload: Path, settings: Settings, target: Target, agents: Sequence[Agent]
    ) -> Template:
        """Return the template with a run's values; those that are not strings are in HCL syntax."""
        values = {
            "aws_region": target.region,
            "region": target.region,
            "ec2_endpoint": target.endpoint_url or "",
            "ami_name_prefix": f"nomad-consul-{run_id or 'validated'}",
            "consul_version": settings.consul_version,
            "nomad_version": settings.nomad_version,
            "host_scripts": str(upload),
            "allowed_ssh_cidr_blocks": json.dumps(list(target.inbound_cidrs)),
            "tags": json.dumps({RUN_TAG: run_id, **expiry_tags(target.time_limit)} if run_id else {}),
            **{f"{agent.name}_zip": f"{agent.name}.zip" for agent in agents},
        }
        if agents and os.uname().machine == "aarch64":  # these agents run only on hosts of this machine's architecture
            values |= {"architecture": "arm64", "instance_type": INSTANCE_TYPES["arm64"]}
        own = {name: value for name, value in values.items() if self._sets(name, settings)}
        unset = (self.declared.variables.keys() & self.offered.keys()) - self.assigned
        own = {name: self.offered[name] for name in sorted(unset) if self.declared.variables[name] is None} | own
        return replace(self.template, variables={**own, **self.template.variables})

    def report(self, filled: Template, settings: Settings, progress: Progress, *, bundled: bool) -> None:
        """Print each variable that the run changes, with its old value; a replaced version is a substitution.

        The bundled template pins nothing, and most of its variables exist only for the run to set.
        """
        for name, value in filled.variables.items():
            old = self.declared.variables.get(name)
            is_version = name in ("consul_version", "nomad_version")
            if name in self.assigned or value == old or (bundled and not (is_version or name == "aws_region")):
                continue
            shown = "a sensitive value" if name in self.declared.sensitive else redact(filled.secrets.hide(old or ""))
            if is_version and old and not bundled:
                source = settings.source(name)
                why = f"--nomad-{name.replace('_', '-')} chooses the version" if source == "default" else f"by {source}"
                substitutions.state(
                    f"the build sets {name} to {value} instead of the template's {shown} ({why})", progress
                )
            else:
                progress(f"the build sets {name} to {value or 'nothing'}" + (f" instead of {shown}" if old else ""))

    def _sets(self, name: str, settings: Settings) -> bool:
        """Whether a run sets a variable: all those of the bundled template, and of another as few as possible."""
        declared = self.declared.variables
        if name not in declared or name in self.assigned:
            return False
        value = declared[name]
        if name == "region":  # it may be Nomad's
            return "aws_region" not in declared and (not value or bool(_AWS_REGION.fullmatch(value)))
        if "host_scripts" in declared or name in ("aws_region", "ec2_endpoint"):
            return True
        if name.endswith("_version"):
            # The cached releases have a given binary, and the build gets it by asking for the version of the settings.
            has_binary = settings.cached_releases and getattr(settings, name.replace("_version", "_binary"))
            return value is None or bool(has_binary) or settings.source(name) != "default"
        return name == "tags" and value == "{}"


def _default_build(path: Path, declared: Declarations) -> str:
    """Return the glob for the build to run; empty if there is only one. Raise UsageError if the user has to choose."""
    if len(declared.builds) < 2:
        return ""
    # Packer 1.6 does not print the names that a build block gives to its sources.
    if any(f'{BUILD.removeprefix("*.")}"' in file.read_text(errors="replace") for file in declared.files):
        return BUILD
    on_ec2 = [glob for glob, builder in declared.builds if builder.startswith("amazon-")]
    if len(on_ec2) == 1:
        return on_ec2[0]
    listed = ", ".join(repr(glob) for glob in on_ec2) or "none"
    raise UsageError(f"{path}: expected one build of an AMI, found {listed}; choose one with --only")
