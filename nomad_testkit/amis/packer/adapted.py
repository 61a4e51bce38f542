"""The copy of a template that a run builds where the guard does not apply."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.private_copy import drop_plugins, written
from nomad_testkit.amis.packer.program import Template


@contextmanager
def adapted(template: Template, choice: Choice) -> Iterator[Template]:
    """Yield the template, or a copy if it needs changes."""
    if not choice.replaced:
        yield template
        return
    outline = Outline.read(template.argument(choice.binary.version))
    drop_plugins(outline, [plugin.name for plugin in choice.replaced])
    with written(outline) as copy:
        yield replace(template, path=copy)
