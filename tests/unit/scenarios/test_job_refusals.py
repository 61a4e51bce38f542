"""A job whose template is refused has failed, unless the test has withheld its rights."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import host, shell, stub
from support.detectors.jobs import ALLOC, SPEC, Project, Watched

from nomad_testkit.checks import causes
from nomad_testkit.cluster.secrets import CONSUL_AGENT, RunSecrets
from nomad_testkit.jobs.refusals import Refusal
from nomad_testkit.scenarios.jobs import prerequisites, verdicts
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, Outcome
from nomad_testkit.targets.embedded.vault_server import ADDRESS
from nomad_testkit.wait import Pending

KEY, SERVICE = "kv.block(web/currency)", "health.service(db|passing)"
VARIABLE, SECRET = "nomad.var.block(shop/db@default.global)", "vault.read(kv/data/db)"
DENIAL = "Unexpected response code: 403 (Permission denied: token lacks permission 'key:read')"


def concluded(event: str, log: str = "") -> Outcome:
    """Return the outcome of a job whose task has an event, and whose client has a log."""
    alloc = replace(ALLOC, status="pending", event=event)
    logged = causes._logged_errors(host(run=shell({"journalctl": log}), unit_of=str), alloc)
    alloc = causes._explained(stub(), stub(id="web", original_id="web", spec=SPEC), alloc, logged)
    watched = Watched().look(verdict=Pending(f"0 of 1 run; {alloc}"), allocations=[alloc])
    return watched.proof.conclusion()


@pytest.mark.parametrize("dependency", [KEY, SERVICE, VARIABLE, SECRET])
def test_a_refusal_fails_the_job_and_is_quoted(dependency: str) -> None:
    retried = concluded(f"Template: Missing: {dependency}", f"(view) {dependency}: {DENIAL} (retry attempt 5 after")
    given_up = concluded(f"task web: Killing: Template failed: {dependency}: {DENIAL}")
    for outcome in (retried, given_up):
        assert (outcome.state, outcome.reason) == (FAILS, f"its template may not read {dependency}: {DENIAL}")
    assert retried.failures == (f"its template may not read {dependency}",)


@pytest.mark.parametrize(
    "log",
    ["", f"(view) {KEY}: Unexpected response code: 500 (retry attempt", f"(view) {SERVICE}: {DENIAL} (retry attempt"],
)
def test_a_key_that_is_only_missing_fails_nothing(log: str) -> None:
    assert concluded(f"Template: Missing: {KEY}", log).state == NOT_JUDGED


@pytest.mark.parametrize(
    ("dependencies", "facts", "excuse"),
    [
        ([KEY], {}, ""),
        ([KEY], {"lacks": ["dedicated"]}, "as a copy on a connected cluster"),
        ([KEY], {"generated": True}, "the ACLs that the test has set up in Consul"),
        ([KEY], {"bootstrapped": "nomad"}, ""),
        ([VARIABLE], {"bootstrapped": "nomad"}, "the ACLs that the test has set up in Nomad"),
        ([VARIABLE], {"skipped": ["web.hcl"]}, "without the policy in web.hcl"),
        ([KEY], {"skipped": ["web.hcl"]}, ""),
        ([SECRET], {"vault": "https://vault.service.consul:8200"}, ""),
        ([SECRET], {"vault": ADDRESS}, "with the test's Vault"),
        ([SECRET, KEY], {"vault": ADDRESS}, ""),
        (["kv.block(web)"], {"excuse": "with '1' as its meta"}, ""),
        (["kv.block(tenants/1)"], {"excuse": "with '1' as its meta"}, "with '1' as its meta"),
    ],
)
def test_only_what_the_test_has_withheld_excuses_a_refusal(
    dependencies: list[str], facts: dict[str, Any], excuse: str, fake: Any, tmp_path: Path
) -> None:
    project = Project(lacks=facts.get("lacks", ()))
    project.outcomes = [Outcome(FAILS, "it waits", refusals=tuple(Refusal(one, DENIAL) for one in dependencies))]
    project.submission.excuse = facts.get("excuse", "")
    project.cluster.nomad.agent.return_value = {"config": {"Vaults": [{"Addr": facts.get("vault")}]}}
    project.cluster.secrets = secrets = RunSecrets.empty(tmp_path / "secrets")
    if "generated" in facts:
        secrets.add(CONSUL_AGENT, "x")
    if "bootstrapped" in facts:
        secrets.note_bootstrap(facts["bootstrapped"])
    fake(verdicts, missing_dependencies=lambda *_: ["without the service db, which it looks up"])
    fake(prerequisites, Specifications=lambda *_: stub(skipped_policies=facts.get("skipped", [])))
    project.judged("a refusal", NOT_JUDGED if excuse else FAILS, excuse, change=None)
