"""The tests of the suite `ami` name each defect of an image whose agents start at boot, and pass its look-alikes."""

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

import pytest
from support.labs.pytest_runs import Project

from nomad_testkit import Host, Settings
from nomad_testkit.amis.build import launched
from nomad_testkit.errors import HostError
from nomad_testkit.suite import test_ami as suite
from nomad_testkit.targets import Target, open_target
from nomad_testkit.targets.embedded.single_host import await_state
from nomad_testkit.targets.embedded.target import EmbeddedTarget

OLD = "touch -d 2020-01-01"
UUID = "7d1f3c52-9a64-4be8-b0c7-52e6a1f4d903"
KEY = "q2vXk8Lm4tYb9RzC1wHs6dNe0uJp3aGf7oVi5xKyTBE="
WORD = "opensesame"
CONSUL, NOMAD = "/etc/consul.d/more.hcl", "/etc/nomad.d/more.hcl"


@dataclass(frozen=True)
class Instance:
    """The arguments of the suite's tests."""

    host: Host
    launched: float
    target: Target
    settings: Settings


Test = Callable[[Instance], None]


def state(it: Instance) -> None:
    suite.test_no_node_id_or_raft_state_is_baked_in(it.host, it.launched)


def secrets(it: Instance) -> None:
    suite.test_no_private_key_or_credential_is_left(it.host, it.launched)


def logins(it: Instance) -> None:
    suite.test_no_ssh_key_is_let_in_but_the_runs(it.host)


def consul(it: Instance) -> None:
    suite.test_its_configuration_is_valid("consul", it.host)


def nomad(it: Instance) -> None:
    suite.test_its_configuration_is_valid("nomad", it.host)


def units(it: Instance) -> None:
    suite.test_it_boots_in_time_and_without_a_failed_unit(it.host, it.settings)


BAD: dict[str, tuple[Test, str, str, str]] = {
    "client id": (state, "/srv/any/client/client-id", UUID, "/srv/any/client/client-id has a node id"),
    "raft": (state, "/srv/any/server/raft/raft.db", "log", "raft.db has Raft state"),
    "keyring": (state, "/srv/any/serf/local.keyring", f'["{KEY}"]', "local.keyring has a gossip key"),
    "configured id": (state, CONSUL, f'node_id = "{UUID}"', f"{CONSUL} has a node id"),
    "gossip key": (secrets, CONSUL, f'encrypt = "{KEY}"', f"{CONSUL} has a gossip key"),
    "token": (secrets, CONSUL, f'acl {{\n  tokens {{\n    agent = "{WORD}"\n  }}\n}}', f"{CONSUL} has a token"),
    "environment": (secrets, "/etc/default/discovery", f"CONSUL_HTTP_TOKEN={UUID}", "discovery has a token"),
    "private key": (secrets, "/opt/consul/a.pem", "-----BEGIN EC PRIVATE KEY-----", "a.pem has a private key"),
    "aws": (secrets, "/srv/any/a.ini", f"aws_secret_access_key = {KEY[:40]}", "a.ini has an AWS credential"),
    "login": (logins, "/srv/any/.ssh/authorized_keys", "ssh-ed25519 AAAA packer", ":1 has the key of packer"),
    "unknown key": (consul, CONSUL, "telemetry { disable_compat_1.9 = true }", "telemetry.disable_compat_1.9"),
    "bad value": (consul, CONSUL, 'retry_interval = "soon"', "retry_interval"),
    "unquoted secret": (nomad, NOMAD, f"server {{ encrypt = {WORD} }}", f"{NOMAD}: At 1:20"),
    "relative path": (nomad, "/etc/nomad.d/z.hcl", 'data_dir = "data"', "must be given as an absolute path"),
}
"""A test, a file of the image with its text, and a part of the failure."""

SOUND: dict[str, tuple[Test, str, str]] = {
    "certificate": (secrets, "/opt/consul/ca.pem", f"-----BEGIN CERTIFICATE-----\n{KEY}\n-----END CERTIFICATE-----"),
    "placeholders": (secrets, CONSUL, 'encrypt = "GOSSIP_KEY"\nacl { tokens { agent = "${token}" } }\n# token = "a"'),
    "manual": (secrets, "/srv/any/README", "aws_access_key_id = AKIAIOSFODNN7EXAMPLE"),
    "ssh authority": (logins, "/srv/any/.ssh/authorized_keys", "cert-authority ssh-ed25519 AAAA ca"),
    "only for servers": (consul, CONSUL, "bootstrap_expect = 3"),
    "token comes later": (consul, CONSUL, "auto_config { enabled = true }"),
    "files come later": (nomad, NOMAD, 'tls {\n  rpc = true\n  ca_file = "/etc/nomad.d/ca.pem"\n}'),
}


@contextmanager
def instance_of(ami: str, target: Target, settings: Settings) -> Iterator[Instance]:
    with launched(settings, ami, ssh_user="admin", target=target, progress=print) as host:
        facts = await_state(target.client("ec2"), host.instance_id, "running")
        yield Instance(host, facts["LaunchTime"].timestamp(), target, settings)


@pytest.fixture(scope="module")
def instance(user: Project, image: str, nomad_settings: Settings) -> Iterator[Instance]:
    settings = replace(nomad_settings, ami=image, artifacts=user.folder / "artifacts")
    with user.commands(), open_target(settings, progress=print) as target, instance_of(image, target, settings) as it:
        units(it)  # the agents have read their configuration before a test changes it
        it.host.run("systemctl stop scheduler", sudo=True)  # it would restart again and again
        yield it


@contextmanager
def changed(it: Instance, change: str, undo: str) -> Iterator[None]:
    it.host.run(change, sudo=True)
    try:
        yield
    finally:
        it.host.run(undo, sudo=True)


@contextmanager
def baked(it: Instance, path: str, text: str) -> Iterator[None]:
    write = f"echo {shlex.quote(text)} | install -D -m 644 /dev/stdin {path} && {OLD} {path}"
    with changed(it, write, f"rm {path}"):
        yield


@pytest.mark.parametrize(("test", "path", "text", "named"), BAD.values(), ids=BAD)
def test_a_bad_file_is_named_without_its_secret(
    test: Test, path: str, text: str, named: str, instance: Instance
) -> None:
    with baked(instance, path, text), pytest.raises(AssertionError, match=re.escape(named)) as failure:
        test(instance)
    assert not [secret for secret in (UUID, KEY[:40], WORD) if secret in str(failure.value)]


@pytest.mark.parametrize(("test", "path", "text"), SOUND.values(), ids=SOUND)
def test_a_sound_file_passes(test: Test, path: str, text: str, instance: Instance) -> None:
    with baked(instance, path, text):
        test(instance)


def test_a_key_that_was_generated_at_boot_passes(instance: Instance) -> None:
    with changed(instance, f"echo 'encrypt = \"{KEY}\"' > {CONSUL}", f"rm {CONSUL}"):
        secrets(instance)


def test_a_search_that_cannot_run_does_not_pass(instance: Instance) -> None:
    with changed(instance, "chmod -x /usr/bin/find", "chmod +x /usr/bin/find"):
        for test in (state, secrets, logins):
            with pytest.raises(HostError, match="expected to search the disk"):
                test(instance)


def test_a_configuration_that_the_agents_user_cannot_read_is_named(instance: Instance) -> None:
    path = "/etc/consul.d/consul.hcl"
    with changed(instance, f"chmod 600 {path}", f"chmod 644 {path}"), pytest.raises(AssertionError, match="denied"):
        consul(instance)


def test_an_old_host_key_is_named(instance: Instance) -> None:
    path = "/etc/ssh/ssh_host_ed25519_key"
    with changed(instance, f"{OLD} {path}", f"touch {path}"), pytest.raises(AssertionError, match=path):
        suite.test_host_keys_are_the_hosts_own(instance.host, instance.launched)


def test_failed_units_are_named_with_their_cause(instance: Instance) -> None:
    folder = "/run/systemd/system/scheduler.service.d"
    start = "[Service]\\nExecStart=\\nExecStart=/usr/bin/nomad agent -no-such-flag\\n"
    change = (
        f"mkdir {folder} && printf '{start}' > {folder}/a.conf && systemctl daemon-reload && systemctl start scheduler"
        " && ! systemd-run -q --wait --unit other false"
    )
    undo = f"systemctl stop scheduler; rm -r {folder}; systemctl daemon-reload; systemctl reset-failed"
    with changed(instance, change, undo), pytest.raises(AssertionError) as failure:
        units(instance)
    assert "other.service is failed" in str(failure.value)
    assert "not defined: -no-such-flag" in str(failure.value)


def test_an_old_kernel_and_a_slow_boot_are_named(instance: Instance, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suite, "OLDEST_KERNEL", (999, 0))
    monkeypatch.setattr(suite, "BOOT_SECONDS", 0.001)
    with pytest.raises(AssertionError, match=r"expected 999\.0 or newer"):
        suite.test_the_kernel_can_run_nomads_tasks(instance.host)
    with pytest.raises(AssertionError, match="the boot took"):
        units(instance)


def test_an_image_of_a_host_whose_agent_has_run_is_named(instance: Instance) -> None:
    """Consul has written its node id at boot, which is sound until an image is made of that host."""
    state(instance)
    assert isinstance(instance.target, EmbeddedTarget)
    ec2 = instance.target.ec2.client("ec2")  # the kit's own policy has no CreateImage
    ami = ec2.create_image(InstanceId=instance.host.instance_id, Name="unsealed", NoReboot=True)["ImageId"]
    await_state(ec2, ami, "available")
    with instance_of(ami, instance.target, instance.settings) as copy:
        with pytest.raises(AssertionError, match="/opt/consul/node-id has a node id"):
            state(copy)
        with pytest.raises(AssertionError, match="has the same: /etc/machine-id"):
            suite.test_the_machine_id_is_the_hosts_own(copy.host, copy.launched)

        # The vendor's unit has Type=notify: its start lasts until Consul has joined a cluster.
        notify = "systemctl cat discovery | sed 's/^User=/Type=notify\\nTimeoutStartSec=infinity\\n&/'"
        copy.host.run(f"{notify} > /tmp/unit && mv /tmp/unit /etc/systemd/system/discovery.service", sudo=True)
        with pytest.raises(AssertionError, match=r"discovery\.service is activating \(start\); expected active"):
            suite.test_it_comes_back_from_a_reboot(copy.host, copy.target, copy.settings)
        units(copy)

        copy.host.run("rm /usr/bin/consul", sudo=True)
        with pytest.raises(AssertionError, match="expected a version from /usr/bin/consul"):
            suite.test_the_agent_is_the_version_that_was_asked_for("consul", copy.host, copy.settings)
