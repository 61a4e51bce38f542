"""Which differences between two starts of a service are failures."""

import re
from dataclasses import replace

import pytest

from nomad_testkit.errors import HostError
from nomad_testkit.scenarios.reboot.changed_starts import changes, is_starting
from nomad_testkit.scenarios.reboot.next_boot import failures
from nomad_testkit.scenarios.reboot.starts import Process, Source, Starts, parse_starts

LATE, EARLY, OF_IMAGE = 9.0, 2.0, -9.0


def starts(command: str, *sources: Source) -> Starts:
    variables = dict(word.split("=") for word in command.split() if re.match(r"[A-Z_]+=", word))
    arguments = command.split()[len(variables) :]
    return Starts({("a.service", ""): Process(arguments[0], arguments, variables, 77, 5.0)}, {"a.service": sources})


@pytest.mark.parametrize(
    ("before", "after", "text", "written", "expected"),
    [
        ("a --level warning", "a --level info", "L=info", LATE, ["--level changes from warning to info"]),
        ("a /tmp/x1 --jobs=2", "a /tmp/y2 --jobs=4", "N=4", LATE, ["--jobs changes from 2 to 4"]),
        ("a", "a --verbose", "OPTS=--verbose", LATE, ["--verbose appears"]),
        ("a", "PROXY=10.0.0.9 a", "PROXY=10.0.0.9", LATE, ["PROXY appears"]),
        ("a --debug", "a", "OPTS=", LATE, ["--debug disappears"]),
        ("MODE=fast a", "a", "MODE=fast", EARLY, ["MODE disappears"]),
        ("a", "b", "ExecStart=/bin/b", LATE, ["the program changes"]),
        ("PASSWORD=1 a", "PASSWORD=1234 a", "PASSWORD=1234", LATE, ["PASSWORD changes"]),
        ("a -k old", "a -k secret", "K=secret", LATE, ["-k changes"]),
        ("a", "a -psecret", "O=-psecret", LATE, ["-p appears"]),
        ("INVOCATION_ID=1 LANG=C a", "INVOCATION_ID=2 LANG=en a", "2 en", LATE, []),
        ("TOKEN=abc a", "TOKEN=xyz a", "TOKEN=abc", LATE, []),
        ("a --bind 10.0.0.1", "a --bind 10.0.0.2", "N=2", LATE, []),
        ("a --join 10.0.0.1,10.0.0.2", "a --join 10.0.0.2,10.0.0.1", "", LATE, []),
        ("a --join 10.0.0.1,10.0.0.2", "a --join 10.0.0.2", "", LATE, []),
        ("a --splay 1", "a --splay 2", "#!/bin/sh\nexec a 2>&1", OF_IMAGE, []),
        ("a: 1 busy", "a: 2 busy", "N=2", LATE, []),
        ("a -x", "sh /bin/wrap", "ExecStart=/bin/sh /bin/wrap", LATE, []),
        ("REEXEC=1 a", "a", "N=1", OF_IMAGE, []),
        ("a", "REEXEC=1 a", "N=1", LATE, []),
    ],
)
def test_only_configured_values_count(before: str, after: str, text: str, written: float, expected: list[str]) -> None:
    found = changes(starts(before, Source("/etc/a", text, written)), starts(after))
    assert [f"{one.setting} {one.how}" for one in found] == expected


def test_hosts_share_a_failure_that_names_the_late_file() -> None:
    found = list(changes(starts("N=1 a", Source("/etc/a", "N=2", LATE)), starts("N=2 a")))
    (failure,) = failures({"web-0": found, "web-1": found, "db-0": []})
    assert failure.cause == "a.service was not restarted after /etc/a was written: at a reboot, N changes from 1 to 2"
    assert (failure.subject, failure.values) == ("changed-at-boot: a.service", ("N differs",))
    assert failure.hosts == ("web-0", "web-1")


def test_a_variable_that_systemd_no_longer_passes_on_has_changed() -> None:
    before = replace(starts("SUPERVISOR_PROCESS_NAME=web PROXY=on a"), of_manager={"PROXY": "on"})
    (change,) = changes(before, starts("SUPERVISOR_PROCESS_NAME=web a"))
    assert (change.unit, change.setting) == ("web in a.service", "PROXY")


def test_a_wrapper_is_still_starting_until_it_has_started_its_daemon() -> None:
    assert is_starting(starts("a -x"), starts("sh /bin/wrap"))
    assert not is_starting(starts("a -x"), starts("a -y"))


def test_a_short_lived_child_is_no_daemon() -> None:
    processes = ("1 100 - wrap", "2 200 1 daemon", "3 9900 1 sleep")
    output = "\036clock\n100 1000\n\036manager\n" + "".join(f"\036process a.service {one}\n" for one in processes)
    assert [name for _, name in parse_starts(f"{output}\036end\n", least_age=5).processes] == ["", "daemon"]
    with pytest.raises(HostError, match="needs root"):
        parse_starts(output, least_age=5)
