"""A network without a way out, whose internet is one web site under every name."""

import ctypes
import os
import re
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any

from dnslib import QTYPE, RCODE, RR, A, DNSRecord
from dnslib.server import DNSLogger, DNSServer

from nomad_testkit.ec2.machines.syscalls import closing_fd, enter_network
from nomad_testkit.ec2.vpc.network import ip_commands
from support.fakes.local_server import QuietHandler

SITE = "198.51.100.10"
_CLONE_NEWNET = 0x40000000


class _Names:
    def resolve(self, request: DNSRecord, handler: Any) -> DNSRecord:
        reply = request.reply()
        if not str(request.q.qname).endswith((".example.net.", ".amazonaws.com.")):
            reply.header.rcode = RCODE.NXDOMAIN
        elif request.q.qtype == QTYPE.A:
            reply.add_answer(RR(request.q.qname, QTYPE.A, rdata=A(SITE)))
        return reply


@contextmanager
def closed_internet() -> Iterator[list[str]]:
    """Move this thread, and what it starts, into that network; yield the paths that the site is asked for."""
    paths: list[str] = []

    class Site(QuietHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            self.answer(200, b"served\n")

    resolver = re.findall(r"(?m)^nameserver\s+([\d.]+)\s*$", Path("/etc/resolv.conf").read_text())[0]
    with closing_fd(os.open("/proc/thread-self/ns/net", os.O_RDONLY)) as own, ExitStack() as undo:
        assert ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        undo.callback(enter_network, Path(f"/proc/self/fd/{own}"))
        # Routes, and no addresses: hosts never reach an address of the machine.
        ip_commands("link set lo up", *(f"route replace local {address} dev lo" for address in (SITE, resolver)))
        names = DNSServer(_Names(), address=resolver, logger=DNSLogger(logf=lambda _: None)).server
        for server in (names, ThreadingHTTPServer((SITE, 80), Site)):
            undo.enter_context(server)
            threading.Thread(target=server.serve_forever, daemon=True).start()
            undo.callback(server.shutdown)
        yield paths
