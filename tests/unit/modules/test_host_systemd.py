"""Units: their text, their start, and what is said where they do not start."""

from pathlib import Path
from typing import Any

import pytest
from host_commons import HostFault, Waiting
from host_systemd import (
    LocalHost,
    command_line,
    script_main,
    start_unit,
    wait_for_agent,
    write_file,
    write_unit,
)
from support.fakes.fake_host import FakeClock, FakeHost

UNIT = "consul.service"


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    return FakeHost(tmp_path)


def test_words_of_a_command_line_are_quoted_for_systemd() -> None:
    words = ("/opt/consul/bin/consul", "/opt/my consul/50%/$x", 'a"b\\c')
    assert command_line(*words) == '/opt/consul/bin/consul "/opt/my consul/50%%/$$x" "a\\"b\\\\c"'


def test_a_file_is_never_readable_by_others_and_tells_of_a_change(host: FakeHost, tmp_path: Path) -> None:
    path = tmp_path / "default.json"
    assert write_file(host, path, "one", mode=0o640, user="consul")
    assert not write_file(host, path, "one", mode=0o640, user="consul")
    assert write_file(host, path, "two", mode=0o640, user="consul")
    assert path.read_text() == "two"
    assert path.stat().st_mode & 0o777 == 0o640
    assert [one.name for one in tmp_path.iterdir() if one.name.startswith("default.json")] == ["default.json"]


def test_the_environment_is_not_in_the_unit_but_in_a_file_of_roots(host: FakeHost) -> None:
    assert write_unit(host, UNIT, "[Unit]\n", [("TOKEN", "hidden")])
    assert not write_unit(host, UNIT, "[Unit]\n", [("TOKEN", "hidden")])
    assert write_unit(host, UNIT, "[Unit]\n", [("TOKEN", "other")])
    secret = host.environment_dir / "run-consul"
    assert secret.read_text() == 'TOKEN="other"\n'
    assert secret.stat().st_mode & 0o777 == 0o600
    assert host.owners["run-consul.new"] == "root"
    write_unit(host, UNIT, "[Unit]\n", [])
    assert not secret.exists()


def show(active: str, sub: str) -> tuple[int, str]:
    return 0, f"ActiveState={active}\nSubState={sub}"


@pytest.mark.parametrize(
    ("active", "sub", "changed", "expected"),
    [
        ("inactive", "dead", True, ["enable --now"]),
        ("inactive", "dead", False, ["enable --now"]),
        ("active", "running", True, ["enable", "restart"]),
        ("active", "running", False, ["enable"]),
        ("activating", "start", True, ["enable", "restart"]),
        ("activating", "start", False, ["enable --now"]),
        ("failed", "failed", True, ["reset-failed", "enable --now"]),
        ("activating", "auto-restart", False, ["reset-failed", "enable --now"]),
    ],
)
def test_starts_or_restarts_a_unit(host: FakeHost, active: str, sub: str, changed: bool, expected: list[str]) -> None:
    host.answers["systemctl show"] = show(active, sub)
    start_unit(host, UNIT, changed=changed)
    done = [one for one in host.commands if "show" not in one]
    assert done == [f"systemctl {verb} consul.service" for verb in expected]


@pytest.mark.parametrize("why", ["Job for consul.service failed.", "`systemctl enable` has not ended after 330 s"])
def test_a_unit_that_does_not_start_is_explained_by_its_journal(host: FakeHost, why: str) -> None:
    def start() -> tuple[int, str]:
        if "failed" in why:
            return 1, why
        raise HostFault(why)

    host.answers["systemctl enable"] = start
    host.answers["journalctl"] = (0, "==> failed to bind to 172.31.16.5:8301: address already in use")
    with pytest.raises(HostFault) as caught:
        start_unit(host, UNIT, changed=True)
    assert str(caught.value) == (
        f"consul.service does not start: {why}\nLast lines of `journalctl -u consul.service`:\n"
        "==> failed to bind to 172.31.16.5:8301: address already in use"
    )


def test_waiting_for_an_agent_ends_when_its_unit_has_failed_or_at_its_deadline(host: FakeHost) -> None:
    def probe() -> None:
        raise Waiting("no leader")

    host.answers["systemctl show"] = show("activating", "auto-restart")
    host.answers["journalctl"] = (0, "Error: port 4646 is taken")
    with pytest.raises(HostFault, match=r"(?s)^nomad.service has failed\n.*port 4646 is taken"):
        wait_for_agent(host, "nomad.service", "Nomad", probe, 180)
    assert isinstance(host.clock, FakeClock)
    assert host.clock.time - 1000 < 3
    host.answers["journalctl"] = (0, "fingerprinting failed: operation error ec2imds: GetMetadata")
    with pytest.raises(HostFault, match="gave up after 5 s"):
        wait_for_agent(host, "nomad.service", "Nomad", probe, 5)
    host.answers["systemctl show"] = show("active", "running")
    with pytest.raises(HostFault, match="gave up after 20 s of waiting for Nomad: no leader"):
        wait_for_agent(host, "nomad.service", "Nomad", probe, 20)


def test_a_slow_agent_is_waited_for_as_long_as_the_user_waits_for_the_cluster(host: FakeHost) -> None:
    began = host.clock.now()

    def probe() -> None:
        if host.clock.now() - began < 1200:
            raise Waiting("no leader")

    host.answers["systemctl show"] = show("active", "running")
    wait_for_agent(host, "nomad.service", "Nomad", probe)
    assert 100 < len(host.commands) < 150, "after the first seconds, systemctl runs once in ten"


def test_a_fault_is_status_1_and_in_the_units_journal(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    def work(path: Path, host: LocalHost) -> None:
        if path.suffix:
            path.write_text("")
        raise HostFault("the agent refuses\nits configuration")

    for argument, said in (
        ("", "the agent refuses\nits configuration"),
        ("/nonexistent/default.json", "/nonexistent/default.json: No such file or directory"),
    ):
        main: Any = script_main(UNIT, lambda path: Path(path), work)  # type: ignore[arg-type, return-value]
        assert main(argument, host) == 1
        assert f"error: {said}\n" in capsys.readouterr().err
        assert host.journaled.pop() == (UNIT, said)


def test_a_program_that_hangs_or_is_missing_is_a_fault() -> None:
    with pytest.raises(HostFault, match="`sleep 100` has not ended after 0 s"):
        LocalHost().run(["sleep", "100"], seconds=0.01)
    with pytest.raises(HostFault, match="`/nonexistent` cannot be run: No such file"):
        LocalHost().run(["/nonexistent"])
    assert LocalHost().run(["sh", "-c", "echo out; echo err >&2; exit 3"]) == (3, "out\nerr")
