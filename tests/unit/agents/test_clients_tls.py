"""The agents' clients over TLS: which servers they believe, and what they show them."""

import ssl
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.agents.clients.consul import ConsulClient
from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.errors import AgentApiError


@dataclass
class Tls:
    """A server with a certificate of `ca`, which demands one of its clients, and files of two authorities."""

    folder: Path
    port: int = 0
    asked: list[dict[str, str]] = field(default_factory=list)

    @property
    def address(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    def cert(self, name: str) -> tuple[str, str]:
        return str(self.folder / f"{name}.pem"), str(self.folder / f"{name}-key.pem")


@pytest.fixture
def tls(tmp_path: Path) -> Iterator[Tls]:
    made = Tls(tmp_path)
    for name in ("ours", "other"):
        ca = CertificateAuthority(name)
        (tmp_path / f"{name}-ca.pem").write_text(ca.cert_pem)
        issued = ca.issue(["localhost"], ["127.0.0.1"])
        (tmp_path / f"{name}.pem").write_text(issued.cert_pem)
        (tmp_path / f"{name}-key.pem").write_text(issued.key_pem)

    class Handler(QuietHandler):
        def do_GET(self) -> None:
            made.asked.append(dict(self.headers))
            self.answer(200, b'"x"', X_Consul_Index="1")

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=str(tmp_path / "ours-ca.pem"))
    context.load_cert_chain(*made.cert("ours"))
    context.verify_mode = ssl.CERT_REQUIRED
    with serving(Handler, context) as port:
        made.port = port
        yield made


Clients = list[NomadClient | ConsulClient]


def clients(tls: Tls, *, verify: str, cert: tuple[str, str] | None) -> Clients:
    how = {"verify": str(tls.folder / verify), "cert": cert}
    return [NomadClient(tls.address, "t1", **how), ConsulClient(tls.address, "t2", **how)]  # type: ignore[arg-type]


def test_a_certificate_may_be_for_another_name_than_the_address(tls: Tls) -> None:
    how: dict[str, Any] = {"verify": str(tls.folder / "ours-ca.pem"), "cert": tls.cert("ours")}
    with closing(NomadClient(tls.address, server_name="localhost", **how)) as client:
        assert client.leader() == "x"
    with (
        closing(NomadClient(tls.address, server_name="server.global.nomad", **how)) as client,
        pytest.raises(AgentApiError, match=r"server\.global\.nomad"),
    ):
        client.leader()


@pytest.mark.parametrize(
    ("ca", "shown", "said"),
    [("other", "ours", "certificate verify failed"), ("ours", "other", "not answer"), ("ours", None, "not answer")],
)
def test_another_ca_on_either_side_ends_in_an_error(tls: Tls, ca: str, shown: str | None, said: str) -> None:
    for client in clients(tls, verify=f"{ca}-ca.pem", cert=tls.cert(shown) if shown else None):
        with pytest.raises(AgentApiError, match=said) as caught:
            client.leader()
        assert caught.value.status is None
        client.close()
    assert tls.asked == []
