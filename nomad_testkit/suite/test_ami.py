"""What is true of any good image, however its agents were installed; tested on one instance without user data.

pytest --pyargs nomad_testkit.suite -m ami                          the AMI that Packer builds from the bundled template
pytest --pyargs nomad_testkit.suite -m ami --nomad-ami ami-0abc     one of yours

A booted host has its own keys and ids; files of the image are older than the instance.
What a test passes to `require_none` can be waived; any other failure cannot.
"""

import posixpath
import re
import shlex
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Deadline, Host, Settings
from nomad_testkit.amis.inspection import baked_in, boot, configuration
from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY, RULES, Defect, finds, require_none
from nomad_testkit.checks import AGENTS
from nomad_testkit.errors import TestkitError
from nomad_testkit.operations import get_agent
from nomad_testkit.plugin.audit_hooks import record

if TYPE_CHECKING:
    from nomad_testkit.agents.agent import Agent
    from nomad_testkit.audit.waivers import Waiver
    from nomad_testkit.checks import AgentName
    from nomad_testkit.targets import Target

pytestmark = [pytest.mark.ami, pytest.mark.xdist_group("ami")]

OLDEST_KERNEL = (4, 14)
"""The kernel of Amazon Linux 2, the oldest distribution on which Nomad's exec driver is still common."""
BOOT_SECONDS = 120.0
FOLDERS = (("", 0o755), ("/bin", 0o755), ("/config", 0o755), ("/data", 0o750))
"""Below the path that the kit's installer was given, with their modes."""


@pytest.fixture(scope="module")
def launched(nomad_ami_host: Host, nomad_target: Target) -> float:
    """The launch time of the instance in EC2, in seconds since 1970."""
    ec2 = nomad_target.client("ec2")
    instance = ec2.describe_instances(InstanceIds=[nomad_ami_host.instance_id])["Reservations"][0]["Instances"][0]
    return float(instance["LaunchTime"].timestamp())


@finds("ami-no-agent")
def test_an_agent_is_installed(nomad_ami_host: Host) -> None:
    missing = "found neither consul nor nomad; expected one as a process, in a unit or in PATH"
    require_none([] if nomad_ami_host.agents else [Defect("ami-no-agent", missing)])


@pytest.mark.parametrize("agent", AGENTS)
@finds("ami-{agent}-version")
def test_the_agent_is_the_version_that_was_asked_for(
    agent: AgentName, nomad_ami_host: Host, nomad_settings: Settings
) -> None:
    wanted, binary = getattr(nomad_settings, f"{agent}_version"), getattr(nomad_settings, f"{agent}_binary")
    named = nomad_settings.source(f"{agent}_version") != "default"
    # The AMI of one role may lack an agent that another has.
    if named and agent not in nomad_ami_host.agents and not nomad_settings.amis:
        require_none([Defect(f"ami-{agent}-version", f"found no {agent}; expected version {wanted}", "missing")])
    found = installed(nomad_ami_host, agent)
    # Only a template with the kit's installer is known to take the default version.
    if not named and (nomad_settings.ami or nomad_settings.amis or not by_our_installer(nomad_ami_host, found)):
        wanted = "any"
    elif binary or wanted == "latest":
        wanted = get_agent(agent, wanted if named else None, binary=binary, progress=print).version
    result = nomad_ami_host.run(f"{shlex.quote(found.binary)} version", sudo=True, check=False)
    match = re.search(r"\bv(\d+\.\d+\.\d+\S*)", result.stdout)
    assert match is not None, f"expected a version from {found.binary}, found {result.stdout + result.stderr!r}"
    if wanted not in (match[1], "any"):
        require_none([Defect(f"ami-{agent}-version", f"{agent} is {match[1]}; expected {wanted}", match[1])])


@pytest.mark.parametrize("agent", AGENTS)
@finds("ami-{agent}-configuration")
def test_its_configuration_is_valid(agent: AgentName, nomad_ami_host: Host) -> None:
    found = installed(nomad_ami_host, agent)
    if not configuration.config_files(nomad_ami_host, found):
        pytest.skip(f"the image has no configuration of {agent}: user data has to write it")
    if error := configuration.configuration_error(nomad_ami_host, found):
        text = f"{agent} rejects its configuration, as a client and as a server:\n{error}"
        require_none([Defect(f"ami-{agent}-configuration", text)])


@pytest.mark.parametrize("agent", AGENTS)
@finds("ami-{agent}-files")
def test_its_files_are_owned_by_its_user_and_in_their_modes(agent: AgentName, nomad_ami_host: Host) -> None:
    found = installed(nomad_ami_host, agent)
    if not by_our_installer(nomad_ami_host, found):
        pytest.skip(f"{found.binary} was not installed by the kit's install_{agent}.py")
    look, home = nomad_ami_host.testinfra, posixpath.dirname(posixpath.dirname(found.binary))
    owner = look.file(home).user  # the installer's --user
    wanted = {home + path: f"directory {owner} {mode:o}" for path, mode in FOLDERS}
    wanted |= {f"{home}/bin/{name}": f"regular file {owner} 755" for name in (agent, f"run-{agent}")}
    # One command, since each takes a round trip.
    shown = look.run("stat -c '%n %F %U %a' " + " ".join(wanted)).stdout
    facts = dict(line.split(" ", 1) for line in shown.splitlines())
    faults = {
        path: f"{path} is {facts.get(path, 'missing')}; expected {right}"
        for path, right in wanted.items()
        if facts.get(path) != right
    }
    command = f"/usr/local/bin/{agent}"
    link = look.run(f"readlink {command}").stdout.strip()
    if link != found.binary:
        faults[command] = f"{command} is {link or 'no link'}; expected a link to {found.binary}"
    user = look.run(f"getent passwd {owner}").stdout.strip()
    if owner != "root" and user.rpartition("/")[2] not in ("nologin", "false"):
        faults[owner] = f"the user {owner} is {user or 'missing'}; expected one who cannot log in"
    require_none(Defect(f"ami-{agent}-files", text, subject) for subject, text in faults.items())


@finds("ami-agent-state")
def test_no_node_id_or_raft_state_is_baked_in(nomad_ami_host: Host, launched: float) -> None:
    require_none(noted(nomad_ami_host, "ami-agent-state", baked_in.agent_state(nomad_ami_host, launched)))


@finds(PACKER_KEY, "ami-authorized-key")
def test_no_ssh_key_is_let_in_but_the_runs(nomad_ami_host: Host) -> None:
    require_none(baked_in.authorized_keys(nomad_ami_host))


@finds("ami-secret")
def test_no_private_key_or_credential_is_left(nomad_ami_host: Host, launched: float) -> None:
    require_none(noted(nomad_ami_host, "ami-secret", baked_in.secrets(nomad_ami_host, launched)))


@finds("ami-host-key")
def test_host_keys_are_the_hosts_own(nomad_ami_host: Host, launched: float) -> None:
    keys = nomad_ami_host.run("sshd -T", sudo=True).stdout
    named = [path + end for path in re.findall(r"(?m)^hostkey (.+)", keys) for end in ("", ".pub")]
    assert named, "expected the host keys in the output of `sshd -T`, found none"
    old = baked_in.from_image(nomad_ami_host, launched, named)
    shared = [Defect("ami-host-key", f"every host of the image has the same: {path}", path, True) for path in old]
    require_none(noted(nomad_ami_host, "ami-host-key", shared))


@finds(MACHINE_ID)
def test_the_machine_id_is_the_hosts_own(nomad_ami_host: Host, launched: float) -> None:
    machine_id = nomad_ami_host.read("/etc/machine-id").strip()
    assert re.fullmatch(r"[0-9a-f]{32}", machine_id), f"/etc/machine-id is {machine_id!r}; expected 32 digits"
    if old := baked_in.from_image(nomad_ami_host, launched, ["/etc/machine-id", "/var/lib/dbus/machine-id"]):
        require_none([Defect(MACHINE_ID, f"every host of the image has the same: {', '.join(old)}")])


@finds("ami-kernel")
def test_the_kernel_can_run_nomads_tasks(nomad_ami_host: Host) -> None:
    release = nomad_ami_host.run("uname -r").stdout.strip()
    version = tuple(int(number) for number in re.findall(r"\d+", release)[:2])
    filesystems = nomad_ami_host.run("cat /proc/filesystems").stdout.split()
    missing = {"proc", "tmpfs"} - set(filesystems)
    if not {"cgroup", "cgroup2"} & set(filesystems):
        missing.add("cgroup")
    faults = {name: f"the kernel has no {name} file system" for name in sorted(missing)}
    if version < OLDEST_KERNEL:
        faults["version"] = f"the kernel is {release}; expected {'.'.join(map(str, OLDEST_KERNEL))} or newer"
    require_none(Defect("ami-kernel", text, subject) for subject, text in faults.items())


@finds("ami-failed-unit", "ami-slow-boot")
def test_it_boots_in_time_and_without_a_failed_unit(nomad_ami_host: Host, nomad_settings: Settings) -> None:
    booted = boot.await_boot(nomad_ami_host, Deadline.after(nomad_settings.timeout))
    defects = [Defect("ami-failed-unit", text, unit) for unit, text in booted.failures.items()]
    if booted.seconds is not None and booted.seconds > BOOT_SECONDS:
        slow = f"the boot took {booted.seconds:.1f} s; expected {BOOT_SECONDS:.0f} at most"
        defects.append(Defect("ami-slow-boot", slow))
    require_none(defects)


def test_audit_warnings(
    nomad_ami_host: Host,
    nomad_target: Target,
    nomad_settings: Settings,
    _nomad_waivers: tuple[Waiver, ...],  # noqa: PT019 - it has a value
    request: pytest.FixtureRequest,
) -> None:
    """The rules about one host only warn: user data may still correct what they find."""
    from nomad_testkit.audit import audit_image  # only here, since every run of the suite imports this module
    from nomad_testkit.audit.result import apply_waivers

    try:
        boot.await_boot(nomad_ami_host, Deadline.after(nomad_settings.timeout))
        report = audit_image(nomad_ami_host, nomad_target)
    except TestkitError as error:
        pytest.skip(f"not checked: {error}")
    # A waiver that is unused here may be needed in a cluster.
    result = replace(apply_waivers(report, _nomad_waivers, {}), unused=())
    result = replace(result, expired=tuple(one for one in result.expired if one.rule not in RULES))
    entries = result.entries()
    record(request.node, [replace(one, status="warning") if one.status == "error" else one for one in entries])
    if not result.checked_any:
        pytest.skip("not checked: " + "; ".join(dict.fromkeys(result.not_checked.values())))


@finds("ami-reboot")
def test_it_comes_back_from_a_reboot(nomad_ami_host: Host, nomad_target: Target, nomad_settings: Settings) -> None:
    host, deadline = nomad_ami_host, Deadline.after(nomad_settings.timeout)
    machine_id, before = host.read("/etc/machine-id"), boot.await_boot(host, deadline)
    after = boot.reboot(host, nomad_target.client("ec2"), deadline)
    faults = [(unit, text) for unit, text in after.failures.items() if unit not in before.failures]
    for unit, state in after.agents.items():
        if before.agents[unit].active == "active" and state.active != "active":
            faults.append((unit, f"{state}; expected active, as before"))
    if host.read("/etc/machine-id") != machine_id:
        changed = "/etc/machine-id has changed; expected the same, since node ids may be derived from it"
        faults.append(("/etc/machine-id", changed))
    require_none(Defect("ami-reboot", f"after a reboot: {text}", subject) for subject, text in faults)


def noted(host: Host, rule: str, defects: list[Defect]) -> list[Defect]:
    """Return the findings of a rule about secrets, which also decide whether CI may cache a stored AMI."""
    from nomad_testkit.amis.withholding import note_inspection  # every run of the suite imports this module

    note_inspection(host.instance.image_id, rule, defects)
    return defects


def installed(host: Host, name: AgentName) -> Agent:
    """Return an agent of the image, or skip the test: an image may have only one of the two."""
    if name not in host.agents:
        pytest.skip(f"the image has no {name}")
    agent = host.agents[name]
    assert agent.binary, f"found {agent.unit}, but no binary; expected {name} in its ExecStart or in PATH"
    return agent


def by_our_installer(host: Host, agent: Agent) -> bool:
    """Whether the kit's installer has put its modules beside the binary; upstream's installers use the same paths."""
    module = posixpath.join(posixpath.dirname(agent.binary), "host_commons.py")
    return host.run(f"test -f {shlex.quote(module)}", sudo=True, check=False).status == 0
