"""DHCP for one link (RFC 2131), for hosts that configure their own network."""

import contextlib
import ipaddress
import socket
import struct
import threading

from nomad_testkit.ec2.vpc.network import RESOLVER_ADDRESSES, HostLink

_SERVER_PORT, _CLIENT_PORT = 67, 68
_OPTIONS_AT = 240
_PAD, _MASK, _ROUTER, _DNS, _HOSTNAME, _DOMAIN, _LEASE, _KIND, _SERVER, _END = 0, 1, 3, 6, 12, 15, 51, 53, 54, 255
_RESPONSES = {b"\1": b"\2", b"\3": b"\5"}
"""An offer for a discovery, an acknowledgement for a request."""
_LEASE_SECONDS = 7 * 24 * 3600
_IP_PKTINFO = 8


class DhcpServer:
    """Serves a link until `close`."""

    def __init__(self, link: HostLink, hostname: str, domain: str) -> None:
        self._link, self._hostname, self._domain = link, hostname, domain
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.device.encode())
        self._socket.bind(("", _SERVER_PORT))
        self._is_closed = False
        threading.Thread(target=self._serve, name=f"DHCP on {link.device}", daemon=True).start()

    def _serve(self) -> None:
        source = [(socket.IPPROTO_IP, _IP_PKTINFO, struct.pack("I4s4s", 0, self._link.gateway.packed, bytes(4)))]
        with self._socket:
            while not self._is_closed:
                with contextlib.suppress(OSError):  # the host has ended
                    if reply := response(self._socket.recv(2048), self._link, self._hostname, self._domain):
                        self._socket.sendmsg([reply], source, 0, ("255.255.255.255", _CLIENT_PORT))

    def close(self) -> None:
        """Stop serving."""
        self._is_closed = True
        with contextlib.suppress(OSError):  # it is not connected, but wakes the thread all the same
            self._socket.shutdown(socket.SHUT_RDWR)


def response(request: bytes, link: HostLink, hostname: str, domain: str) -> bytes | None:
    """Return the response to a client's message; None if it needs none."""
    kind = _RESPONSES.get(_options(request).get(_KIND, b""))
    if kind is None:
        return None
    options = {
        _KIND: kind,
        _SERVER: link.gateway.packed,
        _LEASE: struct.pack(">I", _LEASE_SECONDS),
        _MASK: ipaddress.IPv4Network(link.subnet).netmask.packed,
        _ROUTER: link.gateway.packed,
        _DNS: socket.inet_aton(RESOLVER_ADDRESSES[-1]),
        _HOSTNAME: hostname.encode(),
        _DOMAIN: domain.encode(),
    }
    # The request with its transaction and hardware address, as a reply that has the client's address.
    message = bytearray(request[:_OPTIONS_AT])
    message[0] = 2
    message[16:20] = socket.inet_aton(link.private_ip)
    for code, value in options.items():
        message += bytes([code, len(value)]) + value
    message.append(_END)
    return bytes(message).ljust(300, b"\0")


def _options(message: bytes) -> dict[int, bytes]:
    options, at = {}, _OPTIONS_AT
    while at + 1 < len(message) and message[at] != _END:
        if message[at] == _PAD:
            at += 1
            continue
        length = message[at + 1]
        options[message[at]] = message[at + 2 : at + 2 + length]
        at += 2 + length
    return options
