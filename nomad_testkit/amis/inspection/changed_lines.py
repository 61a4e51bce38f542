"""Show the lines in which two versions of a file differ, as far as its format is known to be safe."""

import re
from collections.abc import Callable, Collection
from difflib import SequenceMatcher
from functools import partial

from nomad_testkit.amis.inspection import safe_config
from nomad_testkit.redaction import HIDDEN, redact, safe_units
from nomad_testkit.redaction.safe_code import masked_code
from nomad_testkit.redaction.safe_values import Lines

Mask = Callable[[str], Lines]

_TABLES = {
    r"/etc/passwd": r"[\w.-]+:[x*!]:\d+:\d+:(?P<hidden>[^:]*):[\w./-]*:[\w./-]*",
    r"/etc/group": r"[\w.-]+:[x*!]:\d+:[\w.,-]*",
    r"/etc/fstab": r"(/dev/[\w/-]+|(PART)?(UUID|LABEL)=[\w/-]+|tmpfs)\s+[\w./-]+\s+\w+\s+(?P<hidden>\S+)(\s+\d){0,2}",
    r"/etc/sysctl\.conf|.*/sysctl\.d/[^/]+\.conf": r"-?(net|vm|fs|kernel|user)\.[\w.*-]+\s*=(\s*-?\d++)+",
    r"/etc/modules|.*/modules-load\.d/[^/]+\.conf": r"[a-z][a-z0-9_-]{1,23}",
    r"/etc/security/limits(\.d/[^/]+)?\.conf": r"[\w@*.-]+\s+(soft|hard|-)\s+[a-z]+\s+(-?\d+|unlimited)",
    r"/etc/ssh/sshd_config(\.d/[^/]+)?": r"[A-Za-z1]+\s+(yes|no|prohibit-password|\d{1,5})",
    r"/etc/dnsmasq(\.conf|\.d/[^/]+)": r"(server=(/[\w.-]+/)?|listen-address=)[\d.]+(#\d+)?|bind-interfaces|no-resolv",
}
"""Files with a setting on each line, and the form of a line that is safe but for its group `hidden`."""
_UNIT = re.compile(r".*/systemd/.*\.(service|socket|timer|mount|path|target|slice|conf)")
_ENVIRONMENT = re.compile(r"/etc/(environment|(default|sysconfig)/[^/]+)|.*\.env")


def mask_for(path: str, *, is_agents: bool, private: bool) -> Mask | None:
    """Return the function that masks a file, or None if nothing of it may be shown.

    `is_agents` is whether an agent reads it. Such a configuration is often `private`; any other private file is hidden.
    """
    if is_agents and path.endswith((".hcl", ".json")):
        return safe_config.masked
    if private:
        return None
    if path.endswith(".hcl") or path == "/etc/docker/daemon.json":
        return safe_config.masked
    if _UNIT.fullmatch(path):
        return safe_units.masked_unit
    if _ENVIRONMENT.fullmatch(path):
        return safe_units.masked_environment
    return next((partial(_masked_table, form) for where, form in _TABLES.items() if re.fullmatch(where, path)), None)


def with_published(mask: Mask | None, published: Collection[str], old: str, new: str) -> Mask | None:
    """Extend a mask, so that it shows the lines of a file that the team's repository has, as their code is shown."""
    changed = {line for _, line in set(_all_hidden(old)) ^ set(_all_hidden(new))}
    if not any(line in published for line in changed):
        return mask

    def masked(text: str) -> Lines:
        # A private key or a secret block spans lines, and is only recognized whole.
        harmless = {line for _, line in _all_hidden(redact(text))}
        return [
            (masked_code(line) if HIDDEN in shown and line in published and line in harmless else shown, line)
            for shown, line in (mask or _all_hidden)(text)
        ]

    return masked


def _all_hidden(text: str) -> Lines:
    return [(HIDDEN, line) for line in map(str.strip, text.split("\n")) if line]


def changed_lines(old: Lines, new: Lines) -> list[str]:
    """List the removed and added lines, with ``-`` and ``+``. A line whose hidden part has changed is among them.

    >>> changed_lines(safe_config.masked('encrypt = "b2xk"'), safe_config.masked('encrypt = "bmV3"'))
    ['- encrypt = "(hidden)"', '+ encrypt = "(hidden)"']
    """
    lines = []
    for kind, begin, end, new_begin, new_end in SequenceMatcher(None, old, new).get_opcodes():
        if kind != "equal":
            lines += [f"- {redact(shown)}" for shown, _ in old[begin:end]]
            lines += [f"+ {redact(shown)}" for shown, _ in new[new_begin:new_end]]
    return lines


def _masked_table(form: str, text: str) -> Lines:
    def shown(line: str) -> str:
        if not (found := re.fullmatch(form, line)):
            return HIDDEN
        if not found.groupdict().get("hidden"):
            return line
        return line[: found.start("hidden")] + HIDDEN + line[found.end("hidden") :]

    return [(shown(line), line) for line in map(str.strip, text.split("\n")) if line and not line.startswith("#")]
