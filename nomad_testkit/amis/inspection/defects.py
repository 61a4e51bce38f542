"""What the suites `ami` and `boot` can find in an image, under the rule names that waivers take."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from nomad_testkit.audit.findings import Finding
from nomad_testkit.results.result import FAILED, FINDING, Result
from nomad_testkit.results.values import value_of

PACKER_KEY, MACHINE_ID = "ami-packer-key", "ami-machine-id"
_AGENTS = ("consul", "nomad")
BOOT_RULES = {
    "boot-kernel": "Run update-grub after the kernel's installation, and check GRUB_DEFAULT.",
    "boot-kernel-argument": "Run update-grub after the change of GRUB's settings.",
    "boot-cgroup": "Remove the kernel argument that disables the controller.",
    "boot-ena": "Install a kernel with the module ena, and do not blacklist it.",
    "boot-sysctl": "Load the key's module at boot, or correct or remove the line.",
    "boot-module": "Install the module for the AMI's kernel, or remove the line.",
    "boot-mount": "Correct or remove the line of /etc/fstab.",
    "boot-swap": "Create the swap file with dd or fallocate, and run mkswap on it.",
    "boot-root-size": "Install growpart, and leave cloud-init's modules growpart and resizefs on.",
    "boot-unit": "Correct or disable the unit.",
}
RULES = {
    "ami-no-agent": "Install Nomad or Consul in the template.",
    **{f"ami-{agent}-version": f"Install the version of {agent} that the settings name." for agent in _AGENTS},
    **{f"ami-{agent}-configuration": f"Correct the configuration of {agent} in the image." for agent in _AGENTS},
    **{f"ami-{agent}-files": f"Leave the files of install_{agent}.py as it has written them." for agent in _AGENTS},
    "ami-agent-state": "Every host would share this state; remove it at the end of the build.",
    PACKER_KEY: "Set ssh_clear_authorized_keys, so that Packer removes its temporary key.",
    "ami-authorized-key": "Every host lets this key in; remove it at the end of the build.",
    "ami-secret": "Anyone who can launch the image can read this; deliver it at boot instead.",
    "ami-host-key": "Remove /etc/ssh/ssh_host_* at the end of the build.",
    MACHINE_ID: "Empty /etc/machine-id at the end of the build.",
    "ami-kernel": "Start from an image with a newer kernel.",
    "ami-failed-unit": "Correct or disable the unit.",
    "ami-slow-boot": "`systemd-analyze blame` on a host shows what takes the time.",
    "ami-reboot": "Make the host come back from a reboot as it was before.",
    **BOOT_RULES,
}
"""The remedy of each rule."""
_FINDS = "nomad_testkit_finds"


@dataclass(frozen=True, slots=True)
class Defect:
    """One finding in an image."""

    rule: str
    found: str
    subject: str = ""
    """The file, unit or key, for a rule that can have several findings. A waiver names it after ``on``."""
    is_secret: bool = False
    """Whether the subject is a file that no reader of CI's cache may get."""

    def finding(self) -> Finding:
        """Return it as the audit's finding, with the subject in place of a host.

        >>> Defect("ami-secret", "a key", "/etc/a b.pem").finding().hosts
        ('/etc/a_b.pem',)
        """
        # These characters would end the name in a waiver, or need quoting in an ini file.
        name = re.sub(r"[^\w./@+=-]", "_", self.subject)
        return Finding(self.rule, "error", (name,) if name else (), self.found, RULES[self.rule])


def image_failure(finding: Finding, ami: str) -> Result:
    """Return the finding of a `Defect` as a failed result; `ami` is the AMI's name in a set."""
    line, _, details = finding.found.partition("\n")
    value = value_of(line) if finding.hosts else value_of(finding.found)
    where = f"in the AMI {ami}: " if ami else ""
    subject = " on ".join([finding.rule, *finding.hosts])
    return Result(FINDING, subject, FAILED, f"{where}{finding.rule}: {line}", finding.remedy, (where + value,), details)


class ImageDefects(AssertionError):
    """All findings of a test that has run to its end. Only these can be waived."""

    def __init__(self, defects: Iterable[Defect]) -> None:
        self.defects = tuple(defects)
        super().__init__("\n".join(one.found for one in self.defects))


def require_none(defects: Iterable[Defect]) -> None:
    """Raise ImageDefects if there are any. It is a test's last statement, so that a waiver skips no check."""
    if found := tuple(defects):
        raise ImageDefects(found)


def finds[Test: Callable[..., None]](*rules: str) -> Callable[[Test], Test]:
    """Declare the rules that a test checks; ``{agent}`` stands for its parameter."""

    def declare(test: Test) -> Test:
        setattr(test, _FINDS, rules)
        return test

    return declare


def rules_of(test: object, parameters: Mapping[str, object]) -> tuple[str, ...]:
    """Return the rules that `finds` has declared for a test."""
    return tuple(rule.format_map(parameters) for rule in getattr(test, _FINDS, ()))
