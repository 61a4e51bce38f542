"""Where user data waits, as the host's script finds it in real processes, and what is said about its agents."""

import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import host, stub
from support.eventually import eventually

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.installation import Installation
from nomad_testkit.cluster import user_data_position, waiting_user_data
from nomad_testkit.cluster.log_lines import errors_in, messages, parse
from nomad_testkit.cluster.user_data_position import position, position_script
from nomad_testkit.cluster.waiting_user_data import WaitingUserData, describe, joining_error
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import sections

Waits = Callable[[str], str]

TOKEN = "3f2a9c1e-77b0-4d5e-9a61-0c8d5e4f7b21"
BEFORE = "exec > >(cat) 2>&1\ncat > /dev/null <<END\nif it's open\nEND\necho begun\n"
OF_A_PROBE = [
    '[ERROR] agent.http: Request error: method=GET url=/v1/agent/self from=127.0.0.1:4 error="No cluster leader"',
    '[ERROR] http: request failed: method=GET path=/v1/nodes error="No cluster leader" code=500',
    '[ERROR] agent.client: RPC failed to server: method=ACL.TokenRead error="No cluster leader"',
    "http: TLS handshake error from 127.0.0.1:4: client sent an HTTP request to an HTTPS server",
]


@pytest.fixture
def waits(tmp_path: Path, fake: Any) -> Iterator[Waits]:
    """Give a function that starts user data, and describes it once that has printed "begun" and runs a program."""
    scripts, log = tmp_path / "scripts", tmp_path / "output.log"
    scripts.mkdir()
    fake(user_data_position, SCRIPTS=str(scripts), USER_DATA_LOG=str(tmp_path / "none"), CLOUD_INIT_LOG=str(log))
    started: list[subprocess.Popen[bytes]] = []

    def look() -> dict[str, str]:
        return sections(subprocess.run(["sh", "-c", position_script()], capture_output=True, text=True).stdout)

    def start(text: str) -> str:
        (file := scripts / "part-001").write_text(text)
        with log.open("w") as output:
            command = [text.partition("\n")[0].removeprefix("#!"), str(file)]
            started.append(subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True))
        eventually("its output", lambda: "begun" in log.read_text())
        eventually("its next program", look, lambda found: "process" in found)
        return "; ".join(position(look()))

    yield start
    for process in started:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def test_a_loop_is_quoted_although_it_only_sleeps(waits: Waits) -> None:
    loop = f"until false -H 'X-Key: {TOKEN}' \\\n  http://127.0.0.1:8500 >/dev/null; do\n  # Again.\n  sleep 600\ndone"
    assert waits(f"#!/bin/bash\n{BEFORE}{loop}\necho never\n") == (
        "the user data waits in `until false -H 'X-Key: (hidden)' http://127.0.0.1:8500 >/dev/null; do sleep 600; done`"
        " (line 7 of part-001); its last output: 'begun'"
    )


@pytest.mark.parametrize(
    ("shell", "where"),
    [("/bin/bash", "`main` (line 4 of part-001), which runs `tail"), ("/bin/dash", "`tail")],
)
def test_a_program_shows_no_argument_that_the_script_has_fetched(waits: Waits, shell: str, where: str) -> None:
    fetch = "${0:+sword}${0:+fish}"
    said = waits(f"#!{shell}\nmain() {{ echo begun; tail -qf /dev/null {fetch} 2>/dev/null; }}\n\nmain\n")
    assert f"waits in {where} -qf /dev/null (hidden)`" in said


LOOP = "while true; do sleep 600; done"
BLOCK = "echo begun\n" + ":\n" * 9


@pytest.mark.parametrize(
    ("text", "where"),
    [
        (f"#!/bin/bash\n{{\n{BLOCK}{LOOP}\n}} 2>&1 | cat\n{LOOP}\n", f"`{LOOP}` (line 13 of part-001);"),
        (f"#!/bin/dash\nmain() {{\n{BLOCK}{LOOP}\nsleep 6\n}}\nmain\n", f"`{LOOP}` (line 13 of part-001);"),
        (f"#!/bin/bash\n{{\n{BLOCK}{LOOP}\n{LOOP}\n}}\n", "`sleep 600` (lines 2 to 15 of part-001);"),
        (f"#!/bin/dash\necho begun\nsh -c 'sleep 6''00; :'\n{LOOP}\n", "`sh -c sleep 600; :`;"),
    ],
    ids=["logged by a pipe", "in a function", "one of two", "another program's pause"],
)
def test_a_loop_within_a_block_is_found_by_its_pause(waits: Waits, text: str, where: str) -> None:
    assert f"the user data waits in {where}" in waits(text)


def test_neither_a_here_document_nor_a_token_in_the_output_is_shown() -> None:
    found = {
        "script": "/a/runcmd",
        "lines": "2 4",
        "text": "#!/bin/bash\nlogin <<END\nswordfish\nEND",
        "output": f"+ use {TOKEN}",
    }
    assert position(found) == [
        "the user data waits in `login ...` (line 2 of runcmd)",
        "its last output: '+ use (hidden)'",
    ]
    assert position({}) == ["cloud-init runs, but no script of the user data", "it has no output"]


@pytest.mark.parametrize(
    ("times", "now", "is_quoted"),
    [([70, 100], 150, True), ([70, 70, 100, 100], 150, True), ([95, 100], 120, False), ([100], 100, False)],
)
def test_only_an_error_about_joining_that_goes_on_is_quoted(times: list[int], now: int, is_quoted: bool) -> None:
    joining = "[WARN] agent: (LAN) couldn't join: No installed keys could decrypt the message"
    others = [(at, line) for at in (now - 9, now) for line in ("[ERROR] agent: cannot write the cache", *OF_A_PROBE)]
    logged = messages([*((at, joining) for at in times), *others])
    assert joining_error(logged, now) == (joining if is_quoted else "")


def test_a_failed_request_is_never_the_error_of_an_agent() -> None:
    assert errors_in(map(parse, OF_A_PROBE)) == []


@pytest.mark.parametrize(
    ("addresses", "more"),
    [
        (["172.31.0.4"], ["Consul listens on 172.31.0.4:8500, but not on 127.0.0.1:8500"]),
        (["172.31.0.4", "127.0.0.1"], []),
        (["::"], []),
        ([], []),
    ],
)
def test_the_agents_that_run_are_described(fake: Any, addresses: list[str], more: list[str]) -> None:
    agents: Any = {"consul": Agent("consul", pid=7, http_port=8500), "nomad": Agent("nomad", http_port=4646)}
    fake(waiting_user_data, survey=stub(return_value=Installation(agents, {8500: addresses, 4646: ["10.0.0.1"]})))
    fake(waiting_user_data, last_messages=lambda *_: [parse("[WARN] agent: Join failed")] * 2)
    waiting = host(run=stub(return_value=stub(stdout="")))
    assert describe(waiting)[2:] == [*more, "Consul logs: [WARN] agent: Join failed"]


def test_one_waiting_host_stands_for_its_group(fake: Any) -> None:
    def member(name: str, state: Any) -> tuple[str, Any]:
        facts = {"instance_id": name, "instance.group": name[:-2], "unit_state.side_effect": [state] * 9}
        return name, stub(**facts)

    running, now = stub(active="activating"), 0.0
    states = {"web-0": stub(active="active"), "web-1": HostError("it reboots"), "web-2": running, "web-3": running}
    hosts = [member(name, state) for name, state in (states | {"db-0": running}).items()]
    fake(waiting_user_data, describe=lambda _: ["it waits", "it has no output"])
    watch = WaitingUserData(lambda: now)
    watch.look(hosts)
    assert not any(one.unit_state.called for _, one in hosts)
    now = waiting_user_data.FIRST_LOOK_SECONDS
    watch.look(hosts)
    watch.look(hosts)
    watch.look(hosts, now=True)
    assert watch.seen == "on db-0 and web-2, it waits; it has no output"
    assert [one.unit_state.call_count for _, one in hosts] == [1, 2, 2, 0, 2]
