"""The lines to paste for the two defects that nearly every template has, and the waiver for any defect."""

import json
from collections.abc import Iterable
from pathlib import Path

from nomad_testkit.amis.inspection.defects import MACHINE_ID, PACKER_KEY
from nomad_testkit.audit.findings import Finding

_RESET = json.dumps(["sudo truncate -s 0 /etc/machine-id", "sudo rm -f /var/lib/dbus/machine-id"])
_LINES = {
    PACKER_KEY: {
        "HCL2": ("add to the source block", "ssh_clear_authorized_keys = true"),
        "HCL2's JSON": ("add to the start of the source", '"ssh_clear_authorized_keys": true,'),
        "JSON": ("add to the start of the builder", '"ssh_clear_authorized_keys": true,'),
    },
    MACHINE_ID: {
        "HCL2": ("add as the last provisioner", f'provisioner "shell" {{ inline = {_RESET} }}'),
        "HCL2's JSON": (
            'add to the end of the list "provisioner", after a comma',
            f'{{"shell": {{"inline": {_RESET}}}}}',
        ),
        "JSON": (
            'add to the end of the list "provisioners", after a comma',
            f'{{"type": "shell", "inline": {_RESET}}}',
        ),
    },
}
_REASONS = {
    PACKER_KEY: "Packer discards the private key after the build.",
    MACHINE_ID: "Accepted until the template empties the machine id.",
}


def template_lines(rule: str, template: Path | None) -> list[tuple[str, str]]:
    """List where to paste which line: in the syntax of a template, or in both common ones if it is not known."""
    if rule not in _LINES:
        return []
    if template is None:
        return [(f"in {name}, {_LINES[rule][name][0]}", _LINES[rule][name][1]) for name in ("HCL2", "JSON")]
    return [_LINES[rule][_syntax(template)]]


def waiver_lines(findings: Iterable[Finding]) -> list[str]:
    """List the waivers that cover these findings and no others.

    >>> waiver_lines([Finding("ami-failed-unit", "error", ("a.service",), "it failed", "")])
    ['ami-failed-unit on a.service: Known and accepted.']
    """
    subjects: dict[str, list[str]] = {}
    for one in findings:
        subjects.setdefault(one.rule, []).extend(one.hosts)
    lines = []
    for rule, names in subjects.items():
        scope = f" on {','.join(dict.fromkeys(names))}" if names else ""
        lines.append(f"{rule}{scope}: {_REASONS.get(rule, 'Known and accepted.')}")
    return lines


def _syntax(template: Path) -> str:
    names = [path.name for path in template.glob("*.pkr.*")] if template.is_dir() else [template.name]
    if any(name.endswith(".pkr.hcl") for name in names):
        return "HCL2"
    return "HCL2's JSON" if any(name.endswith(".pkr.json") for name in names) else "JSON"
