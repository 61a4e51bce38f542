"""Instances of the image with Consul and Nomad, on which tests run the host scripts."""

import io
import json
import shlex
import tarfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import HostError
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.modules.iam_policies import CONSUL_AUTO_JOIN, ec2_trust
from nomad_testkit.wait import Deadline
from support.eventually import SECONDS, eventually
from support.labs.ec2_box import Box, Launch

TAG_KEY, TAG_VALUE = "consul-servers", "auto join"
TAGS = ("--cluster-tag-key", TAG_KEY, "--cluster-tag-value", TAG_VALUE)
CONSUL, NOMAD = "http://127.0.0.1:8500", "http://127.0.0.1:4646"
RUN_CONSUL, RUN_NOMAD = "/opt/consul/bin/run-consul", "/opt/nomad/bin/run-nomad"


@dataclass(frozen=True)
class File:
    """A file to copy to a host."""

    path: str
    text: str
    mode: int = 0o644
    owner: str = "root"


class ScriptHost(Box):
    """An instance on which a test runs the scripts."""

    def script(self, *words: str) -> str:
        """Run a script as root and return its output; it must succeed."""
        return self.run(f"{shlex.join(words)} 2>&1")

    def refused(self, *words: str) -> str:
        """Run a script as root and return its output and status; it must fail."""
        said = self.run(f"{shlex.join(words)} 2>&1 || echo status=$?")
        assert "status=" in said, f"{words} ended well: {said}"
        return said

    def start_script(self, *words: str) -> None:
        """Run a script as root in the background."""
        self.write("/root/script.sh", f"{shlex.join(words)} >/root/said 2>&1\necho status=$? >/root/ended\n")
        self.run("rm -f /root/ended; systemd-run --quiet --collect --unit=script /bin/sh /root/script.sh")

    def await_script(self) -> None:
        """Wait for the end of the script in the background; it must succeed."""
        self.await_answer("the script's end", "cat /root/said /root/ended", "status=")
        assert self.run("cat /root/ended").strip() == "status=0", self.run("cat /root/said")

    def write(self, path: str, text: str, *, mode: int = 0o644, owner: str = "root") -> str:
        """Write a file and return its path."""
        self.put_files([File(path, text, mode, owner)])
        return path

    def put_files(self, files: Iterable[File]) -> None:
        """Write files, and create their folders."""
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as archive:
            for file in files:
                data = file.text.encode()
                entry = tarfile.TarInfo(file.path.lstrip("/"))
                entry.size, entry.mode, entry.uname, entry.gname = len(data), file.mode, file.owner, file.owner
                archive.addfile(entry, io.BytesIO(data))
        packed.seek(0)
        self.ssh.ensure(Deadline.after(SECONDS))
        self.ssh.run("tar --extract --preserve-permissions --file=- --directory=/", stdin=packed, sudo=True)

    def put_scripts(self) -> str:
        """Copy all scripts to a folder, as for an image, and return the folder."""
        self.put_files(File(f"/root/kit/{script.name}", script.read_text()) for script in host_scripts())
        return "/root/kit"

    def get(self, url: str, *options: str) -> Any:
        """Get a URL as JSON, on the host itself."""
        return json.loads(self.run(shlex.join(["curl", "-sS", "--fail-with-body", *options, url])))

    def await_answer(self, what: str, command: str, wanted: str) -> str:
        """Run a command until its output contains `wanted`, and return the output."""

        def said() -> str:
            try:
                return self.run(f"{{ {command} ; }} 2>&1 || true")
            except HostError as error:  # it may just be going down for a reboot
                return str(error)

        return eventually(what, said, lambda text: wanted in text, where=self.instance_id)

    def reset(self) -> None:
        """Stop both agents, and delete their units, configuration and state."""
        self.run(
            "systemctl kill --signal=KILL script nomad consul 2>/dev/null; pkill -KILL -x nomad;"
            " systemctl disable --now nomad consul 2>/dev/null; systemctl reset-failed 2>/dev/null;"
            " rm -rf /opt/consul/data/* /opt/nomad/data/* /opt/consul/config/* /opt/nomad/config/*"
            " /etc/systemd/system/consul.service /etc/systemd/system/nomad.service /etc/default/run-*;"
            " systemctl daemon-reload"
        )


@contextmanager
def script_hosts(cloud: EmbeddedEc2, image: str, folder: Path, *options: dict[str, Any]) -> Iterator[list[ScriptHost]]:
    """Run an instance for each of `options` of RunInstances, with the role that agents need for discovery."""
    iam = cloud.client("iam")
    iam.create_role(RoleName="scripts", AssumeRolePolicyDocument=ec2_trust())
    iam.put_role_policy(RoleName="scripts", PolicyName="reads", PolicyDocument=CONSUL_AUTO_JOIN)
    iam.create_instance_profile(InstanceProfileName="scripts")
    iam.add_role_to_instance_profile(InstanceProfileName="scripts", RoleName="scripts")
    tags = [{"ResourceType": "instance", "Tags": [{"Key": TAG_KEY, "Value": TAG_VALUE}]}]
    launch = Launch(cloud, folder, ImageId=image, IamInstanceProfile={"Name": "scripts"}, TagSpecifications=tags)
    with ExitStack() as stack:
        hosts = []
        for one in options:
            box = stack.enter_context(launch(**one))
            host = ScriptHost(cloud, box.instance_id, launch.key_path)
            stack.callback(host.ssh.close)
            hosts.append(host)
        for host in hosts:
            host.await_status_ok()
        yield hosts
