"""Keep tests without hosts from reaching any server but their own."""

import errno
import socket
from typing import Any

import pytest

OWN = ("127.0.0.", "localhost", "::1")
"""Where tests serve. The hosts of fakes are in 127.31.0.0/16, which may be that of somebody's real cloud."""


@pytest.fixture(autouse=True)
def only_own_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Refuse what a test sends to any other address, as a host would without agents."""
    for name in ("connect", "sendto"):
        send = getattr(socket.socket, name)

        def guarded(self: socket.socket, *given: Any, send: Any = send) -> Any:
            if self.family in (socket.AF_INET, socket.AF_INET6) and not str(given[-1][0]).startswith(OWN):
                raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
            return send(self, *given)

        monkeypatch.setattr(socket.socket, name, guarded)
