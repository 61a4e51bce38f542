"""HTTP requests to a cluster's load balancers and DNS records, which only the embedded EC2's own resolver knows."""

import ipaddress
import ssl
from typing import Any
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter
lazy from dnslib import QTYPE, DNSRecord

from nomad_testkit.ec2.vpc.names import is_api_name
from nomad_testkit.ec2.vpc.network import RESOLVER_ADDRESSES, VPC
from nomad_testkit.targets.embedded.target import EmbeddedTarget
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.ec2.handle import EmbeddedEc2

_TIMEOUT = 30.0


def http_session(cluster: Cluster) -> requests.Session:
    """Return a session that reaches the cluster's load balancers by their names, and by those of Route 53.

    On AWS it is an ordinary session. On the embedded target it asks the cloud's resolver first, and also trusts the
    certificates that the cloud's ACM issues.

    >>> http_session(cluster).get(cluster.outputs["nomad_url"] + "/v1/status/leader", timeout=10)  # doctest: +SKIP
    """
    session = requests.Session()
    if (ec2 := _cloud(cluster)) is not None:
        adapter = _CloudAdapter(ec2)
        session.mount("http://", adapter)
        session.mount("https://", adapter)
    return session


def resolve(cluster: Cluster, name: str) -> str:
    """Return what this machine connects to for a DNS name of the cluster: on AWS the name, otherwise its address."""
    ec2 = _cloud(cluster)
    return (ec2 and _address(ec2, name)) or name


def _cloud(cluster: Cluster) -> EmbeddedEc2 | None:
    return cluster.target.ec2 if isinstance(cluster.target, EmbeddedTarget) else None


def _address(ec2: EmbeddedEc2, name: str) -> str | None:
    """Return this machine's address for a name; None unless it leads into the cloud."""
    resolver = ec2.public_address(RESOLVER_ADDRESSES[1])
    reply = DNSRecord.parse(DNSRecord.question(name).send(resolver, tcp=True, timeout=_TIMEOUT))
    found = [str(record.rdata) for record in reply.rr if record.rtype == QTYPE.A]
    addresses = [ec2.public_address(one) if ipaddress.IPv4Address(one) in VPC else one for one in found]
    return next((address for address in addresses if address.split(".")[:2] == resolver.split(".")[:2]), None)


class _CloudAdapter(HTTPAdapter):
    """Connects to the address that the cloud has for a name; the Host header and TLS keep the name."""

    def __init__(self, ec2: EmbeddedEc2) -> None:
        super().__init__()
        self._ec2 = ec2

    def send(self, request: requests.PreparedRequest, *args: Any, **kwargs: Any) -> requests.Response:
        url = urlsplit(str(request.url))
        try:
            address = _address(self._ec2, url.hostname or "")
        except OSError as error:
            raise requests.ConnectionError(f"the embedded EC2 did not resolve {url.hostname}: {error}") from error
        if address is None and is_api_name(url.hostname or ""):  # it must not reach AWS
            raise requests.ConnectionError(f"the embedded EC2 has no address for {url.hostname}")
        if address is None:
            return super().send(request, *args, **kwargs)
        sent = request.copy()  # the session builds redirects from the original
        sent.headers.setdefault("Host", url.netloc.rpartition("@")[2])
        vars(sent)["cloud_address"] = address
        response = super().send(sent, *args, **{**kwargs, "proxies": {}})  # no proxy reaches the cloud
        response.request = request
        return response

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        where, options = super().build_connection_pool_key_attributes(request, verify, cert)
        if (address := vars(request).get("cloud_address")) is None:
            return where, options
        tls: dict[str, Any] = {"server_hostname": where["host"]} if where["scheme"] == "https" else {}
        if tls and verify:  # urllib3 adds the authorities of `verify`
            tls["ssl_context"] = ssl.create_default_context(cadata=self._ec2.certificate())
        return {**where, "host": address}, {**options, **tls}
