"""A cancelled job interrupts the tests of every bundled workflow, and then sweeps; the programs are stand-ins."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from support.labs.workflows import INSTALLS, SUDO, load, write_program

from nomad_testkit.modules.bundle import examples_dir

WORKFLOWS = sorted(path for path in examples_dir().glob("*/*.yml") if not path.name.startswith("release-"))
"""Those of a release run their tests in the others."""
PROGRAM = f"""#!/bin/sh
case "${{0##*/}} $*" in
  *nightly* | *review* | *pytest*) exec {sys.executable} -ISc '
import os, signal
wanted = [signal.SIGINT, signal.SIGTERM]
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print(os.getpid(), flush=True)
print("interrupted" if signal.sigtimedwait(wanted, 10) else "ran on")
raise SystemExit(2)' ;;
  *sweep*) echo "$*" ;;
esac
"""


def scripts(path: Path) -> tuple[str, list[str]]:
    """Return the script that runs the tests, and those that the CI still runs once that is cancelled."""
    definition = load(path)
    if "jobs" in definition:
        steps = [step for step in next(iter(definition["jobs"].values()))["steps"] if "run" in step]
        (at,) = (at for at, step in enumerate(steps) if re.search("testkit (nightly|review)|pytest", step["run"]))
        return steps[at]["run"], [step["run"] for step in steps[at:] if step.get("if") in ("always()", "cancelled()")]
    job = next(job for job in definition.values() if "script" in job)
    return "\n".join(line for line in job["script"] if not INSTALLS.search(line)), job.get("after_script", [])


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_a_cancelled_job_interrupts_the_tests_and_waits_for_their_teardown(path: Path, tmp_path: Path) -> None:
    for name in ("nomad-testkit", "pytest", "python", "python3"):
        write_program(tmp_path / ".venv/bin" / name, PROGRAM)
    write_program(tmp_path / "bin/sudo", SUDO)
    connected = "connected" in path.name  # these install into the runner's Python, and deploy nothing
    environment = {
        "PATH": f"{tmp_path / ('.venv/bin' if connected else 'bin')}:{os.defpath}",
        "KEPT": "kept",
        "AWS_WEB_IDENTITY_TOKEN_FILE": "token",
        "CI_JOB_STATUS": "canceled",
    }

    def start(script: str) -> subprocess.Popen[str]:
        # From a file, as the runners do: with -c, bash would exec the last command by itself.
        (tmp_path / "step.sh").write_text(script)
        command = ["bash", "-e", "step.sh"]
        return subprocess.Popen(
            command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
        )

    tests, afterwards = scripts(path)
    with start(tests) as step:
        assert step.stdout is not None
        try:
            pid = int(step.stdout.readline())
            if "github" in path.name:
                assert pid == step.pid, "GitHub signals only the step's own process"
                step.send_signal(signal.SIGINT)
            else:
                os.killpg(step.pid, signal.SIGTERM)
            assert step.stdout.read() == "interrupted\n"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(step.pid, signal.SIGKILL)
    swept = "".join(start(script).communicate()[0] for script in afterwards)
    assert swept == ("" if connected else "sweep --wait 4m\n")
