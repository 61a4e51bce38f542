"""Throw-away certificate authorities, one for each cloud and one for each encrypted cluster."""

import functools
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

lazy import trustme
lazy from trustme import LeafCert

_CERTIFICATES = 256  # kept at a time: a host may ask for any number of names
_LONGEST_COMMON_NAME = 64


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate and its private key, both as PEM."""

    cert_pem: str
    key_pem: str = field(repr=False)


class CertificateAuthority:
    """A throw-away certificate authority, whose key never leaves this process.

    Its certificates do not expire, so a cluster that is kept for weeks still accepts new hosts. They are valid for both
    TLS servers and clients, since agents are both.

    >>> CertificateAuthority("example CA").cert_pem.splitlines()[0]
    '-----BEGIN CERTIFICATE-----'
    """

    def __init__(self, name: str) -> None:

        self._ca = trustme.CA(path_length=0, organization_name=name)
        self.cert_pem = self._ca.cert_pem.bytes().decode()
        """The certificate that clients have to trust."""

    def leaf(self, names: Sequence[str], addresses: Sequence[str] = ()) -> LeafCert:
        """Issue a certificate for DNS names and IP addresses; the first name is its common name, too."""
        # The names of buckets, such as Amazon Linux's repositories, can be longer than a common name.
        return self._ca.issue_cert(*names, *dict.fromkeys(addresses), common_name=names[0][-_LONGEST_COMMON_NAME:])

    def server_context(
        self, names: Sequence[str], further: Callable[[str], bool] = lambda name: False
    ) -> ssl.SSLContext:
        """Make a TLS server context with a certificate for these DNS names.

        A client that asks for another name gets a certificate for it if `further` accepts the name.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        # ssl loads a key only from a file; trustme makes one that only its owner can read, and deletes it.
        self.leaf(names).configure_cert(context)
        contexts = functools.lru_cache(maxsize=_CERTIFICATES)(lambda name: self.server_context([name]))

        def select(connection: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
            if name and further(name.lower()):
                connection.context = contexts(name.lower())

        context.sni_callback = select
        return context

    def issue(self, names: Sequence[str], addresses: Sequence[str] = ()) -> Certificate:
        """Issue a certificate for DNS names and IP addresses, as PEM."""
        leaf = self.leaf(names, addresses)
        return Certificate(leaf.cert_chain_pems[0].bytes().decode(), leaf.private_key_pem.bytes().decode())
