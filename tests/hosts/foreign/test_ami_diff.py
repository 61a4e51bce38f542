"""An image in a foreign layout, without python3, is compared with one that was made of a changed instance of it."""

import json
from dataclasses import replace

from support.labs.pytest_runs import Project

from nomad_testkit import Deadline, Settings, diff_amis, wait_until
from nomad_testkit.amis.build import launched
from nomad_testkit.runs.run import Run
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.single_host import await_state
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Ok, Pending

KEY, TOKEN, WORD = "q2vXk8Lm4tYb9RzC1wHs6dNe0uJp3aGf7oVi5xKyTBE=", "7d1f3c52-9a64-4be8-b0c7-52e6a1f4d903", "opensesame"
CHANGES = f"""
set -eu
umask 022
systemctl stop discovery scheduler
rm -rf /opt/consul/*
printf '#!/bin/sh\\necho Nomad v9.9.9\\n' > /tmp/nomad && install /tmp/nomad /usr/bin/nomad
sed -i s/18500/18501/ /etc/consul.d/consul.hcl
echo 'encrypt = "{KEY}"' | install -m 640 -g consul /dev/stdin /etc/consul.d/more.hcl
sed -i 's|^RestartSec=5|EnvironmentFile=/srv/scheduler.env|' /usr/lib/systemd/system/scheduler.service
echo NOMAD_TOKEN={TOKEN} | install -m 600 /dev/stdin /srv/scheduler.env
systemctl disable discovery
echo consul:{WORD} | chpasswd
echo {WORD} | install -m 600 /dev/stdin '/etc/odd
$(name)'
mkdir -m 700 /opt/app && echo {WORD} > /opt/app/users.txt
chmod 600 /etc/issue
rm /etc/issue.net /usr/bin/tac
rmdir /usr/games
mkdir /root/.docker && echo {WORD} > /root/.docker/config.json
ln -s {WORD} /srv/link
cp -p /usr/bin/yes /tmp/yes && printf X | dd of=/usr/bin/yes conv=notrunc && touch -r /tmp/yes /usr/bin/yes
mkdir -p /tmp/probe/DEBIAN && cd /tmp/probe/DEBIAN
printf 'Package: probe\\nVersion: 1.0\\nArchitecture: all\\nMaintainer: a\\nDescription: a\\n' > control
dpkg-deb --build /tmp/probe && dpkg --install /tmp/probe.deb
"""


def test_every_change_is_shown_and_nothing_else(user: Project, image: str, nomad_settings: Settings) -> None:
    """The new image has the host keys, machine id and logs of the instance that it was made of."""
    settings = replace(nomad_settings, ami=image, artifacts=user.folder / "artifacts")
    with user.commands(), open_target(settings, progress=print) as target:
        assert isinstance(target, EmbeddedTarget)
        ec2, runs = target.ec2.client("ec2"), Run.every()
        with launched(settings, image, ssh_user="admin", target=target, progress=print) as host:
            host.run(CHANGES, sudo=True, timeout=600)
            changed = int(host.run("date +%s").stdout)
            new = ec2.create_image(InstanceId=host.instance_id, Name="changed", NoReboot=True)["ImageId"]
            await_state(ec2, new, "available")

            def later() -> Ok[None] | Pending:
                return Ok(None) if int(host.run("date +%s").stdout) > changed else Pending("the same second")

            wait_until("a launch time after the changes", later, deadline=Deadline.after(600))
        found = diff_amis(settings, image, new, target=target, progress=print)
        assert Run.every() == runs

    print(found)
    assert [(one.name, one.new) for one in found.agents] == [("nomad", "9.9.9")]
    assert list(map(str, found.packages)) == ["+ probe 1.0"]
    assert list(map(str, found.units)) == ["- discovery.service enabled"]
    files = {one.path.replace("/usr/lib/", "/lib/"): (*one.lines, *one.details) for one in found.files}
    assert files.pop("/usr/bin/nomad")[0].startswith("binary or large")
    assert files.pop("/usr/bin/tac")
    assert files == {
        "/etc/consul.d/consul.hcl": ("-   http = 18500", "+   http = 18501"),
        "/etc/consul.d/more.hcl": ('+ encrypt = "(hidden)"',),
        "/lib/systemd/system/scheduler.service": ("- RestartSec=5", "+ EnvironmentFile=/srv/scheduler.env"),
        "/srv/scheduler.env": ("content hidden",),
        "/etc/issue.net": ("content hidden",),
        "/usr/bin/yes": ("content changed, hidden",),
        "/usr/games": ("directory",),
        "/root/.docker": ("directory",),
        "/root/.docker/config.json": ("content hidden",),
        "/srv/link": ("link to (hidden), which is missing",),
        "/opt/app": ("directory",),
        "/etc/shadow": ("content changed, hidden",),
        "/etc/odd\n$(name)": ("content hidden",),
        "/opt/app/users.txt": ("content hidden",),
        "/etc/issue": ("mode 644 -> 600",),
    }
    assert not [why for why in found.not_compared if "could not be read" in why]
    shown = json.dumps(found.describe()) + found.text(whole=True)
    assert not [secret for secret in (KEY[:20], TOKEN, WORD) if secret in shown]
