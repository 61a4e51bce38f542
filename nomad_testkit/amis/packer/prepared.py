"""Everything that precedes a build: the template's values, the guard, the choice of a Packer, and the changes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from nomad_testkit.amis.packer import program
from nomad_testkit.amis.packer.adapted import Adapted
from nomad_testkit.amis.packer.ansible import Ansible
from nomad_testkit.amis.packer.checked import FIRST_THAT_TAGS, Checked
from nomad_testkit.amis.packer.choice import Choice, choose
from nomad_testkit.amis.packer.guard import AS_IT_IS
from nomad_testkit.amis.packer.inputs import TemplateInputs
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import FIRST_WITH_PLUGINS, Template
from nomad_testkit.amis.packer.substitutes import open_variables
from nomad_testkit.amis.packer.uploads import agents_to_upload
from nomad_testkit.downloads.agents import Agent
from nomad_testkit.downloads.agents.age import report_age
from nomad_testkit.errors import MISSING, PreflightError
from nomad_testkit.events import Progress
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target, is_real_account
from nomad_testkit.targets.embedded.target import EmbeddedTarget


@dataclass(frozen=True)
class Prepared:
    """A template that is ready to be validated and built."""

    choice: Choice
    inputs: TemplateInputs
    agents: Sequence[Agent]
    """Those that the build uploads."""
    unnamed: Template
    """The template with all values but those of a run."""
    changes: Checked | Adapted
    ansible: Ansible

    @classmethod
    def of(
        cls,
        given: Template,
        settings: Settings,
        target: Target,
        environment: Mapping[str, str],
        progress: Progress,
        *,
        choose_build: bool,
        from_path: bool = True,
    ) -> Prepared:
        """Create nothing in the target. Raise PreflightError, UsageError and PackerError as `build.built` does."""
        allowed = settings.allow_outside or ()
        embedded = target if isinstance(target, EmbeddedTarget) else None
        is_guarded = is_real_account(target) and AS_IT_IS not in allowed
        outline, choice = Outline.read(given.argument(FIRST_WITH_PLUGINS)), None
        get_packer = partial(choose, given.path, progress, from_path=from_path)
        if is_guarded or not outline.unread:
            declared = outline.declarations()
        else:
            choice = get_packer()
            with target.in_place_of_aws() as more, Adapted.of(given, choice).copy(given) as readable:
                declared = program.inspect(choice.binary, readable, {**environment, **more})
            declared = replace(declared, files=list(outline.files), sensitive=outline.sensitive)
        inputs = TemplateInputs.of(given, declared, choose_build)
        if embedded:
            inputs = replace(inputs, offered=open_variables(outline, inputs.template.only, embedded))
        agents: Sequence[Agent] = []
        if inputs.takes_agents:
            values = outline.values(inputs.template)
            agents = agents_to_upload(values.text(values.variables.get("architecture")), settings, target, progress)
            report_age(settings, progress)
        unnamed = inputs.filled("", host_scripts()[0].parent, settings, target, agents)
        ansible = Ansible.of(outline, unnamed)
        anywhere = settings.aws_allow_anywhere
        if not is_guarded:
            _require(ansible)
            choice = choice or get_packer()
            if is_real_account(target):
                adapted = Adapted.in_account(unnamed, choice, target, ansible.user, allow_anywhere=anywhere)
            else:
                adapted = Adapted.of(unnamed, choice, embedded, ansible.user)
            return cls(choice, inputs, agents, unnamed, adapted, ansible)
        # The guard comes first, since choosing a Packer installs and runs the template's plugins.
        Checked.of(outline, unnamed, FIRST_THAT_TAGS, target, allowed, allow_anywhere=anywhere)
        _require(ansible)
        choice = get_packer()
        version = choice.binary.version
        outline = Outline.read(given.argument(version))
        checked = Checked.of(outline, unnamed, version, target, allowed, allow_anywhere=anywhere)
        checked = replace(checked, built_in=choice.built_in, ansible_user=ansible.user)
        return cls(choice, inputs, agents, unnamed, checked, ansible)

    @property
    def checked(self) -> Checked | None:
        """The guard's result; None where it does not apply."""
        return self.changes if isinstance(self.changes, Checked) else None

    def substitutions(self) -> list[str]:
        """Return a line for each plugin and each resource that something else stands in for."""
        return [
            *self.choice.substitutions(),
            *self.ansible.substitutions(),
            *self.changes.substitutions,
        ]

    def login(self) -> str:
        """Return the chosen build's `ssh_username`; empty if only Packer can tell."""
        return self._outline().login(self.unnamed)

    def source_names(self) -> list[str | None]:
        """List the names by which the chosen build looks up source AMIs, as `Outline.source_names` does."""
        return self._outline().source_names(self.unnamed)

    def _outline(self) -> Outline:
        return Outline.read(self.unnamed.argument(self.choice.binary.version))


def _require(ansible: Ansible) -> None:
    if missing := [one for one in ansible.requirements() if one.state == MISSING]:
        raise PreflightError(missing)
