"""Turn a parsed job into facts with the names that its file uses, and without secrets."""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass
from typing import Any

from nomad_testkit.baseline.record import Value
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.wording import checksum, safe_key
from nomad_testkit.jobs.durations import as_duration
from nomad_testkit.redaction import HIDDEN, is_secret_name, redact
from nomad_testkit.redaction.safe_code import masked_code, words_in

Json = Mapping[str, Any]
_Path = tuple[str, ...]

STEP = " > "
"""Separates the blocks in a key, as in ``group api > task api > env > PORT``."""
BLOCK = "(a block)"
"""The fact of a block that is added, removed or renamed as a whole."""

_LABELLED = {
    "TaskGroups": ("group", "Name"),
    "Tasks": ("task", "Name"),
    "Services": ("service", "Name"),
    "Checks": ("check", "Name"),
    "Ports": ("port", "Label"),
    "Templates": ("template", "DestPath"),
    "Artifacts": ("artifact", "RelativeDest"),
    "Volumes": ("volume", "Name"),
    "VolumeMounts": ("volume_mount", "Volume"),
    "Upstreams": ("upstream", "DestinationName"),
    "Identities": ("identity", "Name"),
    "Devices": ("device", "Name"),
    "Actions": ("action", "Name"),
    "Secrets": ("secret", "Name"),
    "Spreads": ("spread", "Attribute"),
    "SpreadTarget": ("target", "Value"),
}
"""For each list of the API, its block and the field that tells one from another."""
_SWITCHES = ("Vault", "SidecarService", "Periodic", "ParameterizedJob")
"""Blocks that have an effect even if they are empty."""
_NAMES = {
    "Affinities": "affinity",
    "CSIPluginConfig": "csi_plugin",
    "Constraints": "constraint",
    "EmbeddedTmpl": "data",
    "Envvars": "env",
    "ErrMissingKey": "error_on_missing_key",
    "LeftDelim": "left_delimiter",
    "LogConfig": "logs",
    "MBits": "mbits",
    "Networks": "network",
    "ParameterizedJob": "parameterized",
    "PortLabel": "port",
    "ReschedulePolicy": "reschedule",
    "RestartPolicy": "restart",
    "RightDelim": "right_delimiter",
    "ScalingPolicies": "scaling",
    "SourcePath": "source",
    "Spec": "cron",
    "Specs": "crons",
    "TaskName": "task",
    "Value": "static",
}
"""The fields whose name in a file is not their own in snake case."""
_PARSER_DEFAULTS: Mapping[tuple[str, str], object] = {
    ("template", "change_mode"): "restart",
    ("template", "perms"): "0644",
    ("template", "splay"): 5 * 10**9,
    ("template", "uid"): -1,
    ("template", "gid"): -1,
    ("vault", "change_mode"): "restart",
    ("vault", "env"): True,
    ("periodic", "spec_type"): "cron",
}
"""What some versions fill in even when they are asked for no defaults."""
_ON_UNLESS_SET = re.compile(r".* (count|attempts|max_parallel|unlimited|enabled|min_healthy_time)|vault env")
"""For all other settings, the API does not tell 0 or false from nothing."""
_FREE_FORM = re.compile(r"config|env|\w*meta|headers?|options|policy|args|command|data|body|\w*tags|source|path|notes")
"""Settings and blocks that take any text, and so any secret."""
_DURATION = re.compile(r"(timeout|interval|delay|deadline|time|stagger|splay|grace|ttl|after|disconnect)$|^wait ")
_ALWAYS_PUBLIC = re.compile(r"\d{1,5}[smh]?|true|false|id|name|run|host|zone|address|time|random")
_CHECKSUM = re.compile(r" \(checksum (\w+)\)$")
_MOST_LINES, _LONGEST = 300, 30_000
"""Of a text that is recorded line by line."""


@dataclass(frozen=True)
class JobFacts:
    """Makes the facts of one job."""

    words: Set[str]
    """Those of its file. All others come from variables or from other files."""
    is_public: bool
    """Whether every reader of the repository can read that file."""
    general: General

    def of(self, spec: Json) -> dict[str, Value]:
        """Return what a job sets; `spec` has none of the servers' defaults."""
        own = {key: value for key, value in spec.items() if not (key in ("ID", "Name") and value == spec["ID"])}
        return {STEP.join(path): value for path, value in self._block((), own)}

    def _block(self, path: _Path, fields: Json) -> Iterator[tuple[_Path, Value]]:
        ports = [*(fields.get("ReservedPorts") or ()), *(fields.get("DynamicPorts") or ())]
        for key, value in {**fields, "ReservedPorts": None, "DynamicPorts": None, "Ports": ports}.items():
            name = _name_in_file(key)
            kind = path[-1].partition(" ")[0] if path else "job"
            if value is None or value == _PARSER_DEFAULTS.get((kind, name)):
                continue
            if key in _SWITCHES:
                yield (*path, name), BLOCK
            if not (value or _ON_UNLESS_SET.fullmatch(f"{kind} {name}")):
                continue
            if isinstance(value, int) and _DURATION.search(f"{kind} {name}") and not isinstance(value, bool):
                yield (*path, name), as_duration(value)
            else:
                yield from self._field(path, key, value)

    def _field(self, path: _Path, key: str, value: Any) -> Iterator[tuple[_Path, Value]]:
        name = _name_in_file(key)
        if key == "Volumes":
            value = [{**volume, "Name": label} for label, volume in value.items()]
        if _FREE_FORM.fullmatch(name):
            yield from self._free((*path, name), value)
        elif key in ("Constraints", "Affinities"):
            parts = ("LTarget", "Operand", "RTarget", "Weight")
            rules = [" ".join(str(one[part]) for part in parts if one.get(part)) for one in value]
            yield (*path, name), sorted(self._line(self.general(rule), is_free=False) for rule in rules)
        elif isinstance(value, dict):
            yield from self._block((*path, name), value)
        elif _are_blocks(value):
            yield from self._blocks(path, key, value)
        else:
            yield (*path, name), self._value(name, value, is_free=False)

    def _blocks(self, path: _Path, key: str, blocks: list[Json]) -> Iterator[tuple[_Path, Value]]:
        kind, label = _LABELLED.get(key, (_name_in_file(key), ""))
        seen = Counter[str]()
        for block in blocks:
            step = f"{kind} {self._label(block.get(label) or '')}".strip()
            seen[step] += 1
            inner = (*path, _numbered(step, seen[step]))
            if label:
                yield inner, BLOCK
            yield from self._block(inner, {name: value for name, value in block.items() if name != label})

    def _free(self, path: _Path, value: Any, *, is_secret: bool = False) -> Iterator[tuple[_Path, Value]]:
        """Yield the facts of a value whose names the team or a driver chooses."""
        if isinstance(value, dict):
            for key, inner in value.items():
                yield from self._free((*path, self._label(key)), inner, is_secret=is_secret or is_secret_name(key))
        elif _are_blocks(value):
            for number, block in enumerate(value, 1):
                yield from self._free((*path[:-1], _numbered(path[-1], number)), block, is_secret=is_secret)
        elif value is not None:
            yield path, HIDDEN if is_secret else self._value(path[-1], value, is_free=True)

    def _label(self, text: str) -> str:
        return safe_key(self.general(text)).replace(STEP, " ")

    def _value(self, name: str, value: Any, *, is_free: bool) -> Value:
        if isinstance(value, bool | int | float) and not is_free:
            return value
        if is_secret_name(name):
            return HIDDEN
        if isinstance(value, list):
            items = [one if isinstance(one, str) else json.dumps(one, sort_keys=True) for one in value]
            if name.endswith("tags"):
                return [self._line(self.general(one), is_free=is_free) for one in sorted(items)]
            value = " ".join(items)  # an option tells that the next argument is a secret
        text = value if isinstance(value, str) else json.dumps(value)
        text = self.general(redact(text))  # as a whole, since a key spans lines
        if name == "image" and re.fullmatch(r"[\w./:<>-]+(@sha256:\w+)?", text):  # its tag may look random
            return text
        lines = [line.strip() for line in text.splitlines() if line.strip()]
        if len(lines) > _MOST_LINES or len(text) > _LONGEST:
            return f"{HIDDEN} (checksum {self._checksum(text)})"
        shown = [self._line(line, is_free=is_free) for line in lines]
        return shown if len(shown) > 1 or name == "data" else "".join(shown)

    def _line(self, text: str, *, is_free: bool) -> str:
        def is_public(word: str) -> bool:
            return not is_free or (self.is_public and word in self.words) or bool(_ALWAYS_PUBLIC.fullmatch(word))

        shown = masked_code(text, is_public)
        if shown == text:
            return text if text.isprintable() else "".join(char if char.isprintable() else " " for char in text)
        return f"{''.join(filter(str.isprintable, shown))} (checksum {self._checksum(text)})"

    def _checksum(self, text: str) -> str:
        """A random word counts only if the file has it: any other may be new in each deployment."""
        readable = masked_code(text)
        lasting = (words_in(redact(text)) - words_in(readable)) & self.words
        return _digest(" ".join([readable, *sorted(lasting)]))


def without_checksum(line: str) -> str:
    """Return a recorded line for a sentence."""
    return _CHECKSUM.sub("", line)


def is_same_line(old: str, new: str) -> bool:
    """Compare two recorded lines. An edit elsewhere in the file may have revealed or hidden some of their words."""
    if old == new:
        return True
    before, now = _CHECKSUM.search(old), _CHECKSUM.search(new)
    if not (before or now):
        return False
    return (before[1] if before else _digest(old)) == (now[1] if now else _digest(new))


def _digest(text: str) -> str:
    return checksum(" ".join(text.split()), 2)


def _name_in_file(key: str) -> str:
    """Return the name of a field of the API in a job file.

    >>> [_name_in_file(key) for key in ("MemoryMaxMB", "TLSSkipVerify", "GetterSource", "CPU")]
    ['memory_max', 'tls_skip_verify', 'source', 'cpu']
    """
    bare = key.removeprefix("Getter").removesuffix("MB")
    return _NAMES.get(key) or re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", bare).lower()


def _are_blocks(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(one, dict) for one in value)


def _numbered(step: str, number: int) -> str:
    return step if number == 1 else f"{step} #{number}"
