"""Mask systemd's units and environment files: only the values of known directives, options and variables remain."""

import re
import shlex
from collections.abc import Iterator

from nomad_testkit.redaction import HIDDEN, safe_values
from nomad_testkit.redaction.safe_values import Lines

_DIRECTIVE = re.compile(
    r"""(?x) After|Before|Wants|Requires|Requisite|BindsTo|PartOf|Conflicts|OnFailure|RequiresMountsFor|WantedBy
    |RequiredBy|Alias|Also|DefaultDependencies|(Condition|Assert)(Path|File|Directory)[A-Za-z]+|StartLimit[A-Za-z]+
    |Type|User|Group|DynamicUser|SupplementaryGroups|UMask|(Working|Runtime|State|Logs|Cache)Directory(Mode)?|PIDFile
    |EnvironmentFile|Restart|RemainAfterExit|SuccessExitStatus|NotifyAccess|Kill(Mode|Signal)|SendSIGKILL|[A-Za-z]+Sec
    |(Default)?(Limit[A-Z]+|TasksMax)|Memory(Max|High|Low|Min|Limit|SwapMax)|CPU(Quota|Weight|Affinity)|Nice|Slice
    |OOM(ScoreAdjust|Policy)|Delegate|(Protect|Private|Restrict)[A-Za-z]+|NoNewPrivileges|AmbientCapabilities
    |CapabilityBoundingSet|(ReadWrite|ReadOnly|Inaccessible)Paths|MountFlags|Standard(Output|Error)|SyslogIdentifier
    |Listen(Stream|Datagram)|Socket(Mode|User|Group)|Where|Unit|Persistent
    |DNS|Domains|DNSSEC|DNSStubListener(Extra)?|NTP|Storage|SystemMaxUse
    """
)
_SECTION = re.compile(r"\[(Unit|Service|Install|Socket|Timer|Mount|Path|Slice|Manager|Resolve|Journal|Time)\]")
_OPTION = re.compile(
    r"""(?x) config(-dir|-file|-format)?|(data|plugin|alloc|state)-dir|bind|advertise|bootstrap-expect|dc|datacenter
    |region|domain|node(-class|-pool)?|log-(level|file)|(retry-)?join|servers|network-interface|pid-file|recursor
    |(http|https|dns|grpc|server)-port|(consul|vault)-address
    """
)
"""The agents' options whose values hold no secret."""
_SWITCHES = ("server", "client", "dev", "ui", "bootstrap", "rejoin", "syslog")
_VARIABLE = re.compile(
    r"""(?x) (NOMAD|VAULT|CONSUL_HTTP|CONSUL_GRPC)_ADDR|(NOMAD|VAULT|CONSUL)_(CACERT|CAPATH|NAMESPACE|LICENSE_PATH)
    |CONSUL_HTTP_SSL(_VERIFY)?|(NOMAD|AWS|AWS_DEFAULT)_REGION|GO(MAXPROCS|GC|MEMLIMIT)|HOME|LANG|TZ|TMPDIR
    |(?i:(https?|no)_proxy)
    """
)
_SEARCH_PATHS = ("PATH", "LD_LIBRARY_PATH", "PYTHONPATH", "CNI_PATH")
_ASSIGNMENT = re.compile(r"""[ \t]*#[^\n]*|((?:[^\n"'\\]|\\.?|"(?:[^"\\]|\\.?)*+"?|'[^']*+'?)++)""", re.DOTALL)
"""A comment, or a line with the lines that its quotes and backslashes continue."""


def masked_unit(text: str) -> Lines:
    """Return the directives of a unit without comments and unknown values.

    >>> masked_unit("ExecStart=/bin/consul agent -bind ::1 -encrypt a2V5")[0][0]
    'ExecStart=/bin/consul agent -bind ::1 -encrypt (hidden)'
    """
    code = "\n".join(line for line in map(str.strip, text.split("\n")) if not line.startswith(("#", ";")))
    return [(_directive(line), line) for line in code.replace("\\\n", " ").split("\n") if line]


def masked_environment(text: str) -> Lines:
    """Return the assignments of an environment file without comments and unknown values."""
    lines: Lines = []
    for found in _ASSIGNMENT.finditer(text):
        if line := (found[1] or "").strip():
            words = _words(line.removeprefix("export "))
            lines.append((_variable(words[0]) if len(words) == 1 else _variable(line, known=False), line))
    return lines


def _directive(line: str) -> str:
    key, sign, given = (part.strip() for part in line.partition("="))
    if not sign:
        return line if _SECTION.fullmatch(line) else HIDDEN
    if key == "Environment":
        shown = [_variable(word) for word in _words(given)]
    elif re.fullmatch(r"Exec(Start|Stop|Reload|Condition)(Pre|Post)?", key):
        shown = list(_command(_words(given)))
    elif _DIRECTIVE.fullmatch(key):
        # After a stray backslash, the value includes the next directive.
        shown = [HIDDEN] if "=" in given else [safe_values.value(word) for word in given.split()]
    else:
        is_directive = re.fullmatch(r"([A-Z]{1,4}[a-z]{1,15}){1,5}", key) and given.strip("=")
        return f"{key}={HIDDEN}" if is_directive else HIDDEN
    return f"{key}={' '.join(shown)}"


def _words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return [HIDDEN]


def _variable(assignment: str, *, known: bool = True) -> str:
    key, _, given = assignment.partition("=")
    if not given.strip("="):  # it may be the padded end of a key
        return assignment if _VARIABLE.fullmatch(key) else HIDDEN
    if known and key in _SEARCH_PATHS:
        return f"{key}={':'.join(one if one == f'${key}' else safe_values.value(one) for one in given.split(':'))}"
    return f"{safe_values.name(key)}={safe_values.value(given) if known and _VARIABLE.fullmatch(key) else HIDDEN}"


def _command(words: list[str]) -> Iterator[str]:
    """Yield the binary, and of its arguments only what an agent is known to take."""
    if not words:
        return
    binary = words[0].lstrip("@-:+!")
    yield words[0].removesuffix(binary) + safe_values.value(binary)
    if not (re.search(r"(^|/)(nomad|consul)[\d._-]*$", binary) and words[1:2] == ["agent"]):
        if len(words) > 1:
            yield HIDDEN
        return
    yield "agent"
    rest = iter(words[2:])
    for word in rest:
        found = re.fullmatch(r"(--?)([a-z-]+)(=(.*))?", word)
        if not found:
            yield HIDDEN
            continue
        option, given = found[1] + safe_values.name(found[2]), found[4]
        if given is None and found[2] not in _SWITCHES:
            given = next(rest, None)
        if given is not None:
            option += ("=" if found[3] else " ") + (safe_values.value(given) if _OPTION.fullmatch(found[2]) else HIDDEN)
        yield option
