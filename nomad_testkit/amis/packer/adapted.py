"""A template that is built without the guard: on the embedded target, or with the consent to build it as it is."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace

from nomad_testkit.amis.packer.ansible import set_user
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.guard import refuse
from nomad_testkit.amis.packer.inbound import BuildInbound
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.private_copy import drop_plugins, written
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.amis.packer.substitutes import substitute
from nomad_testkit.redaction import KnownSecrets, redact
from nomad_testkit.targets.base import Target


@dataclass(frozen=True)
class Adapted:
    """The changes that a template needs for its Packer, and for the embedded EC2."""

    edited: Outline | None
    """None if it needs none."""
    substitutions: tuple[str, ...] = ()

    @classmethod
    def of(cls, template: Template, choice: Choice, embedded: Target | None = None, ansible_user: str = "") -> Adapted:
        """Work out the changes for a template with its values; only an embedded target gets substitutes."""
        outline, lines = Outline.read(template.argument(choice.binary.version)), []
        if embedded:
            values = outline.values(template)
            sensitive = KnownSecrets(
                text for name in outline.sensitive for text in values.texts(values.variables[name])
            )
            lines = substitute(outline, template.only, values, embedded)
            lines = [redact(sensitive.hide(template.secrets.hide(line))) for line in lines]
        drop_plugins(outline, choice.built_in)
        set_user(outline, ansible_user)
        return cls(outline if lines or choice.built_in or ansible_user else None, tuple(lines))

    @classmethod
    def in_account(
        cls, template: Template, choice: Choice, target: Target, ansible_user: str, *, allow_anywhere: bool
    ) -> Adapted:
        """Work out the changes in an account, where even this consent opens no port. Raise UsageError."""
        outline = Outline.read(template.argument(choice.binary.version))
        inbound = BuildInbound.of(outline, template.only, outline.values(template), target, {})
        if not allow_anywhere:
            refuse(template.path, inbound.refusals, ())
        if outline.unread:
            return cls.of(template, choice, ansible_user=ansible_user)
        inbound.write(outline)
        drop_plugins(outline, choice.built_in)
        set_user(outline, ansible_user)
        return cls(outline, tuple(inbound.substitutions))

    @contextmanager
    def copy(self, template: Template, tags: Mapping[str, str] | None = None) -> Iterator[Template]:
        """Yield the template to build. Unlike the copy of `Checked`, it gets no tags."""
        if self.edited is None:
            yield template
            return
        with written(self.edited) as copy:
            yield replace(template, path=copy)
