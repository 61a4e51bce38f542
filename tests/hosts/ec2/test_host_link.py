"""The link of a host to its cloud, in plain network namespaces."""

import subprocess
import sys

CLOUD = """
import os, subprocess
from nomad_testkit.ec2.vpc.network import HostLink, route_hosts
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

def boot():
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    holder = subprocess.Popen(["unshare", "--net", "sleep", "60"], **quiet)
    theirs, own = f"/proc/{holder.pid}/ns/net", os.readlink("/proc/self/ns/net")
    made = lambda: Ok(None) if os.readlink(theirs) != own else Pending("it has none")
    wait_until("its network namespace", made, deadline=Deadline.after(60), interval=0.01)
    link.attach(theirs)
    return holder

route_hosts()
link = HostLink("172.31.0.4", "172.31.0.0/20", "0a:ff:ac:1f:00:04")
first = boot()
"""
# A host reboots before the kernel has removed the link of its first boot.
REBOOT = """
second = boot()
enter = ["nsenter", f"--net=/proc/{second.pid}/ns/net"]
print(subprocess.check_output([*enter, "ip", "-4", "-brief", "address", "show", "eth0"], text=True))
link.detach()
print(subprocess.check_output(["ip", "-brief", "link"], text=True))
first.kill(), second.kill()
"""
# Far more connections than the kernel rejects by default, to a host of the same subnet.
GONE = """
link = HostLink("172.31.0.5", "172.31.0.0/20", "0a:ff:ac:1f:00:05")
second = boot()
link.detach()
calls = "for n in $(seq 100); do timeout 20 bash -c '</dev/tcp/172.31.0.5/4647' 2>&1 | head -n 1 & done; wait"
subprocess.run(["nsenter", f"--net=/proc/{first.pid}/ns/net", "env", "LC_ALL=C", "sh", "-c", calls])
first.kill(), second.kill()
"""


def in_a_cloud(script: str) -> str:
    # As in a cloud, /sys stays the machine's.
    command = ["unshare", "--net", "--mount", sys.executable, "-c", CLOUD + script]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_every_connection_to_a_host_that_is_gone_is_rejected() -> None:
    assert in_a_cloud(GONE).count("Network is unreachable") == 100


def test_a_reboot_replaces_the_link_of_the_last_boot() -> None:
    address, links = in_a_cloud(REBOOT).split("\n\n")[:2]
    assert "172.31.0.4/20" in address
    assert "eni-" not in links
