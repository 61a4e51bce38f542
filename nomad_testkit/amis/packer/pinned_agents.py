"""With cached releases, serve the versions of Consul and Nomad that a template's variables pin."""

from __future__ import annotations

import re

from nomad_testkit.amis.packer.inputs import TemplateInputs
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.downloads.agents.mirror import RELEASES, release_mirror
from nomad_testkit.downloads.agents.sources import get_agent, wanted
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import AgentSourceError, Ec2Error, headline
from nomad_testkit.events import Progress
from nomad_testkit.settings import Settings


def serve_pinned(
    outline: Outline, inputs: TemplateInputs, settings: Settings, ec2: EmbeddedEc2, progress: Progress
) -> frozenset[str]:
    """Add the pinned versions that can be had to a cloud's release site, and return their variables."""
    served = set()
    versions = _versions(outline, inputs)
    for agent, cached, binary in wanted(settings):
        setting = f"{agent}_version"
        is_overridden = (binary or settings.source(setting) != "default") and setting not in inputs.assigned
        for variable, version in versions.items():
            if not re.fullmatch(f"{agent}[_-]?version", variable, re.IGNORECASE):
                continue
            if version == cached or (variable == setting and is_overridden):
                continue
            try:
                pinned = get_agent(agent, version, progress=progress)
                ec2.extend_site(RELEASES, release_mirror([pinned], cache=Cache(), progress=progress))
            except (AgentSourceError, Ec2Error) as error:
                progress(f"the cached releases lack the template's {variable}: {headline(error)}")
            else:
                served.add(variable)
    return frozenset(served)


def _versions(outline: Outline, inputs: TemplateInputs) -> dict[str, str]:
    """Return the variables and locals whose value in this build is a version."""
    values = outline.values(inputs.template)
    computed = {name: values.text(value) for name, value in {**values.locals, **values.variables}.items()}
    texts = {**inputs.declared.variables, **computed}
    return {name: text for name, text in texts.items() if text and re.fullmatch(r"\d+\.\d+\.\d+[\w.+-]*", text)}
