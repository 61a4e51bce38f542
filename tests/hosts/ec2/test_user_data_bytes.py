"""User data reaches a host unchanged, compressed or not; hosts work if their cloud was started with a strict umask."""

import base64
import gzip
import os
from pathlib import Path

import pytest
from support.labs.ec2_box import Launch

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage

CRLF = b"#!/bin/sh\nprintf '%s' 'a\r\nb' > /run/ran # \xc3\xa9\n"


@pytest.mark.parametrize("data", [CRLF, gzip.compress(CRLF, mtime=0)], ids=["plain", "gzip"])
def test_user_data_arrives_unchanged(launch: Launch, data: bytes) -> None:
    with launch(UserData=data) as box:
        box.await_user_data()
        assert base64.b64decode(box.run("base64 /var/lib/cloud/instance/user-data.txt")) == data
        assert base64.b64decode(box.run("base64 /run/ran")) == b"a\r\nb"


def test_a_strict_umask_does_not_affect_the_hosts_files(debian: LocalImage, tmp_path: Path) -> None:
    before = os.umask(0o077)
    try:
        with (
            EmbeddedEc2.start(region="us-east-1", images=[debian]) as cloud,
            Launch(cloud, tmp_path, ImageId=debian.image_id)() as box,
        ):
            written = "/ /etc/resolv.conf /etc/hostname /etc/ssl/certs/ca-certificates.crt /usr/local/share"
            box.run("true")
            modes = box.ssh.run(f"stat -L -c '%a %n' {written}").stdout
            assert [line.split()[0] for line in modes.splitlines()] == ["755", "644", "644", "644", "755"], modes
            assert box.ssh.run("getent hosts ec2.us-east-1.amazonaws.com && umask").stdout.strip().endswith("0022")
    finally:
        os.umask(before)
