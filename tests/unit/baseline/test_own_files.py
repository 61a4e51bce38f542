"""The team's programs, settings and timers."""

import base64
import json
import re
import subprocess
from typing import Any

import pytest

from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.losses import is_loss
from nomad_testkit.baseline.migration import stored_record
from nomad_testkit.baseline.record import FILES, REACH, SUCCEEDS, SUITES, TIMERS, Group, Record
from nomad_testkit.baseline.views.files import files_of
from nomad_testkit.baseline.wording import general, safe_key
from nomad_testkit.files.scripts import script
from nomad_testkit.scenarios import timers
from nomad_testkit.scenarios.timers import how_it_ended

TOOL, SCRIPT = "/usr/local/bin/tool", "#!/bin/sh\necho a\necho b\n"
SYSCTL, UNIT, DOCKER = "/etc/sysctl.d/90-a.conf", "/etc/systemd/system/a.service", "/etc/docker/daemon.json"
ENV, YAML, INI, ROTATE = "/etc/default/nomad", "/etc/a/a.yml", "/etc/a.ini", "/etc/logrotate.d/a"
LOGS = "/var/log/a {\n daily\n copytruncate\n postrotate\n  pkill a\n endscript\n}"
JOURNAL = {"/etc/systemd/journald.conf": "[Journal]\n#Storage=auto"}
DROP_IN, PERSISTENT = "/etc/systemd/journald.conf.d/a.conf", "[Journal]\nStorage=persistent"


def host(files: Any, packaged: str = "", kernel: str = "") -> Record:
    """Each file is its text, or its text and mode; those in a bin directory are executable."""
    full = {
        path: one if isinstance(one, tuple) else (one, 755 if "bin/" in path else 644) for path, one in files.items()
    }
    programs = [path for path, (_, mode) in full.items() if "bin/" in path and mode % 2]
    output = {
        "own": "\n".join(f"{path}\tf\t9\t0:root:0:root:{mode}\tf" for path, (_, mode) in full.items()),
        "texts": "\n".join(f"{path}\t{base64.b64encode(text.encode()).decode()}" for path, (text, _) in full.items()),
        "programs": "\n".join([*programs, packaged]),
        "kernel": kernel,
    }
    return Record({}, views={FILES: {"web": files_of(output, str)}})


@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        ({TOOL: SCRIPT}, host({}), "tool is gone"),
        ({TOOL: SCRIPT}, host({TOOL: (SCRIPT, 644)}), "no longer executable"),
        ({TOOL: SCRIPT}, host({f"{TOOL}2": SCRIPT}), "tool is gone"),
        ({TOOL: SCRIPT}, host({f"{TOOL}2": SCRIPT, UNIT: f"ExecStart={TOOL}2"}), ""),
        ({TOOL: SCRIPT}, host({}, packaged="/usr/bin/tool"), ""),
        ({TOOL: SCRIPT}, host({TOOL: "#!/bin/bash\ntrue"}), ""),
        ({f"{TOOL}-1.2": "a"}, host({f"{TOOL}-1.3": "b"}), ""),
        ({TOOL: SCRIPT}, host({"/usr/local/sbin/tool": "other", TOOL: SCRIPT}), f"it overrides {TOOL}"),
        ({TOOL: SCRIPT}, host({TOOL: (SCRIPT, 777)}), "is now world-writable (0755 -> 0777)"),
        ({TOOL: (SCRIPT, 777)}, host({TOOL: (SCRIPT, 775)}), ""),
        ({"/etc/cron.d/a": "@daily root a"}, host({"/etc/cron.d/b": "@daily root b"}), "/etc/cron.d/a is gone"),
        ({SYSCTL: "vm.a = 1"}, host({}), "sysctl vm.a is no longer set (was 1)"),
        ({SYSCTL: "vm.a = 1"}, host({"/etc/sysctl.d/b.conf": "vm/a=2"}), ""),
        ({SYSCTL: "vm.a = 1"}, host({SYSCTL: "vm.a = 1", "/etc/sysctl.d/99.conf": "vm.a=2"}), "by /etc/sysctl.d/99"),
        ({SYSCTL: "vm.a = 1"}, host({SYSCTL: "vm.a = 1"}, kernel="vm.a=2"), "overridden at run time"),
        ({DOCKER: '{"a": 1, "b": {"c": 2}}'}, host({DOCKER: '{"a": 2}'}), f"b.c in {DOCKER} is no longer set"),
        ({"/etc/cron.d/a": "@daily root a"}, host({}), "/etc/cron.d/a is gone"),
        ({"/etc/cron.d/a": "@daily root a"}, host({"/etc/cron.d/b": "@daily root a\n@daily root b"}), ""),
        ({ENV: "A=b"}, host({ENV: 'A=""'}), f"A in {ENV} is now empty"),
        ({ENV: "A=b"}, host({ENV: "A=null"}), "is now empty"),
        ({ENV: "A=b"}, host({ENV: "export A=c # why"}), ""),
        ({ENV: "A=b"}, host({UNIT: "[Service]\nEnvironment=A=b"}), ""),
        ({ENV: "A=b"}, host({INI: "A=b"}), ""),
        ({INI: 'a=""\nb=1'}, host({INI: "b=1"}), ""),
        ({INI: "[a]\nx=1\n[b]\nx=1\ny=1"}, host({INI: "[a]\nx=1\n[b]\ny=1"}), "one of the file's blocks"),
        ({INI: "[a]\nx=1\n[b]\nx=1"}, host({INI: "[a]\nx=1\n[c]\nx=1"}), ""),
        ({DOCKER: '{"a": [{"b": 1}]}'}, host({DOCKER: '{"a": []}'}), "is now empty"),
        ({YAML: "a: {b: 1, c: 2}"}, host({YAML: "a:\n  b: 1"}), "a.c in"),
        ({YAML: "sinks: {a: {type: s3}}"}, host({YAML: "sinks: {b: {type: s3}}"}), ""),
        ({YAML: "a: &a {b: *a}"}, host({YAML: "{{"}), ""),
        ({ROTATE: LOGS}, host({ROTATE: LOGS.replace("copytruncate", "")}), "copytruncate in"),
        ({ROTATE: LOGS}, host({ROTATE: LOGS.replace("daily", "weekly").replace("pkill", "kill")}), ""),
        ({ROTATE: LOGS}, host({ROTATE: (LOGS, 664)}), "group-writable (0644 -> 0664), so logrotate ignores it"),
        ({SYSCTL: "vm.swappiness = 60"}, host({}), ""),
        ({SYSCTL: "vm.swappiness = 1"}, host({SYSCTL: "vm.swappiness = 60"}), "back at its default: 1 -> 60"),
        ({**JOURNAL, DROP_IN: "[Journal]\nStorage=auto"}, host(JOURNAL), ""),
        ({**JOURNAL, DROP_IN: PERSISTENT}, host(JOURNAL), "Storage of journald"),
        ({**JOURNAL, DROP_IN: PERSISTENT}, host({**JOURNAL, DROP_IN: "Storage=persistent"}), "Storage of journald"),
        ({"/usr/local/sbin/lsmod": "#!/bin/sh\n# Of the embedded EC2"}, host({}), ""),
    ],
)
def test_files(old: Any, new: Record, lost: str) -> None:
    found = list(map(str, compare(host(old), new).losses))
    assert (len(found), lost in "".join(found)) == (bool(lost), True), found


def test_any_changed_mode_is_listed() -> None:
    found = compare(host({ENV: "A=b"}), host({ENV: ("A=b", 600)}))
    assert [(one.key, one.old, one.new, one.is_loss) for one in found.differences] == [(ENV, "0644", "0600", False)]


def test_no_value_is_recorded() -> None:
    files = {"/etc/a.env": "DB=swordfish\nc3dvcmRmaXNo1x9Kq7w==", TOOL: "#!/bin/sh\nlogin swordfish"}
    files |= {"/etc/a/phrase": "swordfish is\nit", "/etc/a.conf": "swordfish", YAML: "a: swordfish"}
    files |= {UNIT: "[Service]\nEnvironment=DB=swordfish", "/etc/b.conf": "user a\nlogin swordfish"}
    assert not re.search("swordfish|c3dv", json.dumps(host(files).describe()))


@pytest.mark.parametrize(("old", "new", "lost"), [(0, 1, True), (6, 203, True), (6, 7, False), (1, 0, False)])
def test_timers(old: int, new: int, lost: bool) -> None:
    def ended(status: int) -> str:
        result = "exit-code" if status else "success"
        return how_it_ended(
            {"SubState": "dead", "Result": result, "ExecMainStatus": str(status), "ConditionResult": "yes"}
        )

    assert is_loss(TIMERS, "a.service", ended(old), ended(new)) == lost


@pytest.mark.parametrize(("old", "new", "lost"), [(True, False, True), (True, None, False), (False, True, False)])
def test_a_port_of_a_job_has_to_stay_reachable(old: Any, new: Any, lost: bool) -> None:
    assert is_loss(REACH, "http", old, new) == lost


@pytest.mark.parametrize(
    ("service", "is_listed"),
    [("run-r0123456789abcdef0123456789abcdef", False), ("run-u12", False), ("run-parts", True), ("backup", True)],
)
def test_a_stored_timer_without_a_name_is_not_gone(service: str, is_listed: bool) -> None:
    stored = {f"{safe_key(general(f'{service}.service'))} on clients": SUCCEEDS}
    old = stored_record({"release": "0.9.0", **Record({SUITES: Group({TIMERS: stored})}).describe()})
    found = compare(old, Record({SUITES: Group({TIMERS: {}})}))
    assert bool(found.differences) == is_listed


def test_only_a_timer_that_systemd_has_named_is_left_out() -> None:
    programs = {
        "systemctl": """case "$*" in
            list-units*) printf '%s.timer loaded\\n' run-r0a1b run-backup named ;;
            *Transient*run-backup*) echo Transient=no ;;
            *Transient*) echo Transient=yes ;;
            *) echo "Unit=${4%.timer}.service" ;;
        esac""",
        "dpkg": "false",
        "rpm": "false",
    }
    text = "".join(f"{name}() {{ {body}; }}\n" for name, body in programs.items()) + script(
        timers.__file__, "timers.sh"
    )
    found = subprocess.run(["sh", "-c", text], capture_output=True, text=True, check=True).stdout
    assert found.split() == ["run-backup.service", "named.service"]
