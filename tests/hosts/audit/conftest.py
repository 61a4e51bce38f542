"""Each audit here is also recorded, so that the first tier can judge its facts without hosts."""

from collections.abc import Callable, Iterator

import pytest
from support.cases import audit_recordings

from nomad_testkit import Cluster
from nomad_testkit.audit import Report, rules
from nomad_testkit.audit.judge import judge
from nomad_testkit.audit.observe import observe


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record", action="store_true", help="write tests/hosts/audit/recorded anew, if all tests pass")


@pytest.fixture(scope="session")
def allowed() -> None:
    """Some rules read more than the policy of a run allows."""


@pytest.fixture(scope="session")
def audit(request: pytest.FixtureRequest) -> Iterator[Callable[[str, Cluster], Report]]:
    """Give a function that audits a cluster, and requires the same report of its recording."""
    snapshots = {}

    def recorded_audit(name: str, cluster: Cluster) -> Report:
        facts = observe(cluster)
        report = judge(facts, rules())
        snapshots[name] = audit_recordings.snapshot(facts)
        assert judge(audit_recordings.restored(snapshots[name]), rules()) == report
        return report

    yield recorded_audit
    if request.config.getoption("record") and not request.session.testsfailed:
        missing = audit_recordings.NAMES - snapshots.keys()
        assert not missing, f"nothing was recorded: --record needs all tests of tests/hosts/audit, and lacks {missing}"
        audit_recordings.save(snapshots)
