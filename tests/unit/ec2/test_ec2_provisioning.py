"""Which processes of a host count as its user data, and which as Nomad."""

import re

import pytest

from nomad_testkit.ec2.machines.processes import HostProcess
from nomad_testkit.ec2.machines.provisioning_egress import user_data_processes
from nomad_testkit.targets.embedded.target import SCHEDULER


@pytest.mark.parametrize(
    "cloud_init",
    [
        "/usr/bin/python3 /usr/bin/cloud-init modules --mode=final ",
        "/usr/bin/python3 -s /usr/bin/cloud-init --all-stages ",
        "/usr/libexec/platform-python /usr/bin/cloud-init modules --mode=final ",
    ],
)
def test_user_data_descends_from_cloud_init_and_not_from_nomad(cloud_init: str) -> None:
    processes = [
        HostProcess(4, 3, "curl download "),
        HostProcess(2, 1, cloud_init),
        HostProcess(3, 2, "/bin/sh part-001 "),
        HostProcess(5, 3, "nomad agent "),
        HostProcess(6, 5, "curl job "),
        HostProcess(7, 1, "tail -f /var/log/cloud-init "),
        HostProcess(8, 6, cloud_init),
    ]
    assert [one.pid for one in user_data_processes(processes, 1, {5})] == [2, 3, 4]


@pytest.mark.parametrize(
    ("command", "is_nomad"),
    [
        ("/opt/nomad/bin/nomad agent -config /etc/nomad.d ", True),
        ("nomad_1.9.7 agent ", True),
        ("/usr/bin/scheduler logmon ", True),
        ("/opt/nomad/bin/consul agent ", False),
        ("nomad version ", False),
        ("/bin/sh /opt/nomad/bin/run-nomad --client ", False),
    ],
)
def test_nomad_is_known_by_its_agent_or_its_helpers(command: str, is_nomad: bool) -> None:
    assert bool(re.match(SCHEDULER, command)) == is_nomad
