"""What Packer's provisioner `ansible` needs on this machine: its programs, a user, and an ssh that fits its proxy."""

import os
import shlex
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from nomad_testkit import programs
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import FIRST_WITHOUT_PLUGINS, Template
from nomad_testkit.errors import Requirement
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.files.scripts import script
from nomad_testkit.hcl.blocks import UNKNOWN, Block

PLAYBOOK = "ansible-playbook"


@dataclass(frozen=True)
class Ansible:
    """The provisioners `ansible` of the chosen builds. `ansible-local` runs on the instance, and needs nothing here."""

    commands: tuple[str, ...] = ()
    """The programs that they run, as far as the template tells."""
    uses_proxy: bool = False
    user: str = ""
    """The user to specify for those that have none; empty if Packer's default works."""

    @classmethod
    def of(cls, outline: Outline, template: Template) -> Ansible:
        """Read a template with its values. Raise ExampleError for a damaged var file."""
        blocks = _provisioners(outline, template.only)
        if not blocks:
            return cls()
        values = outline.values(template)
        commands = [text for block in blocks for text in values.texts(block.value("command")) or [PLAYBOOK]]
        uses_proxy = any(values.of(block.value("use_proxy")) not in (False, "false") for block in blocks)
        # The default is the user who runs Packer. Through the proxy, commands run as ssh_username in any case. If
        # Ansible believes that it is root, it skips `become` and writes to /root.
        needs_user = os.geteuid() == 0 and uses_proxy and any(map(_has_default_user, blocks))
        user = outline.login(template) if needs_user else ""
        return cls(tuple(dict.fromkeys(one for one in commands if UNKNOWN not in one)), uses_proxy, user)

    def requirements(self) -> list[Requirement]:
        """Look for the programs in PATH. A command with a directory is the team's script, which Packer checks."""
        found = []
        for name in (command for command in self.commands if os.sep not in command):
            what = f"{name} (the template's provisioner `ansible`)"
            remedy = "`pip install ansible`, and put it in PATH" if name == PLAYBOOK else "put it in PATH"
            place = shutil.which(name)
            found.append(Requirement.met(what, place) if place else Requirement(what, remedy))
        if self.commands:
            found.append(programs.requirement("ssh", purpose="the template's provisioner `ansible`"))
        return found

    def substitutions(self) -> list[str]:
        """Return a line for the user, if the run specifies one."""
        if not self.user:
            return []
        return [f"Ansible logs in as {self.user}: its provisioner specifies no user, and Packer's default here is root"]

    @contextmanager
    def environment(self, packer_version: tuple[int, ...], given: Mapping[str, str]) -> Iterator[dict[str, str]]:
        """Yield the variables by which Ansible reaches the proxy of a Packer with a built-in plugin.

        That proxy signs only with SHA-1, which OpenSSH 8.8 turned off. Wrappers in PATH turn it on again, because each
        of Ansible's own settings for this would replace the team's.
        """
        if not self.uses_proxy or packer_version >= FIRST_WITHOUT_PLUGINS:
            yield {}
            return
        path = given.get("PATH", os.defpath)
        with scratch_folder() as folder:
            for name in ("ssh", "scp", "sftp"):
                if program := shutil.which(name, path=path):
                    wrapper = folder / name
                    head = f"#!/bin/sh\nprogram={shlex.quote(program)}\n"
                    wrapper.write_text(head + script(__file__, "ssh_wrapper.sh"))
                    wrapper.chmod(0o700)
            yield {"PATH": os.pathsep.join([str(folder), path])}


def set_user(outline: Outline, user: str) -> None:
    """Edit a template, so that the provisioners without a user have this one."""
    if user:
        for block in filter(_has_default_user, _provisioners(outline, "")):
            block.source.add("user", user)


def _provisioners(outline: Outline, only: str) -> list[Block]:
    """List the provisioners of the builds that -only may select, each once."""
    found: list[Block] = []
    for build in (one for one in outline.builds if one.may_match(only)):
        for step in build.steps:
            is_ansible = (step.kind, step.type) == ("provisioner", "ansible")
            if is_ansible and step.block and step.block not in found and _runs_in(step.block, build.names):
                found.append(step.block)
    return found


def _runs_in(block: Block, names: tuple[str, ...]) -> bool:
    """Return whether `only` and `except` let a provisioner run in a build; in doubt they do."""
    only, excepted = block.value("only"), block.value("except")
    if isinstance(excepted, list) and any(name in excepted for name in names):
        return False
    if not isinstance(only, list) or not only or any("{" in str(name) for name in only):
        return True
    return any(name in only for name in names)


def _has_default_user(block: Block) -> bool:
    return not {"user", "inventory_file"} & block.keys().keys()
