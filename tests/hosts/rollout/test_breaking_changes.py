"""A rehearsal names each breaking change of Nomad's upgrade guide that a job or an agent's setting can show."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cases.breaking_jobs import ANCHOR, TWIN, UP_TO_1_9, UP_TO_1_11, run, with_acls
from support.cases.team_jobs import written
from support.labs.rollout_images import changed, image_with

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.checks import AllocationsRunning
from nomad_testkit.downloads.agents.vault import get_vault
from nomad_testkit.errors import CheckFailed, DeployError
from nomad_testkit.events import JobEvent, listen
from nomad_testkit.operations import aged, rehearsal, roll
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.suite.own_clusters import own_cluster
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.embedded.vault_server import ADDRESS, cloud_of, dev_server

LICENSE = {"/etc/systemd/system/nomad.service.d/license.conf": "[Service]\nEnvironment=CONSUL_LICENSE_PATH=/license\n"}
NO_CGROUPS = {"/opt/nomad/config/raw.hcl": 'plugin "raw_exec" {\n config {\n enabled = true\n no_cgroups = true\n}\n}'}
TOKEN = "of-the-nomad-servers"
VAULT_AND_METRICS = {
    "/opt/nomad/config/vault.hcl": f'vault {{\n enabled = true\n address = "{ADDRESS}"\n token = "{TOKEN}"\n}}',
    "/opt/nomad/config/telemetry.hcl": "telemetry {\n prometheus_metrics = true\n}",
}


class Lab:
    """Builds AMIs with more files, deploys them, and rolls them out."""

    def __init__(self, settings: Settings, target: EmbeddedTarget, folder: Path) -> None:
        self._settings, self._target, self._folder = settings, target, folder

    def ami(self, version: str, files: Mapping[str, str]) -> str:
        image = changed(image_with(version), self._folder / f"{version}-{len(files)}", {"/etc/build-id": "", **files})
        self._target.ec2.add_image(image)
        return image.image_id

    @contextmanager
    def deployed(self, topology: str, ami: str) -> Iterator[Cluster]:
        example = Example.load(f"nomad-consul-{topology}-cluster").replace(ami_id=ami)
        with own_cluster(self._settings, example, self._target, servers=3, clients=2) as made:
            yield made

    def require_named(
        self, cluster: Cluster, ami: str, broken: Mapping[str, tuple[str, str]], **sound: str
    ) -> dict[str, JobEvent]:
        """Rehearse a rollout, which has to fail by each of some jobs with its cause, and by nothing else."""
        jobs = {"harmless": run("harmless"), **sound, **{name: text for name, (text, _) in broken.items()}}
        events: list[object] = []
        stop = listen(events.append)
        try:
            with (
                aged(cluster),
                pytest.raises(CheckFailed, match=rf"^{len(broken)} jobs fail after the rollout: [^(]*\n") as caught,
                rehearsal(cluster, ami=ami, jobs=[written(self._folder / "jobs", jobs)], settle=5),
            ):
                roll(cluster, ami=ami)
        finally:
            stop()
        rows = {event.job: event for event in events if isinstance(event, JobEvent)}
        assert rows["harmless"].after == "works"
        for name, (_, cause) in broken.items():
            assert cause in rows[name].cause
            assert f"- {name}: " in str(caught.value)
        return rows


@pytest.fixture
def lab(nomad_settings: Settings, nomad_target: EmbeddedTarget, tmp_path: Path) -> Lab:
    return Lab(nomad_settings, nomad_target, tmp_path)


def test_changes_up_to_1_9_are_named(lab: Lab) -> None:
    with lab.deployed("colocated", lab.ami("1.6.1", LICENSE | NO_CGROUPS)) as cluster:
        with cluster.submitted(TWIN, keep_id=True) as twin:
            cluster.require(AllocationsRunning(twin), within=WITHIN)
            with pytest.warns(UserWarning, match="two minor versions at most .* from 1.6.1 to 1.9.7"):
                lab.require_named(cluster, lab.ami("1.9.7", LICENSE), UP_TO_1_9)
        with pytest.raises(DeployError, match=r"(?s)stopped at clients: .*no_cgroups"):
            roll(cluster, ami=lab.ami("1.9.7", LICENSE | NO_CGROUPS), groups=["clients"])


def test_changes_up_to_1_11_are_named(lab: Lab, nomad_target: EmbeddedTarget) -> None:
    with dev_server(cloud_of(nomad_target), get_vault(progress=print)) as vault:
        vault.request("POST", "auth/token/create", {"id": TOKEN, "policies": ["root"]})
        with lab.deployed("colocated", lab.ami("1.9.7", VAULT_AND_METRICS)) as cluster:
            rows = lab.require_named(cluster, lab.ami("1.11.3", VAULT_AND_METRICS), UP_TO_1_11, anchor=ANCHOR)
    assert rows["anchor"].warnings == ("Nomad 1.11.3 ignores g/MaxClientDisconnect",)
    assert not rows["harmless"].warnings


def test_changes_of_acls_are_named(lab: Lab) -> None:
    with lab.deployed("encrypted", lab.ami("1.9.7", {})) as cluster:
        token = cluster.nomad.send("PUT", "/v1/acl/token", {"Type": "management"}).json()["SecretID"]
        lab.require_named(cluster, lab.ami("1.11.3", {}), with_acls(token))
