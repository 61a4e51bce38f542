"""`change-pending` tells a changed configuration file from one that the exec driver has only linked."""

import pytest
from support.eventually import eventually
from support.labs.deploying import Deploy, Variant

from nomad_testkit.audit import audit, rules

FILE = "/opt/nomad/config/own.hcl"
UNREPORTED = """echo 'server { enabled_schedulers = ["batch", "service"] }'"""
"""The rule cannot compare a list with what the agent reports."""


@pytest.mark.destructive
def test_a_link_is_no_change(deploy: Deploy, variant: Variant) -> None:
    with deploy(variant(first=f"{UNREPORTED} > {FILE}")) as cluster:
        (host,) = cluster.hosts

        def after(script: str) -> list[str]:
            host.run(script, sudo=True)
            report = audit(cluster, [rule for rule in rules() if rule.id == "change-pending"])
            assert not report.not_checked
            return [finding.found.partition(" (not confirmed")[0] for finding in report.findings]

        # The rule ignores the agent's first second.
        old = "echo 'datacenter = \"other\"' > /opt/old; touch -d 2020-01-01 /opt/old"
        moved = "/opt/nomad/config/zz.hcl"
        eventually("a pending change", lambda: after(f"{old}; cp -p /opt/old {moved}"))
        assert after(f"rm {moved}; ln {FILE} /opt/link") == []
        assert after("rm /opt/link") == []
        assert after(f"cp -p {FILE} {moved}") == [f"{moved} was written after nomad started"]
        assert after(f"rm {moved}; echo >> {FILE}") == [f"{FILE} was written after nomad started"]
