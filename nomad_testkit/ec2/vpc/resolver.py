"""The VPC's DNS server: it resolves the cloud's own names, and without egress answers NXDOMAIN to all others.

At boot, cloud-init looks up names that must not exist, to detect a resolver that redirects. An immediate answer keeps
the boot short.
"""

import logging
import re
import threading
from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from dnslib import PTR, QTYPE, RCODE, RR, A, DNSLabel, DNSRecord
from dnslib.server import DNSHandler, DNSLogger, DNSServer

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.spec import InstanceView
from nomad_testkit.ec2.vpc.names import api_domains, is_api_name, private_domain, public_domain
from nomad_testkit.ec2.vpc.network import API_ADDRESS, METADATA_ADDRESS
from nomad_testkit.errors import Ec2Error

log = logging.getLogger(__name__)

_TTL = 5  # another instance may soon have the address
_REVERSE = ".in-addr.arpa"
_OWN = (".internal", _REVERSE)
_PROBES = re.compile(r"[^.]*|(.*\.)?(example\.com|invalid)|checkpoint-api\.hashicorp\.com")
"""Names that hosts look up by themselves: cloud-init to detect a redirecting resolver, agents to find new versions."""
_IDLE = 10.0  # seconds that a TCP client may take to send its query
_LONGEST_CHAIN = 8  # of aliases and CNAMEs
ALIAS = "alias of "
"""Before the type of a record that has the values of another name."""


class Record(NamedTuple):
    """The type and the value of a DNS record, as in a zone file."""

    type: str
    value: str


class Resolver:
    """Answers DNS queries over UDP and TCP.

    `lookup` returns the running instance with a private or public address. The resolver at the address `upstream`
    answers for names outside the cloud, but never for those of AWS. `sites` are names that the API's address serves
    too. `unresolved` gets the address of each host that looks up a name which only the internet has, and the name.
    `records` returns the records of load balancers and Route 53 for a name and the address of a client: none for a name
    that must not exist, and None for one that they do not decide. `is_registry` accepts the names of container
    registries, which are sites too. `may_leave` accepts the addresses of the clients for which `upstream` is asked.
    """

    def __init__(
        self,
        region: str,
        lookup: Callable[[str], InstanceView | None],
        upstream: str | None = None,
        sites: Collection[str] = (),
        unresolved: Callable[[str, str], None] = lambda address, name: None,
        records: Callable[[str, str], list[Record] | None] = lambda name, address: None,
        is_registry: Callable[[str], bool] = lambda name: False,
        may_leave: Callable[[str], bool] = lambda address: True,
    ) -> None:
        self._lookup, self._records = lookup, records
        self._upstream, self._unresolved, self._may_leave = upstream, unresolved, may_leave
        self._is_site: Callable[[str], bool] = lambda name: name in sites or is_registry(name)
        self._private = private_domain(region)
        self._public = public_domain(region)
        self._metadata = f"instance-data.{self._private}"
        self._servers: list[DNSServer] = []
        self.ports: list[int] = []
        """The port in use at each address."""

    def serve(self, addresses: Iterable[str], port: int = 53) -> None:
        """Serve these addresses in background threads; port 0 means any free port. Raises Ec2Error."""
        for address in addresses:
            try:
                # TCP first: of a free TCP port, the same number is most likely free for UDP too, but not the reverse.
                free = self._start(address, port, tcp=True)
                self._start(address, free, tcp=False)
                self.ports.append(free)
            except OSError as error:
                self.close()
                raise Ec2Error(f"the resolver cannot listen on {address} port {port}: {error}") from error

    def close(self) -> None:
        """Stop serving."""
        for server in self._servers:
            server.server.shutdown()
            server.server.server_close()
        self._servers.clear()
        self.ports.clear()

    def resolve(self, request: DNSRecord, handler: DNSHandler | None = None, depth: int = 0) -> DNSRecord:
        """Answer one query; dnslib calls this."""
        reply = request.reply()
        try:
            name = str(request.q.qname).rstrip(".").lower()
            outside = not self._is_site(name) and not f".{name}".endswith((*_OWN, *api_domains()))
            client = handler.client_address[0] if handler else ""
            records = self._records(name, client)
            # A private zone such as `internal` must not hide the names of hosts.
            if records or (records is not None and not name.endswith((self._private, _REVERSE))):
                self._fill_records(reply, records, lambda query: self.resolve(query, handler, depth + 1), depth)
                return reply
            if outside and self._upstream and self._may_leave(client):
                tcp = handler is not None and handler.protocol == "tcp"
                return DNSRecord.parse(request.send(self._upstream, tcp=tcp, timeout=_IDLE))
            self._fill(reply, name)
            if outside and handler is not None and request.q.qtype == QTYPE.A and not _PROBES.fullmatch(name):
                self._unresolved(client, name)
        except Exception as error:
            log_crash("its resolver", error)
            reply.header.rcode = RCODE.SERVFAIL
        return reply

    def _fill_records(
        self, reply: DNSRecord, records: list[Record], follow: Callable[[DNSRecord], DNSRecord], depth: int
    ) -> None:
        name, kind = reply.q.qname, QTYPE[reply.q.qtype]
        if not records or depth > _LONGEST_CHAIN:
            reply.header.rcode = RCODE.SERVFAIL if records else RCODE.NXDOMAIN
            return
        for record in [one for one in records if one.type == "CNAME"][:1] or records:
            if kind in (record.type, "ANY") or record.type == "CNAME":
                own = [] if record.type.startswith(ALIAS) else RR.fromZone(f". {_TTL} IN {record.type} {record.value}")
                reply.add_answer(*(RR(name, one.rtype, ttl=_TTL, rdata=one.rdata) for one in own))
            if record.type == f"{ALIAS}{kind}":
                found = [one for one in follow(DNSRecord.question(record.value, kind)).rr if one.rtype == reply.q.qtype]
                reply.add_answer(*(RR(name, one.rtype, ttl=_TTL, rdata=one.rdata) for one in found))
            elif record.type == "CNAME" != kind:
                further = follow(DNSRecord.question(record.value, kind))
                reply.add_answer(*further.rr)
                reply.header.rcode = further.header.rcode

    def _fill(self, reply: DNSRecord, name: str) -> None:
        reverse = name.endswith(_REVERSE)
        kind = QTYPE.PTR if reverse else QTYPE.A
        answer = self._name_of(name) if reverse else self._address_of(name)
        if answer is None:
            reply.header.rcode = RCODE.NXDOMAIN
        elif reply.q.qtype in (kind, QTYPE.ANY):
            reply.add_answer(RR(reply.q.qname, kind, ttl=_TTL, rdata=PTR(DNSLabel(answer)) if reverse else A(answer)))

    def _address_of(self, name: str) -> str | None:
        if name == self._metadata:
            return METADATA_ADDRESS
        # Also for services that this cloud lacks: no request of a host may go to AWS.
        if is_api_name(name) or self._is_site(name):
            return API_ADDRESS
        label, _, domain = name.partition(".")
        if domain == self._private and label.startswith("ip-"):
            address = label.removeprefix("ip-").replace("-", ".")
            view = self._lookup(address)
            return address if view and view.private_ip == address else None
        if domain == self._public and label.startswith("ec2-"):
            # Within a VPC, the public name of an instance resolves to its private address.
            view = self._lookup(label.removeprefix("ec2-").replace("-", "."))
            return view.private_ip if view and view.public_hostname == name else None
        return None

    def _name_of(self, name: str) -> str | None:
        view = self._lookup(".".join(reversed(name.removesuffix(_REVERSE).split("."))))
        return view.hostname if view else None

    def _start(self, address: str, port: int, *, tcp: bool) -> int:
        silent = DNSLogger(logf=lambda _: None)
        server = DNSServer(self, address=address, port=port, tcp=tcp, handler=_Handler, logger=silent)
        server.server.handle_error = _note_error
        self._servers.append(server)
        threading.Thread(
            target=server.server.serve_forever, name=f"resolver {address} {'tcp' if tcp else 'udp'}", daemon=True
        ).start()
        bound: int = server.server.server_address[1]
        return bound


class _Handler(DNSHandler):  # type: ignore[misc]
    def setup(self) -> None:
        if not isinstance(self.request, tuple):
            self.request.settimeout(_IDLE)


def _note_error(request: Any, client_address: Any) -> None:
    # The resolver has to survive whatever a host sends.
    log.debug("a query from %s could not be answered", client_address, exc_info=True)
