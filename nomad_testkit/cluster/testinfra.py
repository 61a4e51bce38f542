"""pytest-testinfra over our own SSH: the same connection, key and time-outs as every other command on a host."""

# testinfra has no annotations that mypy could follow.
# mypy: disallow-subclassing-any=False

from typing import Any, ClassVar

from testinfra.backend.base import BaseBackend
from testinfra.host import Host
lazy from testinfra.backend.base import CommandResult

lazy from nomad_testkit.ssh import SshConnection


class SshBackend(BaseBackend):
    """Runs testinfra's commands, with the usual time-out. Raises HostError if the connection is lost."""

    NAME: ClassVar[str] = "nomad-testkit"

    def __init__(self, ssh: SshConnection) -> None:
        super().__init__(ssh.address)
        self._ssh = ssh

    def run(self, command: str, *args: str, **kwargs: Any) -> CommandResult:
        """Run one command with quoted `args`; testinfra itself checks the status."""
        line = self.get_command(command, *args)
        done = self._ssh.run(line, check=False)
        return self.result(done.status, self.encode(line), done.stdout, done.stderr)


def testinfra_host(ssh: SshConnection) -> Host:
    """Return testinfra's view of the host at the other end; it connects on first use."""
    host = Host(SshBackend(ssh))
    host.backend.set_host(host)
    return host
