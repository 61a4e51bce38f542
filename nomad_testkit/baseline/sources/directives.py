"""The directives of the team's units and drop-ins, and what systemd has made of them, from the output of host.sh."""

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatch
from functools import lru_cache

from nomad_testkit.baseline.record import DEFAULTS, EFFECT, UNIT, UNITS, Facts, Value
from nomad_testkit.baseline.settings.values import recorded
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.sources.host import Output
from nomad_testkit.baseline.views.delta import items_of
from nomad_testkit.baseline.wording import safe_key
from nomad_testkit.ec2.machines.kernel.stock import is_stock_file
from nomad_testkit.files.scripts import parse_properties
from nomad_testkit.redaction import HIDDEN, redact, safe_values
from nomad_testkit.redaction.safe_units import masked_unit

VARIABLE = "Environment="
"""Begins the key of each variable."""
ENVIRONMENT_FILE = "EnvironmentFile"
"""Its effect is the list of the variables that the files set."""
OF_THE_PROCESS, ASSIGNED = "its process has", "its files assign"
"""Further effects: the variables of a unit's main process, and those that its files assign in any notation."""

_NOT_THE_TEAMS = re.compile(
    r"^/run/|/snap[.-]|embedded-ec2|nomad-testkit|/(cgroup-v1-writable|ssh-host-keys|cloud-init-main|50-one-process)\."
)
"""Generated files, and those of the embedded EC2 and its image, which the next release may change."""
_ONLY_A_NAME = ("Description", "Documentation", "SyslogIdentifier")
_OF_WORDS = re.compile(
    r"After|Before|Wants|Requires|Requisite|BindsTo|PartOf|Conflicts|OnFailure|RequiresMountsFor|SupplementaryGroups"
    r"|(ReadWrite|ReadOnly|Inaccessible)Paths|AmbientCapabilities"
)
_OF_LINES = re.compile(
    r"(Exec(Start|Stop|Reload|Condition)|Condition|Assert|Listen)\w*|On(\w+Sec|Calendar)|EnvironmentFile"
)
"""Each line adds to these, and systemd reports them only together with their state."""
_PROPERTIES = {
    "TimeoutSec": "TimeoutStopUSec",
    "StartLimitInterval": "StartLimitIntervalUSec",
    "CPUQuota": "CPUQuotaPerSecUSec",
}
_NUMBERS = re.compile(r"(-?\d{1,20}|infinity)(:(\d{1,20}|infinity))?|yes|no")
_SCHEDULE = re.compile(r"([\d*/:,.~ -]|Mon|Tue|Wed|Thu|Fri|Sat|Sun|UTC){1,60}")
_OF_A_PROCESS = {
    "OOMScoreAdjust": r"OomScoreAdjust: (\S+)",
    "LimitNOFILE": r"Max open files +\w+ +(\w+)",
    "LimitNPROC": r"Max processes +\w+ +(\w+)",
    "LimitMEMLOCK": r"Max locked memory +\w+ +(\w+)",
}
"""What systemd silently leaves as it is where a container may not change it."""


def property_of(directive: str) -> str:
    """Return the name under which systemd reports a directive."""
    if directive.startswith(VARIABLE):
        return directive
    return _PROPERTIES.get(directive) or re.sub(r"(?<!U)Sec$", "USec", directive)


class Directives:
    """Those of one host; `names` has the record's name of each loaded unit."""

    def __init__(self, output: Output, names: Mapping[str, str], general: General) -> None:
        self._output, self._general = output, general
        self.written: dict[str, Facts] = {UNITS: {}}
        """For each unit of the team, the text and the effect of its directives. UNITS says that they were read."""
        self.context: dict[str, Facts] = {}
        """All that is in effect for each unit, and the defaults."""
        self.unapplied: set[str] = set(_simulated_sysctls(output))
        """The settings that this machine has not put into effect."""
        blocks = map(parse_properties, output["properties"].split("\n\n"))
        shown = {block.get("Id"): block for block in blocks}
        # A unit that does not exist has the limits of systemd's own process.
        defaults = self._reported(parse_properties(output["defaults"]))
        self.context[DEFAULTS] = {key: value for key, value in defaults.items() if not key.startswith("Limit")}
        for unit, name in names.items():
            self._add(name, shown.get(unit, {}))

    def _add(self, name: str, properties: Mapping[str, str]) -> None:
        paths = f"{properties.get('FragmentPath', '')} {properties.get('DropInPaths', '')}".split()
        paths = [path for path in paths if not _NOT_THE_TEAMS.search(path)]
        packaged = self._output["packaged units"].split()
        own = self._merged(path for path in paths if path.removeprefix("/usr") not in packaged)
        effect = {property_of(key): value for key, value in self._merged(paths).items()}
        effect |= self._reported(properties) | self._variables(paths, properties)
        effect |= {key: [] for key in own if _is_ignored(key, properties)}
        self.context[f"{EFFECT} {name}"] = effect
        if not own:
            return
        self.written[f"{UNIT} {name}"] = own
        stored = {key: effect.get(property_of(key)) for key in own}
        for key in filter(_OF_WORDS.fullmatch, own):  # systemd also reports the entries that other units add
            stored[key] = [entry for entry in items_of(own[key]) if entry in items_of(stored[key])]
        if ENVIRONMENT_FILE in own and OF_THE_PROCESS in effect:
            stored[OF_THE_PROCESS] = [
                one for one in items_of(effect[ASSIGNED]) if one in items_of(effect[OF_THE_PROCESS])
            ]
        self.written[f"{EFFECT} {name}"] = stored
        if self._output["container"]:
            process = self._output.get(f"process {properties.get('MainPID')}", "")
            for key in own.keys() & _OF_A_PROCESS.keys():
                found = re.search(_OF_A_PROCESS[key], process)
                if found and found[1].replace("unlimited", "infinity") != properties.get(key):
                    self.unapplied.add(key)

    def _assignments(self, paths: Iterable[str]) -> dict[str, list[str]]:
        """Return the values of each directive since the last empty one, which resets it."""
        found: dict[str, list[str]] = {}
        for path in paths:
            for key, text in assignments_of(self._output.get(f"unit file {path}", "")):
                found[key] = [*found.get(key, ()), text] if text else []
        return found

    def _merged(self, paths: Iterable[str]) -> dict[str, Value]:
        found: dict[str, Value] = {}
        for key, texts in self._assignments(paths).items():
            if key == "Environment":
                found |= variables_in(" ".join(texts))
            elif _OF_LINES.fullmatch(key):
                found[key] = [_safe(key, self._general(text)) for text in texts]
            else:
                found[key] = self._value(key, " ".join(texts if _OF_WORDS.fullmatch(key) else texts[-1:]))
        return found

    def _reported(self, properties: Mapping[str, str]) -> dict[str, Value]:
        found = {key: self._value(key, text) for key, text in properties.items() if not _OF_LINES.fullmatch(key)}
        for key, hard in properties.items():
            if (soft := properties.get(f"{key}Soft", hard)) != hard:
                found[key] = f"{soft}:{hard}"
        return found

    def _value(self, key: str, text: str) -> Value:
        if _OF_WORDS.fullmatch(key):
            words = text.lower() if key == "AmbientCapabilities" else text
            return sorted({_safe(key, word) for word in self._general(words).split()})
        return text if not text or _NUMBERS.fullmatch(text) else _safe(key, self._general(text))

    def _variables(self, paths: Iterable[str], properties: Mapping[str, str]) -> dict[str, Value]:
        patterns = self._assignments(paths).get(ENVIRONMENT_FILE, ())
        of_files = self._in_files("environment", patterns)
        found = variables_in(properties.get("Environment", "")) | of_files
        found[ENVIRONMENT_FILE] = sorted(key for key, value in of_files.items() if value)
        found[ASSIGNED] = sorted(self._in_files("assigned", patterns))
        if of_process := variables_in(self._output.get(f"variables {properties.get('MainPID')}", "")):
            found[OF_THE_PROCESS] = sorted(of_process)
        return found

    def _in_files(self, kind: str, patterns: Iterable[str]) -> dict[str, Value]:
        found: dict[str, Value] = {}
        for pattern in patterns:
            for heading, text in self._output.items():
                if fnmatch(heading, f"{kind} {re.sub('%.', '*', pattern.lstrip('-'))}"):
                    found |= variables_in(text)
        return found


def _is_ignored(key: str, properties: Mapping[str, str]) -> bool:
    """Return whether systemd reports nothing of a directive with lines, as when that is in the wrong section."""
    if key.startswith("Exec") and _OF_LINES.fullmatch(key):
        return not properties.get(key)
    if key == ENVIRONMENT_FILE:
        return not (properties.get("EnvironmentFiles") or properties.get(key))
    if re.fullmatch(r"On(\w+Sec|Calendar)", key):
        return not properties.get("TimersCalendar" if key == "OnCalendar" else "TimersMonotonic")
    return False


def assignments_of(text: str) -> Iterator[tuple[str, str]]:
    """Yield the directives of a unit's file. Those of [Install] show in whether the unit is active."""
    code = "\n".join(line for line in map(str.strip, text.split("\n")) if not line.startswith(("#", ";")))
    is_read = False
    for line in code.replace("\\\n", " ").split("\n"):
        if line.startswith("["):
            is_read = not line.startswith(("[Install", "[X-"))
        found = re.fullmatch(r"((?:[A-Z]{1,10}+[a-z]{0,15}+){1,6})\s*=\s*(?!=)(.*)", line)
        if is_read and found and found[1] not in _ONLY_A_NAME:
            yield found[1], found[2]


def variables_in(text: str) -> dict[str, Value]:
    """Return the variables in the value of `Environment`.

    >>> variables_in('LEVEL=info "DB=a b" EMPTY=')
    {'Environment=LEVEL': 'info', 'Environment=DB': '(hidden)', 'Environment=EMPTY': ''}
    """
    try:
        words = shlex.split(text)
    except ValueError:
        words = text.split()
    pairs = filter(None, (re.fullmatch(r"([A-Za-z_]\w*)=(?!=)(.*)", word) for word in words))
    return {VARIABLE + safe_key(pair[1]): recorded(pair[1], pair[2]) for pair in pairs}


def _safe(key: str, text: str) -> str:
    masked = _masked(key, text)
    return masked if masked == HIDDEN else redact(masked)


@lru_cache(maxsize=4096)
def _masked(key: str, text: str) -> str:
    if key.startswith("Exec"):  # its arguments may be secrets, or belong to one deployment
        return safe_values.value(text.partition(" ")[0].lstrip("@-:+!"))
    if recorded(key, text) == text or (key == "OnCalendar" and _SCHEDULE.fullmatch(text)):
        return text
    return masked_unit(f"{key}={text}")[0][0].partition("=")[2] or HIDDEN


def _simulated_sysctls(output: Output) -> Iterator[str]:
    for line in output["simulated sysctls"].splitlines():
        name, _, file = line.partition(" ")
        if not is_stock_file(file):
            yield safe_key(name)
