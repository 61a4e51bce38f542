"""What the cloud adds to the disk of a virtual machine. All else is the AMI's own."""

from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.spec import MachineSpec
from nomad_testkit.ec2.machines.volumes import AttachedVolume
from nomad_testkit.files.scripts import script

_UNITS = "etc/systemd/system"
_COMMAND_PORT = "usr/lib/embedded-ec2-command-port"
_COMMAND_UNIT = f"""\
[Unit]
Description=Run the commands of the embedded EC2
DefaultDependencies=no
IgnoreOnIsolate=yes
Before=shutdown.target
Conflicts=shutdown.target

[Service]
ExecStart=/{_COMMAND_PORT}
KillMode=process
"""
_PATIENCE = {
    "service": "[Service]\nTimeoutStartSec=infinity\nWatchdogSec=0\n",
    "mount": "[Mount]\nTimeoutSec=30min\n",
    "swap": "[Swap]\nTimeoutSec=30min\n",
    "device": "[Unit]\nAfter=embedded-ec2-settle.service\n",
}
_SETTLE_UNIT = """\
[Unit]
Description=Wait until udev has seen all devices
DefaultDependencies=no
After=systemd-udev-trigger.service
Before=shutdown.target
Conflicts=shutdown.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/bin/udevadm settle --timeout=1800
"""
_RULES = ("etc/udev/rules.d", "lib/udev/rules.d")
_EBS = "Amazon Elastic Block Store"


def add_command_port(root: ImageRoot) -> None:
    """Let the host run the cloud's scripts, from early in its boot on."""
    root.write(_COMMAND_PORT, script(__file__, "command_port.sh"), mode=0o755)
    root.write(f"{_UNITS}/embedded-ec2-commands.service", _COMMAND_UNIT)
    for target in ("sysinit", "emergency", "rescue"):
        root.write(f"{_UNITS}/{target}.target.d/50-embedded-ec2.conf", "[Unit]\nWants=embedded-ec2-commands.service\n")


def lift_time_limits(root: ImageRoot) -> None:
    """Keep systemd from giving up on what is only slow because it is emulated.

    The wait for a device keeps its limit, but only begins once udev is done. So one that is missing fails as on EC2.
    """
    for kind, text in _PATIENCE.items():
        root.write(f"{_UNITS}/{kind}.d/50-embedded-ec2.conf", text)
    root.write(f"{_UNITS}/embedded-ec2-settle.service", _SETTLE_UNIT)
    root.write(f"{_UNITS}/sysinit.target.d/51-embedded-ec2.conf", "[Unit]\nWants=embedded-ec2-settle.service\n")


def keep_addresses(root: ImageRoot) -> None:
    """Turn address randomization off, unless the AMI's own sysctls turn it on.

    QEMU translates a library anew for each address at which it is loaded, which doubles the time of every start.
    """
    root.write("usr/lib/sysctl.d/00-embedded-ec2.conf", "kernel.randomize_va_space = 0\n")


def has_ebs_rules(root: ImageRoot) -> bool:
    """Return whether an image has udev rules that give volumes the names that their launch has asked for."""
    return any(_EBS in root.text(f"{folder}/{name}") for folder in _RULES for name in root.names(folder))


def name_devices(root: ImageRoot, spec: MachineSpec, volumes: Mapping[str, str]) -> None:
    """Give QEMU's devices the names that they would have on EC2; `volumes` has the ids by the requested devices.

    udev makes a volume's names from data that only EBS has. So it gets those that the AMI's rules would give it.
    """
    is_named_as_requested = has_ebs_rules(root) or not spec.nvme
    rules = []
    for device, volume_id in volumes.items():
        links = AttachedVolume(volume_id, Path(), device).links
        names = [str(link.relative_to("/dev")) for link in links if is_named_as_requested or "by-id" in link.parts]
        match = f'KERNEL=="nvme*", ATTRS{{serial}}=="{serial_of(volume_id)}*"'
        for kind, number in (("disk", ""), ("partition", "%n")):
            suffixed = [f"{name}-part{number}" if number and "by-id" in name else name + number for name in names]
            rules.append(f'{match}, ENV{{DEVTYPE}}=="{kind}", SYMLINK+="{" ".join(suffixed)}"\n')
    if rules:
        root.write("etc/udev/rules.d/70-embedded-ec2.rules", "".join(rules))
    if not spec.nvme:  # on Xen no interface is named after its slot
        link = f"[Match]\nMACAddress={spec.link.mac}\n[Link]\nName=eth0\n"
        root.write("etc/systemd/network/00-embedded-ec2.link", link)


def serial_of(volume_id: str) -> str:
    """Return the serial number that an EBS volume has as an NVMe device."""
    return volume_id.replace("-", "")[:20]
