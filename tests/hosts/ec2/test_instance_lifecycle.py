"""The life of instances: stop and start, reboot, power-off, failing user data, and images of them."""

import shlex

from support.eventually import eventually
from support.labs.ec2_box import Launch

from nomad_testkit.errors import HostError

METADATA = "http://169.254.169.254"
OWNED = """
import os, struct
path, nobody = "/opt/owned", 0xFFFFFFFF
if not os.path.exists(path):
    open(path, "w").close()
    os.chown(path, 1234, 5678)
    os.chmod(path, 0o4750)
    os.setxattr(path, "security.capability", struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0))
    acl = ((1, 7, nobody), (2, 5, 1234), (4, 5, nobody), (8, 4, 5678), (16, 5, nobody), (32, 0, nobody))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in acl)
    os.setxattr(path, "system.posix_acl_access", acl)
found = os.stat(path)
print(found.st_uid, found.st_gid, oct(found.st_mode), {name: os.getxattr(path, name) for name in os.listxattr(path)})
"""
"""Makes a file with everything that names users, unless it exists, and prints how the host sees it."""


def test_stop_and_start_keep_disk_and_address(launch: Launch) -> None:
    with launch(UserData="#!/bin/sh\necho once >> /var/lib/boots\n") as box:
        box.await_status_ok()
        box.await_user_data()
        box.run("echo kept > /var/lib/kept")
        identity = box.run("cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub")
        box.api.stop_instances(InstanceIds=[box.instance_id])
        assert box.state in ("stopping", "stopped")
        box.await_state("stopped")
        box.ssh.close()
        box.api.start_instances(InstanceIds=[box.instance_id])
        box.await_state("running")
        box.await_status_ok()
        box.await_user_data()
        assert box.run("cat /var/lib/kept").strip() == "kept"
        assert box.run("cat /var/lib/boots").split() == ["once"]
        assert box.run("cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub") == identity
        assert box.describe()["PrivateIpAddress"] == box.private_ip


def test_reboot_even_with_a_process_that_outlives_its_unit(launch: Launch) -> None:
    with launch() as box:
        box.await_status_ok()
        box.run("systemd-run --quiet -p KillMode=process sh -c '(trap \"\" TERM HUP; exec sleep 9999) & wait'")

        def began() -> str:
            box.ssh.close()
            try:
                return box.run("stat -c %Y /proc/1")
            except HostError:  # it is shutting down
                return ""

        before = began()
        box.api.reboot_instances(InstanceIds=[box.instance_id])
        eventually("another boot", began, lambda now: now not in ("", before))
        assert box.state == "running"
        console = box.api.get_console_output(InstanceId=box.instance_id)["Output"]
        assert "Sending SIGTERM to remaining" in console
        assert "Sending SIGKILL to remaining" not in console, "systemd has waited out its own 90 s"


def test_power_off_from_inside_stops_it(launch: Launch) -> None:
    with launch() as box:
        box.await_status_ok()
        box.run("systemd-run --quiet systemctl poweroff")
        box.await_state("stopped")
        assert "InstanceInitiatedShutdown" in box.describe()["StateReason"]["Code"]


def test_failed_user_data_is_reported(launch: Launch) -> None:
    with launch(UserData="#!/bin/sh\necho about to fail\nexit 1\n") as box:
        box.await_status_ok()
        box.await_user_data()
        assert box.run("cloud-init status || true").strip() == "status: error"
        assert "about to fail" in box.run("cat /var/log/cloud-init-output.log")


def test_an_image_of_an_instance(launch: Launch) -> None:
    with launch(UserData="#!/bin/sh\necho first > /opt/made\n") as origin:
        origin.await_status_ok()
        origin.await_user_data()
        identity = origin.run("cat /etc/machine-id")
        owned = origin.run(f"python3 -c {shlex.quote(OWNED)}")
        assert owned.startswith("1234 5678 0o104750 {"), owned
        origin.run("rm /usr/bin/curl; rm -f /etc/ssh/ssh_host_*; : > /etc/machine-id; rm -rf /var/lib/cloud")
        origin.api.stop_instances(InstanceIds=[origin.instance_id])
        origin.await_state("stopped")
        image_id = origin.api.create_image(InstanceId=origin.instance_id, Name="made in a test")["ImageId"]

        image = origin.await_image(image_id)
        assert image["RootDeviceType"] == "ebs"
    with launch(ImageId=image_id, UserData="#!/bin/sh\necho second > /opt/again\n") as copy:
        copy.await_status_ok()
        copy.await_user_data()
        assert copy.run("cat /opt/made /opt/again").split() == ["first", "second"]
        assert copy.run("command -v curl || echo none").strip() == "none"
        assert copy.run("cat /etc/machine-id") != identity
        assert copy.run(f"python3 -c {shlex.quote(OWNED)}") == owned
        fetch = f"import urllib.request as u; print(u.urlopen('{METADATA}/latest/meta-data/ami-id').read().decode())"
        assert copy.run(f'python3 -c "{fetch}"').strip() == image_id
    copy.api.deregister_image(ImageId=image_id)
    assert copy.api.describe_images(Filters=[{"Name": "name", "Values": ["made in a test"]}])["Images"] == []
