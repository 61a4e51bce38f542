"""The script that holds a Nomad client, on real processes and sockets in namespaces of their own."""

import subprocess
import sys

import pytest

from nomad_testkit.deployment import keyring
from nomad_testkit.files.scripts import script, with_variables

pytestmark = pytest.mark.ci

SCENE = r"""
import os, shutil, socket, subprocess, sys
from pathlib import Path
from nomad_testkit.wait import wait_until

role, ending, hold, folder = sys.argv[1:]
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
nomad = subprocess.Popen([shutil.copy("/bin/sleep", f"{folder}/nomad"), "infinity"])
is_stopped = lambda: Path(f"/proc/{nomad.pid}/stat").read_text().split()[2] == "T"

def count_looks():
    return len(Path(folder, "looks").read_text())

# Each look of the script leaves a mark, so that "it was not stopped" needs no time.
Path(folder, "looks").touch()
Path(folder, "grep").write_text(f'#!/bin/sh\nprintf x >> {folder}/looks; exec {shutil.which("grep")} "$@"')
Path(folder, "grep").chmod(0o755)
environment = {"PATH": f"{folder}:{os.environ['PATH']}:/usr/sbin"}
pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
holder = subprocess.Popen(["sh", "-c", hold], env=environment, start_new_session=True, **pipes)
wait_until("three looks", lambda: count_looks() >= 3)
assert not is_stopped(), "it has reached no server"

server = socket.create_server(("127.0.0.1", 4647)) if role == "server" else None
if role == "server":
    children = Path(f"/proc/{holder.pid}/task/{holder.pid}/children")
    wait_until("the end of the watch", lambda: len(children.read_text().split()) == 1)
    assert not is_stopped()
    sys.exit()

# A socket that is connected to itself has the server's port as its peer, and nothing listens.
client = socket.socket()
client.bind(("127.0.0.1", 4647))
client.connect(("127.0.0.1", 4647))
wait_until("its stop", is_stopped, interval=0.01)
if ending == "closed":
    for pipe in (holder.stdout, holder.stderr, holder.stdin):
        pipe.close()
elif ending == "terminated":
    os.killpg(holder.pid, 15)
wait_until("its continuation", lambda: not is_stopped(), within=30)
"""


@pytest.mark.parametrize(
    ("role", "ending", "seconds"),
    [("client", "closed", 600), ("client", "terminated", 600), ("client", "limit", 3), ("server", "", 600)],
)
def test_only_a_client_that_has_reached_a_server_is_held_and_always_continues(role, ending, seconds, tmp_path):
    hold = with_variables(script(keyring.__file__, "hold_client.sh"), seconds=seconds)
    apart = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    subprocess.run([*apart, sys.executable, "-c", SCENE, role, ending, hold, str(tmp_path)], check=True, timeout=120)
