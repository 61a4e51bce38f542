"""Ask a virtual machine what it is configured to have and what it has. Its network need not work for that."""

import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.machines.kernel.stock import is_stock_file
from nomad_testkit.errors import MachineError
from nomad_testkit.files.scripts import script, split_sections

Run = Callable[[str], str]
"""Runs a shell script as the host's root, and returns its output."""
FORWARDING = re.compile(r"net\.ipv4\.ip_forward|net\.ipv[46]\.conf\.[^.]+\.forwarding")
"""Docker and CNI turn these on, whatever is configured; setting one resets others."""


@dataclass(frozen=True, slots=True)
class Sysctl:
    """A configured kernel parameter."""

    key: str
    value: str
    file: str
    is_optional: bool = False

    @property
    def path(self) -> str:
        """Its file. Dots separate the parts, unless a slash comes first (sysctl.d(5)).

        >>> Sysctl("net.ipv4.conf.ens5/100.rp_filter", "1", "").path
        '/proc/sys/net/ipv4/conf/ens5.100/rp_filter'
        """
        has_slashes = re.match(r"[^.]*/", self.key)
        return "/proc/sys/" + (self.key if has_slashes else self.key.translate(str.maketrans("./", "/.")))


@dataclass(frozen=True, slots=True)
class Observation:
    """The output of look.sh, and the trials of its sysctls and modules."""

    sections: Mapping[str, list[str]]

    def lines(self, name: str) -> list[str]:
        """Return a section's lines."""
        return self.sections.get(name, [])

    def text(self, name: str) -> str:
        """Return a section as one text."""
        return "\n".join(self.lines(name))

    def by_file(self, name: str) -> Iterator[tuple[str, str]]:
        """Yield the file and the rest of each line of the form ``FILE:LINE``."""
        for line in self.lines(name):
            file, _, rest = line.partition(":")
            yield file, rest.strip()

    def sysctls(self) -> list[Sysctl]:
        """List the last value of each key in the files that are not the distribution's."""
        found = {}
        for file, line in sorted(self.by_file("sysctls"), key=lambda pair: Path(pair[0]).name):
            key, is_assigned, value = (part.strip() for part in line.partition("="))
            if is_assigned and not is_stock_file(file) and not re.search(r"[*?\[]", key):
                one = Sysctl(key.lstrip("-"), value, file, is_optional=key.startswith("-"))
                found[one.path] = one
        return list(found.values())

    def modules(self) -> dict[str, str]:
        """Return the file of each module that is to be loaded at boot."""
        return {line.split()[0]: file for file, line in self.by_file("modules") if line}


def observe(run: Run) -> Observation:
    """Look at a host, and try what it does not have. Raises MachineError and what `run` raises."""
    looked = Observation(parse(run(script(__file__, "look.sh"))))
    trials = [script(__file__, "trials.sh")]
    for one in looked.sysctls():
        how = "read_sysctl" if FORWARDING.fullmatch(one.key) else "try_sysctl"
        trials.append(shlex.join([how, one.key, one.path, one.value]))
    trials += [shlex.join(["try_module", name]) for name in looked.modules()]
    return Observation({**looked.sections, **parse(run("\n".join([*trials, "section end"])))})


def parse(output: str) -> dict[str, list[str]]:
    """Split a script's output into its sections. Raises MachineError if it is not complete."""
    sections = {heading: text.splitlines() for heading, text in split_sections(output)}
    if "end" not in sections:
        raise MachineError(f"the look at the virtual machine ended early, in {next(reversed(sections), 'its start')}")
    return sections
