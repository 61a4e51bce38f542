"""Deployments that cannot succeed end at once, or in time, and say which host got stuck where."""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import pytest
from support.eventually import SECONDS, eventually
from support.labs.deploying import Deploy, Variant, left_of

from nomad_testkit import Example
from nomad_testkit.checks import BootstrapExpectAgrees, RaftPeers
from nomad_testkit.cluster.stuck_hosts import stuck_hosts
from nomad_testkit.deployment.readiness import HOSTS_UP, Readiness
from nomad_testkit.errors import BrokenError, DeployError, TestkitError, UsageError, WaitTimeout
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import Target
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline

pytestmark = pytest.mark.destructive

Stuck = Callable[..., str]

RUN_CONSUL = "/opt/consul/bin/run-consul --server --cluster-tag-key ${cluster_tag_key} --cluster-tag-value "
# A server's own configuration, as a user may bring it: `run-consul --skip-consul-config` leaves it alone.
OWN_CONFIGURATION = """
metadata=http://169.254.169.254/latest/meta-data
address=$(curl -sf $metadata/local-ipv4)
name=$(curl -sf $metadata/instance-id)
zone=$(curl -sf $metadata/placement/availability-zone)
case $zone in *a) expect=1 ;; *) expect={others} ;; esac
cat > /opt/consul/config/default.json <<END
{{"bind_addr": "$address", "client_addr": "0.0.0.0", "node_name": "$name", "datacenter": "us-east-1", "server": true,
  "retry_join": ["provider=aws region=us-east-1 tag_key=${{cluster_tag_key}} tag_value={joins}"],
  "bootstrap_expect": $expect}}
END
chown consul: /opt/consul/config/default.json
/opt/consul/bin/run-consul --server --skip-consul-config
/opt/nomad/bin/run-nomad --server --num-servers "${{num_servers}}"
"""
# Consul leads, may from then on open no file, and is connected to: on its RPC port it says that it cannot accept.
TOO_MANY = f"""
{RUN_CONSUL}${{cluster_tag_value}}
until curl -sf http://127.0.0.1:8500/v1/status/leader | grep -q :8300; do sleep 0.2; done
runuser -u consul -- prlimit --nofile=8:8 --pid "$(systemctl show --property MainPID --value consul.service)"
for _ in 1 2 3; do curl -s -m 2 "http://$(hostname -I | cut -d ' ' -f 1):8300" || true; done
"""
GOSSIP = "--enable-gossip-encryption --gossip-encryption-key $(head -c 32 /dev/urandom | base64)"
ANOTHER_TOKEN = 'tr -d "\\n" </proc/sys/kernel/random/uuid >"$secrets/consul-agent.token"'
UNKNOWN_PART = (
    b'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="=="\n\n'
    b"--==\nContent-Type: text/plain\n\necho never run\n--==--\n"
)

BROKEN: dict[str, tuple[dict[str, Any], list[str]]] = {
    "servers that see only themselves": (
        {"instead": OWN_CONFIGURATION.format(others=1, joins="nobody-has-this-value"), "num_servers": 3},
        ["sees only itself|bootstrap_expect", "(?s)(i-.*){3}"],
    ),
    "bootstrap_expect that differs": (
        {"instead": OWN_CONFIGURATION.format(others=3, joins="${cluster_tag_value}"), "num_servers": 3},
        ["consul's bootstrap_expect differs between servers", r"1 on \S+ \(i-", r"3 on \S+ \(i-"],
    ),
    "a key that this version refuses": (
        {"first": """echo '{"telemetry": {"disable_compat_1.9": true}}' > /opt/consul/config/telemetry.json"""},
        ["i-", "consul.service", "invalid config key.*disable_compat_1.9"],
    ),
    "user data that fails": (
        {"first": "echo the last words; exit 7"},
        ["i-", "user data failed", "the last words", "user data ended with status 7"],
    ),
    "a port that is taken": (
        {"first": "systemd-run --quiet python3 -m http.server 8500; until ss -Hltn | grep -q :8500; do :; done"},
        ["consul.service", "8500", "address already in use"],
    ),
    "a user who cannot log in": (
        {"ssh_user": "nobody-here"},
        ["servers-0 .* is up, but", "nobody-here is not let in with ", "ssh_user"],
    ),
    "a group's own limit": (
        {"change": ("associate_public_ip_address", 'wait_for_capacity_timeout = "1ms"\nassociate_public_ip_address')},
        ["0 of 1 servers, 0 of 0 clients are up after 0.001 s, the wait_for_capacity_timeout of servers"],
    ),
    "user data with an unknown part": ({"data": UNKNOWN_PART}, ["cloud-init skips its user data", "Unhandled"]),
    "user data without a header": ({"data": b"echo x\n"}, ["cloud-init skips its user data", "Unhandled"]),
    "user data that is not UTF-8": (
        {"data": b"#!/bin/sh\n# \xe9\n"},
        ["cloud-init skips its user data", "Failed calling handler"],
    ),
}
STUCK: dict[str, tuple[dict[str, Any], list[str]]] = {
    "a tag that nobody has": (
        {"instead": RUN_CONSUL.replace("${cluster_tag_key}", "nobody") + "${cluster_tag_value}"},
        ["servers-0 (i-", "/var/log/user-data.log ends:", "nobody"],
    ),
    "gossip keys that differ": (
        {"instead": f"{RUN_CONSUL}${{cluster_tag_value}} {GOSSIP}", "num_servers": 3},
        ["servers-0 (i-", "servers-1", "consul.service warns:", "decrypt"],
    ),
    "no more files": ({"instead": TOO_MANY}, ["servers-0 (i-", "consul.service warns:", "too many open files"]),
}


def cases(table: Iterable[str], *in_ci: str) -> list[Any]:
    """Each case costs a deployment, so most run on request."""
    return [pytest.param(case, marks=pytest.mark.ci if case in in_ci else ()) for case in table]


@pytest.fixture(autouse=True)
def _nothing_is_left(nomad_target: Target, run_ids: list[str]) -> Iterator[None]:
    yield
    assert run_ids
    assert [left for run_id in run_ids for left in left_of(run_id, nomad_target)] == []
    assert not {run.run_id for run in Run.every()} & set(run_ids)


def failure(deploy: Deploy, example: Example, error: type[TestkitError], **settings: Any) -> str:
    """Deploy what cannot work, and return what is said of it."""
    with pytest.raises(error) as caught, deploy(example, **settings):
        pytest.fail("the deployment was called ready")
    return str(caught.value)


def said_by(host: str, said: str) -> str:
    """What a failed wait shows of a host."""
    _, *named = re.split(r"^ *(\S+) \(i-\w+, [\d.]+\) says:\n", said, flags=re.MULTILINE)
    return dict(zip(named[::2], named[1::2], strict=True))[host]


@pytest.fixture
def stuck(deploy: Deploy, monkeypatch: pytest.MonkeyPatch) -> Stuck:
    """Deploy what gets stuck, and return the error; the time is up as soon as the hosts' logs have all the words."""

    def run(example: Example, words: Sequence[str], *, without: str = "\0") -> str:
        phase = Readiness.phase

        def hurried(self: Readiness, name: str, probe: Callable[[], Any], *more: Any) -> Any:
            skipped, pause = 0.0, Deadline.after(2)
            self.deadline = Deadline(self.deadline.at, lambda: time.monotonic() + skipped)

            def watching() -> Any:
                nonlocal skipped, pause
                if pause.passed and name != HOSTS_UP:
                    shown = stuck_hosts(self._stuck(self._names()), self.target)
                    if all(word in shown for word in words) and without not in shown:
                        skipped += self.deadline.remaining()
                    pause = Deadline.after(2)
                return probe()

            return phase(self, name, watching, *more)

        monkeypatch.setattr(Readiness, "phase", hurried)
        return failure(deploy, example, WaitTimeout, timeout=2 * SECONDS)

    return run


@pytest.mark.parametrize("case", cases(BROKEN, "a key that this version refuses", "user data that fails"))
def test_what_can_never_work_ends_it_at_once(
    case: str, deploy: Deploy, variant: Variant, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Some user data would be refused when the example is loaded: the host is to say the same of it.
    monkeypatch.setattr("nomad_testkit.modules.cluster_variables.user_data_fault", lambda data: None)
    given, words = BROKEN[case]
    said = failure(deploy, variant(**given), BrokenError, timeout=300)
    assert [word for word in words if not re.search(word, said)] == [], said


@pytest.mark.parametrize("case", STUCK)
def test_each_host_says_where_it_is(case: str, stuck: Stuck, variant: Variant) -> None:
    given, words = STUCK[case]
    said = stuck(variant(**given), words)
    assert [word for word in words if word not in said] == [], said
    assert "connection refused" not in said.split("last seen")[0]
    assert len(said.splitlines()) <= 3 * 12 + 2, said


def test_user_data_that_waits_shows_its_command(stuck: Stuck, variant: Variant) -> None:
    loop = "until curl -fs http://127.0.0.1:8500/v1/status/leader >/dev/null; do sleep 2; done"
    said = stuck(variant(first=f"echo waiting for Consul\n{loop}"), ["waiting for Consul"])
    assert f"on servers-0, the user data waits in `{loop}` (line " in said.splitlines()[0], said


@pytest.mark.ci
def test_an_image_that_does_not_exist(deploy: Deploy, variant: Variant) -> None:
    assert "ami-0123456789abcdef0" in failure(deploy, variant(ami_id="ami-0123456789abcdef0"), DeployError)


def test_clients_whose_role_may_not_look_for_servers(stuck: Stuck, variant: Variant) -> None:
    example = variant(change=('"consul-iam-policies",', ""), num_clients=1)
    said = stuck(
        example, ["may not ec2:DescribeInstances", "UnauthorizedOperation: You are not"], without="servers-0 (i-"
    )
    refused, *lines = said_by("clients-0", said).splitlines()
    role = r"nomad-example-client-nt-\w+-\w+"
    assert re.fullmatch(rf" +UnauthorizedOperation: role {role} may not ec2:DescribeInstances", refused), said
    assert any("discover-aws" in line and "UnauthorizedOperation: You are not" in line for line in lines), said
    assert "servers-0 (i-" not in said.partition(" says:")[2]


def test_a_client_with_an_unknown_token(stuck: Stuck, variant: Variant) -> None:
    example = variant(of="nomad-consul-encrypted-cluster", group="client", first=ANOTHER_TOKEN, num_clients=1)
    words = ["consul.service warns:", "ACL not found"]
    said = stuck(example, ["clients-0 (i-", *words], without="servers-0 (i-")
    for word in words:
        assert word in said_by("clients-0", said), said


@pytest.mark.ci
def test_a_second_deployment_with_the_same_tag_is_refused(deploy: Deploy, variant: Variant) -> None:
    example = variant(change=('type = "cluster-tag-value"', 'type = "string"'))
    with deploy(example) as first:
        said = failure(deploy, example, UsageError)
        assert f"nomad-servers = auto-join is in use in us-east-1 by the run {first.run_id}" in said
        assert first.hosts[0].instance_id in said
        assert len(first.consul_servers[0].consul.peers()) == 1


def test_tags_that_arrive_late(deploy: Deploy, variant: Variant, nomad_target: EmbeddedTarget) -> None:
    """Servers whose instances get the tag by which they find each other only after they have started."""
    again = (
        "systemctl stop nomad consul; rm -rf /opt/consul/data/* /opt/consul/config/*; systemd-run --quiet --unit=late "
        "/opt/consul/bin/run-consul --server --cluster-tag-key late --cluster-tag-value late"
    )
    with deploy(variant(num_servers=3)) as cluster:
        assert len(left_of(cluster.run_id, nomad_target)) > len(cluster.hosts)  # it finds what there is
        for host in cluster.servers:
            host.run(again, sudo=True)
        eventually(
            "every server to wait for its tag",
            lambda: [host.journal("late") for host in cluster.servers],
            lambda logs: all("tag" in text for text in logs),
        )
        assert "active" not in [host.unit_state("consul").active for host in cluster.servers]
        ids = [host.instance_id for host in cluster.servers]
        nomad_target.ec2.client("ec2").create_tags(Resources=ids, Tags=[{"Key": "late", "Value": "late"}])
        cluster.require(RaftPeers(3, ("consul",)), BootstrapExpectAgrees(("consul",)), within=SECONDS)
