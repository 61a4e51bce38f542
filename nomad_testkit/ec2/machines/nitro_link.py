"""A host's first network interface under the name that it has on the Nitro hypervisor."""

from __future__ import annotations

from nomad_testkit.ec2.vpc.network import HostLink


class NitroLink(HostLink):
    """A link that is ens5 on its host. An alternative name would not do: Go programs, such as Nomad, see none."""

    @property
    def name(self) -> str:
        return "ens5"

    def _routes(self, prefix: int, gateway: str) -> tuple[str, ...]:
        return tuple(command.replace("dev eth0", f"dev {self.name}") for command in super()._routes(prefix, gateway))
