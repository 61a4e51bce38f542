"""Small inputs that make the real code fail in each way, so that a test can compare the failures of two releases.

`archive_release` runs it with the release, to write an acceptance of each failure to ``failures.toml``. Add cases
freely, but change no input of one that an archived release has run.
"""

import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterable
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit import checks, errors
from nomad_testkit.amis.inspection.defects import RULES, Defect, image_failure
from nomad_testkit.audit import Finding, Report, rules
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline.sources.findings import finding_result
from nomad_testkit.events import JobEvent
from nomad_testkit.provision.terraform.changes.plan_verdict import judge_plan
from nomad_testkit.provision.terraform.changes.second_plan import as_failure, changes_in
from nomad_testkit.provision.terraform.config.interface import compare_interfaces
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import as_toml
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.result import FAILED, Result
from nomad_testkit.results.values import located, places_of
from nomad_testkit.scenarios.actions.results import Action
from nomad_testkit.scenarios.jobs.rows import require_none_failed, require_share_judged
from nomad_testkit.scenarios.rollout.change import undeployable
from nomad_testkit.wait import Broken, Deadline, Pending, wait_until
from support.cases import release_losses as losses
from support.cases.configurations import write
from support.cases.release_losses import Cases
from support.cases.release_uses import uses
from support.commits import commit_all
from support.fakes.made_nights import made_nights
from support.fakes.recorded_cluster import recorded

TEST = "test_cluster::test_a"
NOW = Deadline(0.0, lambda: 0.0)
HOST = "clients-1 (i-0a1b2c3d4e5f67890, 172.31.0.5)"
REPLACE = ["delete", "create"]


def raised_by(function: Callable[..., object], *arguments: Any, **more: Any) -> list[Result]:
    try:
        function(*arguments, **more)
    except errors.TestkitError as error:
        return failures_of(error, TEST)
    return []


def errors_of_tests() -> Cases:
    raised = {
        "an assertion": AssertionError("assert 503 == 200\n +  where 503 = get('172.31.0.5')"),
        "a foreign error": KeyError("job-0a1b2c3d at 2026-12-31T10:15:30Z"),
        "a command": errors.CommandFailed(HOST, "systemctl reload nomad", 1, "", "Job failed.\nSee the journal."),
        "an API's answer": errors.AgentApiError("nomad", "http://172.31.0.5:4646/v1/jobs", 500, "No cluster leader"),
        "a silent API": errors.AgentApiError("consul", "http://172.31.0.5:8500/v1/kv/a", None, "refused after 1m2.5s"),
        "a program's output": errors.TerraformError("tofu has failed:\nPlanning...\n│ Error: Invalid index"),
        "a long line": errors.HostError("a rather long sentence, " * 10),
        "a secret": errors.HostError("cannot reach postgres://app:hunter2hunter2@db"),
    }
    for kind, subject in (("unit-failed", "vector: status 1"), ("host-ended", ""), ("pre-script", "seed.sh")):
        error = errors.CheckFailed(f"{HOST} has 2 faults; servers-0, servers-1 and servers-2 have 1, after 30 s")
        raised[f"the cause {kind}"] = error.with_causes([errors.Cause(kind, subject)])
    for name, one in raised.items():
        yield name, failures_of(one, TEST)
    for answer in (Pending("2 of 3 run"), Broken("it has exited")):
        yield f"a wait that is {answer}", raised_by(wait_until, "3 tasks", Mock(return_value=answer), deadline=NOW)
    host = Mock()
    host.name = "clients-1"
    failures = Action(host, "reload of consul", Broken(f"{HOST} has lost 2 services")).failures()
    yield "an action", failures
    for groups in (["clients-1"], ["clients-1", "gpu"]):
        places = places_of({"consul_servers": ["control"], "nomad_servers": ["control"], "nomad_clients": groups})
        everywhere = [replace(one, hosts=(*one.hosts, "control")) for one in failures]
        yield f"the places among {len(groups)} groups of clients", [located(one, places) for one in everywhere]


def recorded_checks() -> Cases:
    of_raft = (checks.Leader(), checks.NotSplit(), checks.BootstrapExpectAgrees(), checks.RaftPeers(3))
    of_members = (checks.ConsulAgents(), checks.NoFailedMembers(), checks.NodesReady())
    recordings: dict[str, Iterable[checks.Check[Any]]] = {
        "bootstrapping": of_raft,
        "split": of_raft,
        "failed-client": (*of_members, checks.Registered("nomad-client")),
        "healthy": (checks.RaftPeers(5), checks.NodesReady(5), checks.Registered("nomad", 5)),
    }
    for name, some in recordings.items():
        for check in some:
            yield f"{check} in {name}", raised_by(checks.require, recorded(name), check, within=NOW)
    for check in (checks.AutopilotHealthy(), checks.HealthyServers()):
        cluster = recorded("failed-server").only(servers=2)
        yield f"{check} in failed-server", raised_by(checks.require, cluster, check, within=NOW)
    yield "a silent server", raised_by(checks.require, recorded("leaderless"), checks.Leader(), within=NOW)
    short = replace(recorded("healthy"), missing_hosts=["2 of 3 hosts of servers run"])
    yield "missing hosts", raised_by(checks.require, short, checks.Leader(), within=NOW)
    for name in ("batch-failed", "batch-out-of-memory"):
        cluster = recorded(name)
        yield name, raised_by(checks.require, cluster, checks.BatchCompleted(cluster.job), within=NOW)
    unplaceable = ("bridge", "class", "cni", "constraint", "datacenter", "docker", "memory", "missing-attr")
    for name in (*(f"unplaceable-{one}" for one in unplaceable), "job-artifact-failed", "job-hook-failed"):
        cluster = recorded(name)
        yield name, raised_by(checks.require, cluster, checks.AllocationsRunning(cluster.job), within=NOW)


def findings() -> Cases:
    """tests/support/detectors has the rules' own sentences; these show what becomes of a sentence."""

    def results(ids: Iterable[str], text: str) -> list[Result]:
        report = Report(tuple(Finding(one, "error", ("clients-1",), text, "Fix it.") for one in ids))
        return [finding_result(entry, FAILED) for entry in apply_waivers(report, (), {}).entries()]

    yield "each rule of the audit", results((one.id for one in rules()), "it is so")
    yield "numbers and hosts", results(["disk-space"], "/ is 80% full on web-1 since 2h, with v1.11.3 in us-east-1a")
    yield "ports and ids", results(["api-open-to-world"], "sg-0a1b2c3d (web-shy-cat) admits tcp 4646 of 172.31.0.5")
    yield "each rule of an AMI", [image_failure(Defect(one, "2 are left\nin /etc").finding(), "") for one in RULES]
    of_a_file = Defect("ami-secret", "line 3 has a key\nof RSA", "/etc/a b.pem").finding()
    yield "a file in a set of AMIs", [image_failure(of_a_file, "server")]


def jobs() -> Cases:
    event = JobEvent("nt-1", "api", "api.nomad.hcl", "", "", "fails", f"0 of 2 run on {HOST}", failed=True)
    yield "a job fails", raised_by(require_none_failed, [event], "")
    changed = replace(event, change="reboot", before="works", failures=("Exit Code: 3", "it is not reached"))
    yield "a job fails after a change", raised_by(require_none_failed, [changed], "")
    yield "too few are judged", raised_by(require_share_judged, [replace(event, after="not judged")], 50)


def planned(address: str, actions: list[str], forcing: str = "", before: Any = (), **after: Any) -> Any:
    """Return a resource of a plan."""
    change = {
        "actions": actions,
        "before": None if actions == ["create"] else {"id": address, **dict(before)},
        "after": None if actions == ["delete"] else {"id": address, **after},
        "replace_paths": [[name] for name in forcing.split()],
    }
    kind = re.sub(r"\[.*?\]", "", address).split(".")[-2]
    return {"address": address, "mode": "managed", "type": kind, "change": change}


def upgrade_plans() -> Cases:
    group, instances = "aws_autoscaling_group.servers", [f"aws_instance.server[{number}]" for number in range(3)]

    def refreshing(**preferences: int) -> Any:
        refresh = [{"preferences": [preferences]}]
        return planned(group, ["update"], launch_template="new", max_size=3, instance_refresh=refresh)

    plans = {
        "replaced for attributes": [planned("module.data[0].aws_ebs_volume.a[1]", REPLACE, "size encrypted")],
        "created before it is destroyed": [planned('aws_lb.a["web"]', ["create", "delete"], "name")],
        "replaced by a trigger": [planned("random_id.gossip", REPLACE)],
        "destroyed": [planned("aws_s3_bucket.logs", ["delete"])],
        "renamed": [planned("aws_s3_bucket.a", ["delete"]), planned("module.b.aws_s3_bucket.this[0]", ["create"])],
        "in an output": [planned("aws_security_group.shared", REPLACE, "description")],
        "servers are replaced": [planned(group, REPLACE, "name")],
        "servers are destroyed": [planned(one, ["delete"]) for one in instances],
        "servers move": [planned(one, REPLACE, "ami subnet_id") for one in instances],
        "servers shrink": [planned(group, ["update"], desired_capacity=1, max_size=3)],
        "a short warm-up": [refreshing(instance_warmup=5)],
        "a wide refresh": [refreshing(min_healthy_percentage=0)],
    }
    for name, resources in plans.items():
        servers = dict.fromkeys(instances, 1) if resources[0]["address"] in instances else {group: 3}
        outputs = {"ids": ["aws_security_group.shared"]}
        verdict = judge_plan({"resource_changes": resources}, {"Nomad": servers}, instances, outputs)
        yield name, [*verdict.of_quorum, *verdict.of_data]


def second_plans() -> Cases:
    before = {"tags": {"At": "1"}, "ingress": [{"to_port": 1}], "user_data": "a", "size": 1}
    after: Any = {"tags": {"At": "2"}, "ingress": [{"to_port": 2}, {"to_port": 3}], "user_data": "b", "size": 1}
    unknown = planned("aws_ssm_parameter.a", ["update"], before={"value": "a", "version": 1})
    unknown["change"] |= {"after_unknown": {"value": True, "version": True}, "before_sensitive": {"value": True}}
    resources = {
        "create": planned("aws_route.a[0]", ["create"]),
        "delete": planned('module.a.aws_route.a["b"]', ["delete"]),
        "update": planned("aws_instance.a", ["update"], before=before, **after),
        "update to an unknown value": unknown,
        "replace": planned("aws_instance.a", REPLACE, "user_data", before, **after),
        "replace by creating first": planned("null_resource.a", ["create", "delete"]),
        "forget": planned("aws_s3_bucket.a", ["forget"]),
    }
    plans: dict[str, Any] = {name: {"resource_changes": [one]} for name, one in resources.items()}
    plans["an output"] = {"output_changes": {"url": {"actions": ["update"], "before": "a", "after": "b"}}}
    for name, plan in plans.items():
        yield name, [as_failure(change) for change in changes_in(plan, str)]


def configurations() -> Cases:
    before = 'variable "gone" {}\nvariable "size" { default = 1 }\noutput "url" { value = 1 }\n'
    now = 'variable "size" {}\nvariable "new" {}\n'
    old, new = (write(Path(name), main=main).resolve() for name, main in (("old", before), ("new", now)))
    for folder, main in ((old / "modules/a", before), (old / "modules/b", before), (new / "modules/a", now)):
        write(folder, main=main, **{"README.md": ""})
    yield "the interface", [one.result() for one in compare_interfaces(old, old, new, new)]
    yield "the old one cannot be applied", failures_of(undeployable(errors.TerraformError("no such AMI"), old), TEST)


def nights() -> Cases:
    """Whole nights by the command line, with their sessions and builds simulated."""

    def failures(verdict: Any) -> list[Result]:
        found = [one for failure in verdict["failures"] for one in failure["results"]]
        return [Result(one["kind"], one["subject"], FAILED, values=tuple(one["values"])) for one in found]

    with pytest.MonkeyPatch.context() as patch, made_nights(patch, Path.cwd()) as made:
        patch.setenv("NOMAD_TESTKIT_CACHE", str(Path("cache").absolute()))
        for role in ("AUTHOR", "COMMITTER"):  # a value has the commit
            patch.setenv(f"GIT_{role}_DATE", "2026-12-31T00:00:00Z")
        main = 'variable "ami_id" {}\nresource "aws_instance" "nomad" { ami = var.ami_id }\n'
        write(Path(), **{"pytest.ini": "[pytest]\nnomad_example = infra\n", "infra/main.tf": main})
        commit_all(Path())
        made.example, made.jobs = "Terraform", {"api": "works", "worker": "works"}
        named = ("--name", "infra")  # without a remote, the default name would change with the first commit
        made.night(True, *named)
        made.jobs = {"api": "not judged"}
        yield "jobs are gone or not judged", failures(made.lost(*named))

        made.jobs = {"api": "works", "worker": "works"}
        for name in ("state", ".git", "nomad-artifacts"):
            shutil.rmtree(name)
        write(Path("infra"), main=f"{main}# changed\n")
        commit_all(Path())
        yield "the last good commit is missing", failures(made.lost(*named))

        write(Path("infra"), main=main)
        made.night(True, "--name", "uncommitted")
        shutil.rmtree("state")
        yield "the last good night had no commit", failures(made.lost("--name", "uncommitted"))


FAMILIES = {
    family.__name__: family
    for family in (
        *(errors_of_tests, recorded_checks, findings, jobs, upgrade_plans, second_plans, configurations, nights),
        *(losses.facts_of_hosts, losses.facts_of_suites, losses.own_files, losses.networks, losses.equipment),
        *(losses.permissions, losses.generated_names, losses.resources, uses),
    )
}


def failures_in(family: str) -> dict[str, list[Result]]:
    """Run a family in an empty directory, and return the failures of each case."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        return {name: [one for one in found if one.outcome == FAILED] for name, found in FAMILIES[family]()}


if __name__ == "__main__":
    acceptances = [
        Accepted(one.id, one.values, reason=family, subject=one.subject, example=case)
        for family in FAMILIES
        for case, failures in failures_in(family).items()
        for one in failures
    ]
    Path(sys.argv[1]).write_text("\n".join(map(as_toml, acceptances)))
