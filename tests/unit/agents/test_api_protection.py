"""What an agent's configuration says of ACLs and TLS."""

import pytest

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.api_protection import Tls, has_acls, settings_of, tls_of

NOMAD = Agent("nomad", config_paths=("/c",), http_port=4646)
CONSUL = Agent("consul", config_paths=("/c",), https_port=8501)


def settings(agent: Agent, *texts: str) -> dict[str, str]:
    return settings_of(agent, {f"/c/{number}.hcl": text for number, text in enumerate(texts)})


@pytest.mark.parametrize(
    ("agent", "texts", "expected"),
    [
        (NOMAD, ['tls { rpc = true\n ca_file = "ca" }'], None),
        (NOMAD, ["# tls { http = true }\n/* tls { http = true } */"], None),
        (NOMAD, ['tls { http = true\n ca_file = "ca" }\nvault { ca_file = "vault" }'], Tls("ca")),
        (NOMAD, ['region = ""\nnames = ["a", "b"]\ntls = { http = "true" }'], Tls()),
        (NOMAD, ['meta { a = <<E\n} "\nE\n}\ntls { http = true }'], Tls()),
        (NOMAD, ['plugin "docker" { config { tls { http = true } } }'], None),
        (NOMAD, ['tls { http = true\nkey_file = "a" }', '{"tls": [{"key_file": "b"}]}'], Tls(key="b")),
        (NOMAD, ["tls { http = true\nverify_https_client = true }"], Tls(verifies_clients=True)),
        (CONSUL, ['{"ca_path": "d", "cert_file": "c", "verify_incoming_https": true}'], Tls("d", "c", "", True)),
        (
            CONSUL,
            ['tls { defaults { ca_file = "a"\nverify_incoming = true } https { verify_incoming = false } }'],
            Tls("a"),
        ),
        (Agent("consul", config_paths=("/c",), http_port=8500, https_port=8501), ['ca_file = "a"'], None),
    ],
)
def test_tls(agent: Agent, texts: list[str], expected: Tls | None) -> None:
    assert tls_of(agent, settings(agent, *texts)) == expected


@pytest.mark.parametrize(
    ("text", "arguments", "expected"),
    [
        ("acl { enabled = true }", (), True),
        ("acl { enabled = false }\nserver { enabled = true }", (), False),
        ('plugin "acl" { enabled = true }', (), False),
        ("", ("agent", "-acl-enabled"), True),
        ("", ("agent", "-hcl", "acl { enabled = true }"), True),
    ],
)
def test_acls(text: str, arguments: tuple[str, ...], expected: bool) -> None:
    agent = Agent("nomad", config_paths=("/c",), arguments=arguments)
    assert has_acls(agent, settings(agent, text)) is expected
