"""Find the defects that take a working cluster down later. An audit only reads.

>>> for finding in audit(cluster).findings:  # doctest: +SKIP
...     print(finding.severity, finding.rule, finding.hosts, finding.found)
"""

from collections.abc import Sequence

from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, HostFacts
from nomad_testkit.audit.findings import Finding, Report, without_sizes
from nomad_testkit.audit.judge import judge
from nomad_testkit.audit.observe import observe, observe_image
from nomad_testkit.audit.rule import NotChecked, Rule, registered, rule
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.targets.base import Target

__all__ = [
    "AgentFacts",
    "ClusterFacts",
    "Finding",
    "HostFacts",
    "NotChecked",
    "Report",
    "Rule",
    "audit",
    "audit_image",
    "rule",
    "rules",
]


def rules() -> list[Rule]:
    """List the bundled rules, and those that you have registered with `rule`."""
    import nomad_testkit.audit.bundled  # noqa: F401 - it registers them

    return registered()


_all_rules = rules


def audit(cluster: Cluster, rules: Sequence[Rule] | None = None) -> Report:
    """Observe a cluster once, and judge it by some rules; by default all. A rule that raises is an error of its own."""
    report = judge(observe(cluster), _all_rules() if rules is None else rules)
    if cluster.example is None or not cluster.example._resizes("nomad_servers"):
        return report
    return without_sizes(report, {host.name for host in cluster.nomad_servers})


def audit_image(host: Host, target: Target | None = None) -> Report:
    """Judge a host that has booted from an image without user data, by the rules that apply to images."""
    return judge(observe_image(host), [one for one in rules() if one.on_images])
