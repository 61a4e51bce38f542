"""Install HAProxy when a cloud gets its first load balancer.

The warden does it for the cloud, which has no way to a mirror, and whose end would kill dpkg halfway.
"""

import contextlib
import os
import socket
import sys
import threading
from collections.abc import Mapping

from nomad_testkit import programs
from nomad_testkit.errors import Ec2Error, TestkitError

_INSTALL = ("-m", "nomad_testkit.setup", "--install", "haproxy")
_PROXIES = ("http_proxy", "https_proxy", "no_proxy", "ssl_cert_file", "ssl_cert_dir")
_DONE = b"installed"
_LONGEST = 1 << 16


def start_installer(variables: Mapping[str, str]) -> socket.socket:
    """Serve in a thread of the warden, with the proxies in `variables`; return the socket for `Installer`."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)

    proxies = {name: value for name, value in variables.items() if name.lower() in _PROXIES}

    def serve() -> None:
        with ours, contextlib.suppress(OSError):  # the cloud has ended
            while ours.recv(1):
                try:
                    programs.run(sys.executable, *_INSTALL, env={**os.environ, **proxies})
                except TestkitError as error:
                    ours.send(str(error).encode()[-_LONGEST:])
                else:
                    ours.send(_DONE)

    threading.Thread(target=serve, name="installer", daemon=True).start()
    return theirs


class Installer:
    """The cloud's connection to its warden."""

    def __init__(self, warden: socket.socket) -> None:
        self._warden = warden
        self._lock = threading.Lock()

    def require_haproxy(self) -> None:
        """Wait until this machine has HAProxy. Raises Ec2Error if it cannot be installed."""
        with self._lock:
            if programs.find("haproxy"):
                return
            self._warden.send(b"?")
            response = self._warden.recv(_LONGEST)
        if response != _DONE:
            raise Ec2Error(
                "load balancers of the embedded EC2 need HAProxy, which could not be installed; run "
                f"`nomad-testkit doctor --fix --optional`, or install it yourself: {response.decode(errors='replace')}"
            )
