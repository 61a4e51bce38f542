"""DNS questions to a given server, such as a Consul agent, without this machine's resolver."""

import socket
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

import dnslib

from nomad_testkit.errors import AgentApiError

DNS_TIMEOUT = 3.0


@dataclass(frozen=True, slots=True)
class DnsAnswer:
    """A DNS server's answer: the code, such as NOERROR or NXDOMAIN, and the values of the type asked for."""

    code: str
    values: tuple[str, ...]
    """Addresses for A and AAAA; ``port target`` for SRV."""


def ask(
    address: str,
    port: int,
    name: str,
    kind: Literal["A", "AAAA", "SRV"] = "A",
    *,
    tcp: bool = False,
    timeout: float = DNS_TIMEOUT,
    dial: Callable[[str, int], socket.socket] | None = None,
) -> DnsAnswer:
    """Ask the server at `address` and `port`; over TCP the answer is always complete.

    `dial` opens the TCP connection, for a server that this machine cannot reach directly.

    Raises AgentApiError if there is no answer, or one that is no DNS message.

    >>> ask("127.31.16.5", 8600, "consul.service.consul")  # doctest: +SKIP
    DnsAnswer(code='NOERROR', values=('172.31.16.5', '172.31.32.5', '172.31.48.5'))
    """
    question = dnslib.DNSRecord.question(name, kind)
    where = f"dns://{address}:{port}/{name}"
    try:
        if tcp or dial:
            with dial(address, port) if dial else socket.create_connection((address, port), timeout) as stream:
                stream.settimeout(timeout)
                packet = _exchange(stream, question.pack())
        else:
            packet = question.send(address, port, timeout=timeout, ipv6=":" in address)
        record = dnslib.DNSRecord.parse(packet)
    except TimeoutError as error:
        raise AgentApiError("DNS", where, None, f"no answer within {timeout:.0f} s") from error
    except (OSError, dnslib.DNSError) as error:
        raise AgentApiError("DNS", where, None, str(error) or type(error).__name__) from error
    if record.header.id != question.header.id:
        raise AgentApiError("DNS", where, None, "the answer is to another question")
    values = [_value(entry) for entry in record.rr if dnslib.QTYPE[entry.rtype] == kind]
    return DnsAnswer(str(dnslib.RCODE[record.header.rcode]), tuple(sorted(values)))


def _exchange(stream: socket.socket, query: bytes) -> bytes:
    """Send a message and read the response; over TCP each follows its length."""
    stream.sendall(struct.pack("!H", len(query)) + query)
    with stream.makefile("rb") as response:
        if len(length := response.read(2)) < 2:
            raise ConnectionError("the connection was closed without an answer")
        return response.read(struct.unpack("!H", length)[0])


def _value(entry: dnslib.RR) -> str:
    if dnslib.QTYPE[entry.rtype] == "SRV":
        return f"{entry.rdata.port} {str(entry.rdata.target).rstrip('.')}"
    return str(entry.rdata)
