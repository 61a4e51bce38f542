"""Serve the files of `sites/` by DNS, HTTP and HTTPS: `serve_sites.py ADDRESS`. Nothing is forwarded."""

import socket
import ssl
import subprocess
import sys
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
SITES = HERE / "sites"
REQUESTS = Path("/var/log/vendor-sites.log")


class Handler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    extensions_map = {"": "application/json", ".json": "application/json"}  # noqa: RUF012 (as in its base)

    def translate_path(self, path: str) -> str:
        self.directory = str(SITES / Path(self.headers["Host"]).name)
        return super().translate_path(path)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        with REQUESTS.open("a") as log:
            print(self.command, int(code), f"{self.headers['Host']}{self.path}", self.headers["User-Agent"], file=log)

    def log_message(self, format: str, *arguments: Any) -> None:
        """Leave the console to the user."""


def response(query: bytes, address: str) -> bytes:
    """Resolve the name of each site to the address, and no other name (RFC 1035, section 4.1)."""
    end, labels = 12, []
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode().lower())
        end += 1 + length
    exists = ".".join(labels) in {site.name for site in SITES.iterdir()}
    has_answer = exists and query[end + 1 : end + 3] == b"\0\1"
    header = query[:2] + bytes([0x81, 0x80 if exists else 0x83, 0, 1, 0, has_answer, 0, 0, 0, 0])
    answer = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(address) if has_answer else b""
    return header + query[12 : end + 5] + answer


def main(address: str) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(HERE / "sites.pem")
    plain, secure = (ThreadingHTTPServer((address, port), Handler, bind_and_activate=False) for port in (80, 443))
    for server in (plain, secure):
        server.socket.bind(server.server_address)  # its own way would look up its name
        server.server_activate()
    secure.socket = tls.wrap_socket(secure.socket, server_side=True, do_handshake_on_connect=False)
    for server in (plain, secure):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    with socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.bind((address, 53))
        subprocess.run(["systemd-notify", "--ready"], check=True)
        while True:
            query, peer = resolver.recvfrom(1500)
            resolver.sendto(response(query, address), peer)


if __name__ == "__main__":
    main(sys.argv[1])
