"""Get a Consul or Nomad binary: from the user, the cache, the official release, or a build with Go."""

from nomad_testkit.downloads.agents.binary import Agent, AgentName, Source, identify
from nomad_testkit.downloads.agents.sources import get_agent, get_agents, missing_agents, preflight

__all__ = ["Agent", "AgentName", "Source", "get_agent", "get_agents", "identify", "missing_agents", "preflight"]
