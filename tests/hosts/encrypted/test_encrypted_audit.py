"""The rules of the audit that need ACLs; tests/hosts/audit has their other defects and look-alikes."""

from contextlib import ExitStack

import pytest

from nomad_testkit import Cluster
from nomad_testkit.audit import audit, rules

pytestmark = [pytest.mark.ci, pytest.mark.encrypted]


def test_an_anonymous_policy_that_writes_and_a_token_that_expires_are_found(nomad_cluster: Cluster) -> None:
    chosen = [rule for rule in rules() if rule.id in ("anonymous-may-write", "token-expires")]
    assert audit(nomad_cluster, chosen).passed == tuple(rule.id for rule in chosen)
    nomad = nomad_cluster.nomad.raw
    with ExitStack() as stack:
        # A namespace that does not exist, so that tests of anonymous requests are not disturbed.
        nomad.acl.create_policy("anonymous", {"Name": "anonymous", "Rules": 'namespace "audit" { policy = "write" }'})
        stack.callback(nomad.acl.delete_policy, "anonymous")
        token = nomad.acl.create_token({"Name": "deployer", "Type": "management", "ExpirationTTL": "2h"})
        stack.callback(nomad.acl.delete_token, token["AccessorID"])
        anonymous, expiring = audit(nomad_cluster, chosen).findings
    assert anonymous.found == "nomad's policy anonymous grants submit-job in the namespace audit"
    assert expiring.found.startswith("the nomad token 'deployer' expires on 20")
    assert token["SecretID"] not in expiring.found
