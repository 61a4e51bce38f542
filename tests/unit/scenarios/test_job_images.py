"""A job whose image cannot be pulled."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from nomad_testkit.ec2.registry.problems import Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.scenarios.jobs import images
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED


@pytest.mark.parametrize(
    ("name", "kind", "is_on_client", "state"),
    [
        ("quay.io/a/b:1", ProblemKind.MISSING, False, FAILS),
        ("quay.io/a/b:${FROM_A_PLACEHOLDER}", ProblemKind.MISSING, False, NOT_JUDGED),
        ("quay.io/a/b:1", ProblemKind.DENIED, False, NOT_JUDGED),
        ("quay.io/a/b:1", ProblemKind.UNREACHABLE, False, NOT_JUDGED),
        ("quay.io/a/b:1", ProblemKind.MISSING, True, None),
        ("quay.io/a/b:2", ProblemKind.MISSING, False, None),
    ],
)
def test_only_a_missing_tag_that_the_job_has_chosen_fails(monkeypatch, name, kind, is_on_client, state):
    problem = Problem(Reference.parse("quay.io/a/b:1"), kind, "its own words")
    monkeypatch.setattr(images, "image_problems", lambda target: [problem])
    job = {"TaskGroups": [{"Tasks": [{"Driver": "docker", "Config": {"image": name}}]}]}
    client = Mock(**{"run.return_value.status": int(not is_on_client)})
    outcome = images.judge_images(SimpleNamespace(has=bool, target=None, nomad_clients=[client]), job)
    assert (outcome and outcome.state) == state
    assert outcome is None or outcome.seen.endswith(": its own words")
    assert images.judge_images(SimpleNamespace(has=lambda _: False), job) is None
