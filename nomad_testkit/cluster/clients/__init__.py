"""The classes of `cluster.nomad` and `cluster.consul`, for users to import."""

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import NomadClient

__all__ = ["ConsulClient", "NomadClient"]
