"""What a server makes of Consul's ACLs: the agents' tokens, and logins for Nomad's services and tasks."""

import json

import pytest
from consul_acl import BINDING_RULES, METHOD, ConsulAcl
from host_commons import Waiting
from support.fakes.fake_host import FakeAgent

URL = "https://127.0.0.1:4646/.well-known/jwks.json"


class FakeConsul(FakeAgent):
    """Keeps what is created."""

    def __init__(self) -> None:
        super().__init__()
        self.rules: list[dict[str, str]] = []
        self.ready = True

    def answer(self, method: str, path: str) -> tuple[int, str]:
        if method == "GET":
            return 200, json.dumps(self.rules)
        if path.endswith("auth-method") and not self.ready:
            return 500, "error checking JWKSURL"
        if path.endswith("binding-rule"):
            self.rules.append(json.loads(self.bodies[-1] or b""))
        elif f"PUT {path}" in self.asked[:-1]:
            return 500, "it already exists"
        return 200, "{}"


def test_the_leader_makes_what_is_missing_once() -> None:
    consul = FakeConsul()
    acl = ConsulAcl(consul, "management")
    with pytest.raises(Waiting, match="Nomad's leader has not made them yet"):
        acl.make_logins(URL, "", leads=False)
    consul.ready = False
    with pytest.raises(Waiting, match="the auth-method nomad-workloads cannot be created: 'error checking JWKSURL'"):
        acl.make_logins(URL, "", leads=True)
    consul.ready = True
    for _ in range(2):
        acl.make_logins(URL, "CA", leads=True)
    acl.make_logins(URL, "CA", leads=False)
    assert consul.rules == [{"AuthMethod": METHOD, **rule} for rule in BINDING_RULES]
    (method,) = [json.loads(body or b"") for body in consul.bodies[-6:] if b"JWKSURL" in (body or b"")]
    assert method["Config"].items() >= {"JWKSURL": URL, "JWKSCACert": "CA"}.items()
    assert {sent["X-Consul-Token"] for sent in consul.headers} == {"management"}


@pytest.mark.parametrize("unknown", [403, 404])  # up to Consul 1.16, and since
def test_a_token_that_consul_does_not_know_is_created(unknown: int) -> None:
    class Consul(FakeAgent):
        def answer(self, method: str, path: str) -> tuple[int, str]:
            known = method == "PUT" or self.headers[-1]["X-Consul-Token"] == "management"
            return (200, "{}") if known else (unknown, "ACL not found")

    consul = Consul()
    ConsulAcl(consul, "management").make_tokens({"consul-agent": "secret"})
    assert [asked for asked in consul.asked if asked.startswith("PUT")] == ["PUT /v1/acl/policy", "PUT /v1/acl/token"]
