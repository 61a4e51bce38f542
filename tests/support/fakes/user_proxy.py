"""A user's own proxy, which connects nowhere: it records requests, and responds in place of every host."""

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from support.fakes.local_server import QuietHandler, serving


@dataclass
class UserProxy:
    """Its port, and each request that it has seen, with its Proxy-Authorization."""

    port: int = 0
    requests: list[tuple[str, str | None]] = field(default_factory=list)


@contextmanager
def user_proxy(
    content: bytes, *, hosts: ssl.SSLContext | None = None, tls: ssl.SSLContext | None = None
) -> Iterator[UserProxy]:
    """Serve `content` at every URL; `hosts` is the TLS context inside of tunnels, and `tls` the proxy's own."""
    proxy = UserProxy()

    class Handler(QuietHandler):
        def do_CONNECT(self) -> None:
            self.record()
            if hosts is None:
                self.answer(403, b"")
                return
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            with hosts.wrap_socket(self.connection.dup(), server_side=True) as inside:
                Handler(inside, self.client_address, self.server)
            self.close_connection = True

        def do_GET(self) -> None:
            self.record()
            self.answer(200, content + self.body())

        def do_HEAD(self) -> None:
            self.answer(200, b"")

        do_POST = do_GET

        def record(self) -> None:
            proxy.requests.append((f"{self.command} {self.path}", self.headers["Proxy-Authorization"]))

    with serving(Handler, tls) as proxy.port:
        yield proxy
