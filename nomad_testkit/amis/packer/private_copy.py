"""Write the copy of a template that a run builds: its AMI has the run's name, and everything has the run's tags."""

import json
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.amis.packer.ansible import set_user
from nomad_testkit.amis.packer.guard import ACCESS, AMI_BUILDERS, AS_IT_IS, WITHHELD, is_outside
from nomad_testkit.amis.packer.inbound import CIDRS, BuildInbound
from nomad_testkit.amis.packer.needs import required_plugins
from nomad_testkit.amis.packer.outline import Build, Outline
from nomad_testkit.errors import PackerError
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.sweep.packer_leftovers import BUILDER_TAG, ami_name, key_pair_name

_TEMPLATE_DIR = re.compile(r"\{\{ *template_dir *\}\}")


@dataclass(frozen=True)
class Changes:
    """How a run changes a template."""

    run_id: str
    tags: Mapping[str, str]
    region: str
    endpoint_url: str | None
    allowed: Collection[str]
    groups: Mapping[str, str] = field(default_factory=dict)
    """By the plain name of a build, the security group that replaces Packer's temporary one."""
    built_in: Collection[str] = ()
    """The required plugins for which Packer's built-in ones stand in."""
    ansible_user: str = ""
    """The user for Ansible provisioners that have none."""
    networks: Mapping[int, Mapping[str, str]] = field(default_factory=dict)
    """By the index of a build in its outline, the settings that put it into the target's network."""
    inbound: BuildInbound = field(default_factory=BuildInbound)

    def removes(self, build: Build, key: str) -> bool:
        """Return whether the copy lacks one of the user's settings."""
        return (key in WITHHELD or is_outside(build.type, key)) and WITHHELD.get(key, key) not in self.allowed

    def settings(self, build: Build, number: int) -> dict[str, str]:
        """Return the attributes that the run sets."""
        found = {"region": self.region, **self.endpoint(build.keys())}
        if "ami_name" not in self.allowed:
            found["ami_name"] = ami_name(self.run_id, number)
        if build.type != "amazon-chroot":  # which launches no instance
            found["temporary_key_pair_name"] = key_pair_name(self.run_id, number)
        if group := self.groups.get(build.names[0]):
            found["security_group_id"] = group
        return found

    def endpoint(self, keys: Collection[str]) -> dict[str, str]:
        """Return the attribute for the target's endpoint: not every Packer reads AWS_ENDPOINT_URL."""
        key = "custom_endpoint_ec2"
        return {key: self.endpoint_url} if self.endpoint_url and not (key in keys and key in self.allowed) else {}

    def tag_blocks(self, build: Build) -> Iterator[tuple[str, dict[str, str]]]:
        """Yield the run's tags as blocks, which Packer adds to maps such as run_tags, however these are computed."""
        for key, value in self.tags.items():
            yield from ((kind, {"key": key, "value": value}) for kind in ("tag", "snapshot_tag"))
            if build.type != "amazon-chroot":
                yield "run_tag", {"key": key, "value": value}
            if build.type.startswith("amazon-ebs"):
                yield "run_volume_tag", {"name": key, "value": value}
        if build.type != "amazon-chroot":
            yield "run_tag", {"key": BUILDER_TAG, "value": self.run_id}


@contextmanager
def private_copy(argument: Path, changes: Changes) -> Iterator[Path]:
    """Yield the copy of a file or directory for Packer's command line. Raise PackerError if it is not as intended."""
    outline = Outline.read(argument)
    _edit(outline, changes)
    _place(outline, changes)
    changes.inbound.write(outline)
    drop_plugins(outline, changes.built_in)
    set_user(outline, changes.ansible_user)
    with written(outline) as copy:
        if wrong := list(_unlike(Outline.read(copy), changes, len(outline.builds))):
            raise PackerError(
                f"{argument} could not be rewritten for the run ({'; '.join(wrong)}); "
                f"--nomad-allow-outside {AS_IT_IS} builds it as it is"
            )
        yield copy


@contextmanager
def written(outline: Outline) -> Iterator[Path]:
    """Yield a temporary copy of an edited template for Packer's command line; errors name the user's own files."""
    argument, folder = outline.argument, outline.folder
    with scratch_folder() as root:
        inside = _mirror(folder.resolve(), root, {path.name for path in outline.files})
        for path, file in outline.files.items():
            with (inside / path.name).open("xb") as copy:  # never through a link
                copy.write(_edited(file, folder).encode())
        try:
            yield inside if argument.is_dir() else inside / argument.name
        except PackerError as error:
            renamed = PackerError(str(error).replace(str(root), ""))
            renamed.cause, renamed.log = error.cause.replace(str(root), ""), error.log.replace(str(root), "")
            raise renamed from None


def _edited(file: Block, folder: Path) -> str:
    """Return the text of a file with all edits, in which the template's own directory is still the user's."""
    text = file.source.edited({"path.root": str(folder)})
    return _TEMPLATE_DIR.sub(lambda _: json.dumps(str(folder))[1:-1], text) if text.startswith("{") else text


def drop_plugins(outline: Outline, names: Collection[str]) -> None:
    """Take plugins out of `required_plugins`, so that Packer uses its built-in ones."""
    for block in required_plugins(outline):
        for name in names:
            block.source.remove(name)


def _numbered(outline: Outline) -> Iterator[tuple[Build, int]]:
    """Yield each build of an AMI, with the number of its source."""
    sources: list[Block] = []
    for build in (one for one in outline.builds if one.type in AMI_BUILDERS):
        if build.blocks[0] not in sources:
            sources.append(build.blocks[0])
        yield build, sources.index(build.blocks[0]) + 1


def _edit(outline: Outline, changes: Changes) -> None:
    """Change every source, also of builds that are not chosen, so that a wrong guess at the choice does no harm."""
    first: dict[int, Build] = {}
    for build, number in _numbered(outline):
        is_first = first.setdefault(number, build) is build
        own = changes.settings(build, number)
        for block in build.blocks[0 if is_first else 1 :]:
            for key in list(block.keys()):
                if key in own or changes.removes(build, key):
                    block.source.remove(key)
        if is_first:
            for key, value in own.items():
                build.blocks[0].source.add(key, value)
            for key, tag in changes.tag_blocks(build):
                build.blocks[0].source.add(key, tag)
    for step in outline.loaded:
        if step.type == "amazon-ami" and step.block:
            own = changes.endpoint(step.block.keys())
            for key in {*own, *(key for key in ACCESS if key not in changes.allowed)}:
                step.block.source.remove(key)
            for key, value in own.items():
                step.block.source.add(key, value)


def _place(outline: Outline, changes: Changes) -> None:
    """Set the network in the innermost block of each build, since builds with other networks may share its source."""
    placed: list[Block] = []
    for index, settings in changes.networks.items():
        blocks = outline.builds[index].blocks
        if any(blocks[-1] is block for block in placed):
            continue
        placed.append(blocks[-1])
        for key, value in settings.items():
            for block in blocks:
                block.source.remove(key)
            blocks[-1].source.add(key, value)


def _unlike(copy: Outline, changes: Changes, builds: int) -> Iterator[str]:
    """Yield how the copy, parsed again, differs from what was intended."""
    yield from copy.unread
    if len(copy.builds) != builds:
        yield f"found {len(copy.builds)} builds, expected {builds}"
        return
    for index, settings in changes.networks.items():
        build = copy.builds[index]
        yield from (f"{key} of {build.names[0]}" for key, value in settings.items() if build.value(key) != value)
    for build, blocks in changes.inbound.by_source(copy):
        if build.value(CIDRS) != blocks:
            yield f"{CIDRS} of {build.names[0]}"
    for build, number in _numbered(copy):
        own, tags = changes.settings(build, number), dict(changes.tag_blocks(build))
        kept = [key for key in build.keys() if changes.removes(build, key) and key not in {*own, *tags}]  # noqa: SIM118
        unset = [key for key, value in own.items() if build.value(key) != value and key != "custom_endpoint_ec2"]
        untagged = [key for key in tags if changes.run_id not in build.blocks[0].text(key)]
        yield from (f"{key} of {build.names[0]}" for key in (*kept, *unset, *untagged))


def _mirror(folder: Path, root: Path, without: Collection[str]) -> Path:
    """Rebuild the path to a directory below `root`, with links to everything beside it, and return it.

    Functions such as file("../a") start at the template's directory, so they find the user's files.
    """
    inside = root / folder.relative_to(folder.anchor)
    inside.mkdir(parents=True, exist_ok=True)
    for real in (folder, *folder.parents):
        with suppress(PermissionError):  # a parent that cannot be listed
            for entry in real.iterdir():
                if entry not in (folder, *folder.parents) and not (real == folder and entry.name in without):
                    (root / entry.relative_to(entry.anchor)).symlink_to(entry)
    return inside
