"""What the files of a Packer template tell about its builds: their names, source images, paths and steps."""

import os
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import IntEnum
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from nomad_testkit.amis.packer.inputs import BUILD
from nomad_testkit.amis.packer.outline import Build, Outline, Step
from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template
from nomad_testkit.amis.packer.values import Values
from nomad_testkit.amis.sources import imported_for, is_known, needs_download
from nomad_testkit.downloads.architecture import ON_EC2, SUPPORTED
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.downloads.source_images.proposal import Clues, propose
from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.hcl.blocks import UNKNOWN, Block
lazy from nomad_testkit.ec2.api.instance_types import architectures

_DATA = re.compile(r"\$\{ *data\.(amazon-ami|amazon-parameterstore)\.([\w-]+)\.\w+ *\}")


class Effort(IntEnum):
    """What it takes to get a build's source image."""

    NONE = 0
    DOWNLOAD = 1
    SETTING = 2
    """A line of nomad_sources that `init` can propose."""
    CGROUPS_V1 = 3
    """This machine boots it, but CI may not."""
    UNKNOWN = 4
    DISK = 5
    OTHER_MACHINE = 6


@dataclass(frozen=True)
class ReadTemplate:
    """A template with the values of its variables."""

    outline: Outline
    values: Values

    @classmethod
    def of(cls, path: Path, var_files: Sequence[Path] = (), cwd: Path | None = None) -> ReadTemplate:
        """Read a file or directory. Raise TestkitError if there is no template, or a file of variables is damaged."""
        outline = Outline.read(Template(path).argument(FIRST_WITH_PLUGINS))
        values = outline.values(Template(path, var_files=var_files))
        variables = dict(values.variables)
        if variables.get("host_scripts") == "":  # a run gives it a folder of its own
            variables["host_scripts"] = UNKNOWN
        return cls(outline, replace(values, variables=variables, cwd=cwd or Path.cwd()))

    @property
    def cwd(self) -> Path:
        """The folder in which Packer runs."""
        return self.values.cwd

    @property
    def folder(self) -> Path:
        """The folder of its files."""
        return self.outline.folder

    @property
    def builds(self) -> dict[str, Build]:
        """Its builds of AMIs, by the glob that selects each."""
        builds = [one for one in self.outline.builds if one.type.startswith("amazon-")]
        if not self.values.is_hcl:
            return {one.names[0]: one for one in builds}
        short = [[name for name in one.names if name.startswith(f"{one.type}.")][-1] for one in builds]
        counts = Counter(short)
        pairs = zip(short, builds, strict=True)
        return {f"*{name}" if counts[name] == 1 else one.names[-1]: one for name, one in pairs}

    def choices(self) -> dict[str, Effort]:
        """Return what it takes to start each build."""
        return {glob: self._effort(build) for glob, build in self.builds.items()}

    def easiest(self) -> str:
        """Return the glob of the build that takes the least."""
        choices = self.choices()
        return min(choices, key=choices.__getitem__)

    def selected(self, only: str | None) -> list[Build]:
        """List the builds that a night runs with this glob; none if the user still has to choose."""
        builds = list(self.builds.values())
        if only is None and len(builds) > 1:
            only = BUILD
        return [one for one in builds if only is None or one.may_match(only)]

    def chosen(self, only: str | None) -> list[Build]:
        """List the selected builds, or else the easiest one."""
        return self.selected(only) or ([self.builds[self.easiest()]] if self.builds else [])

    def text(self, value: Any) -> str | None:
        """Return a value as text; None if only Packer can compute it."""
        return self.values.text(value)

    def texts(self, value: Any) -> list[str | None]:
        """Return the items of a list as `text` does; any other value is one item."""
        lists = (one for one in (self.values.of(value), self.values.referred(value)) if isinstance(one, list))
        value = next(lists, value)
        return [self.text(item) for item in (value if isinstance(value, list) else [value]) if item is not None]

    def steps(self, build: Build) -> list[tuple[Step, Block]]:
        """List the provisioners that run in a build."""

        def names(block: Block, key: str) -> bool:
            globs = [text for text in self.texts(block.value(key)) if text]
            return any(fnmatchcase(name, glob) for name in build.names for glob in globs)

        return [
            (step, block)
            for step in build.steps
            if step.kind == "provisioner" and (block := step.block)
            if (not block.value("only") or names(block, "only")) and not names(block, "except")
        ]

    def source(self, build: Build) -> Lookup | None:
        """Return how a build looks its source image up; None if only Packer can tell."""
        given = build.value("source_ami")
        if data := _DATA.fullmatch(str(self.values.referred(given))):
            for block in (one for one in self.outline.readable("data", 2) if one.labels == data.groups()):
                return self.looked_up(block)
        if given and (image_id := self.text(given)) != "":
            return Lookup(image_id=image_id) if image_id else None
        with suppress(ValueError):  # a dynamic block
            for block in (one for outer in build.blocks for one in outer.blocks("source_ami_filter")):
                return self._filtered(block)
        return None

    def looked_up(self, data: Block) -> Lookup | None:
        """Return what a data source for an AMI or a parameter asks for; None for any other, or if that is computed."""
        if data.labels[0] == "amazon-parameterstore" and (name := self.text(data.value("name"))):
            return Lookup(parameter=name)
        return self._filtered(data) if data.labels[0] == "amazon-ami" else None

    def login(self, build: Build) -> str:
        """Return the user as whom Packer logs in; empty if it is not known."""
        return self.text(build.value("ssh_username")) or ""

    def architecture(self, build: Build) -> str:
        """Return the architecture of a build as EC2 names it; empty if it is not known."""
        if "host_scripts" in self.outline.defaults:  # a run sets that of the bundled template and its copies
            return ""
        of_type = architecture_of_type(self.text(build.value("instance_type")) or "")
        return of_type or (self.source(build) or Lookup()).named_architecture

    def other_architecture(self, build: Build) -> str:
        """Return the architecture of a build if it is not this machine's; else empty."""
        wanted = self.architecture(build)
        return "" if wanted == this_architecture() else wanted

    def _effort(self, build: Build) -> Effort:
        if self.other_architecture(build):
            return Effort.OTHER_MACHINE
        if (lookup := self.source(build)) is None:
            return Effort.UNKNOWN
        if imported_for(lookup):
            return Effort.NONE
        if wanted := catalogue.find(lookup):
            release, effort = wanted.release, Effort.DOWNLOAD if needs_download(wanted.release) else Effort.NONE
        elif is_known(lookup):
            return Effort.NONE
        elif proposal := propose(lookup, Clues(labels=" ".join(build.names), login=self.login(build))):
            release, effort = catalogue.systems()[proposal.line.system], Effort.SETTING
        else:
            return Effort.DISK
        if old_systemd.needs_cgroups_v1(release.old_systemd):
            return Effort.CGROUPS_V1 if old_systemd.has_cgroups_v1() else Effort.OTHER_MACHINE
        return effort

    def _filtered(self, block: Block) -> Lookup | None:
        filters = self.values.referred(block.value("filters"))
        if not isinstance(filters, dict):
            return None
        owners = self.texts(block.value("owners") or filters.get("owner-id") or filters.get("owner-alias"))
        names, image_id = self.texts(filters.get("name")), self.text(filters.get("image-id"))
        if None in (*owners, *names):
            return None
        known = {name: [text] for name, value in filters.items() if (text := self.text(value))}
        return Lookup(
            owners=tuple(map(str, owners)),
            names=tuple(map(str, names)),
            image_id=image_id or "",
            architecture=self.text(filters.get("architecture")) or "",
            others=Lookup.of_request((), known, (), ()).others,
        )


def this_architecture() -> str:
    """Return this machine's architecture as EC2 names it; empty if EC2 does not have it."""
    return ON_EC2.get(SUPPORTED.get(os.uname().machine, ""), "")


def architecture_of_type(instance_type: str) -> str:
    """Return the architecture of an instance type; empty for an unknown one."""
    with suppress(KeyError):
        return next((name for name in ON_EC2.values() if name in architectures(instance_type)), "")
    return ""
