"""A job whose image its registry does not have."""

import subprocess
from types import SimpleNamespace

import pytest

from nomad_testkit.ec2.registry import skopeo
from nomad_testkit.scenarios.jobs import images
from nomad_testkit.scenarios.jobs.outcome import FAILS

TASK = {"Name": "t", "Driver": "docker", "Config": {"image": "quay.io/a/b:1"}}
JOB = {"ID": "j", "Type": "service", "TaskGroups": [{"Name": "g", "Count": 1, "Tasks": [TASK]}]}


def cluster_with(*capabilities):
    return SimpleNamespace(has=capabilities.__contains__, target=None)


@pytest.mark.parametrize(
    ("status", "error", "state"),
    [
        (1, "reading manifest 1 in quay.io/a/b: manifest unknown", FAILS),
        (1, "pinging container registry quay.io: dial tcp: lookup quay.io: no such host", None),
        (1, "reading manifest 1 in quay.io/a/b: requested access to the resource is denied", None),
        (0, "", None),
    ],
)
def test_only_a_registrys_own_word_fails_a_tag(monkeypatch, status, error, state):
    monkeypatch.setattr(skopeo, "complete", lambda *_, **__: subprocess.CompletedProcess([], status, "", error))
    monkeypatch.setattr(images, "Registry", lambda target: skopeo.Skopeo("", ""))
    outcome = images.judge_images(cluster_with("embedded"), JOB)
    assert (outcome and outcome.state) == state
    assert images.judge_images(cluster_with(), JOB) is None
