"""Choose the agents that this machine verifies and uploads to a build, so that its instance downloads nothing."""

import sys

from nomad_testkit.downloads.agents import Agent, get_agents
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import AgentSourceError, headline
from nomad_testkit.events import Progress
from nomad_testkit.settings import Settings
from nomad_testkit.targets.base import Target


def agents_to_upload(architecture: str | None, settings: Settings, target: Target, progress: Progress) -> list[Agent]:
    """Return the agents for a template that takes them, and whose variable `architecture` has this value.

    The `aws` target works from any machine. If this one cannot provide the agents, there are none, and the instance
    downloads them as with plain Packer. Raise AgentSourceError.
    """
    if not target.uploads_agents:
        return []
    if target.endpoint_url is not None:  # its hosts have this machine's architecture, and may lack the internet
        return get_agents(settings, progress=progress)
    why = "this machine is not known to run the binaries of the AMI's architecture"
    if sys.platform == "linux" and architecture == machine_architecture():
        try:
            return get_agents(settings, progress=progress)
        except AgentSourceError as error:
            if settings.consul_binary or settings.nomad_binary:
                raise
            why = headline(error)
    progress(f"the build instance downloads and verifies the official Consul and Nomad: {why}")
    return []
