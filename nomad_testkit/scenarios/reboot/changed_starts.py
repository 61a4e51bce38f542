"""Find the settings with which a service runs only before a reboot, or only after it. Nothing here does I/O.

Much differs at every start: ids, tokens, temporary names, the peers that a wrapper looks up. So a new value counts
only if the service's files had it before the reboot. It was configured then, and was not in effect.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from nomad_testkit.baseline.wording import general, safe_key
from nomad_testkit.redaction import HIDDEN, is_secret_name, safe_values
from nomad_testkit.scenarios.reboot.starts import WRAPPERS, Process, Source, Starts

_NOT_CONFIGURED = re.compile(
    r"INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|LISTEN_FD\w+|(\w+_|MAIN|MANAGER)?PID|SUDO_COMMAND|XDG_SESSION_\w+"
    r"|_|SHLVL|OLDPWD|TERM"
    r"|HOSTNAME|LANG|LANGUAGE|LC_\w+"  # cloud-init sets these in the middle of the first boot
)
_HARMLESS = re.compile(r"(?i)true|false|yes|no|on|off|trace|debug|info|notice|warn(ing)?|err(or)?|\d{1,5}[kmgsh]?")
_OPTION = re.compile(r"(--?[A-Za-z][\w.:+-]*)(?:=(.*))?", re.DOTALL)
_ARGUMENT, _PROGRAM = "argument", "the program"


@dataclass(frozen=True)
class Change:
    """One setting of a service that a reboot has changed. It has no secret."""

    unit: str
    setting: str
    how: str
    """Such as ``changes from warning to info``."""
    late_file: str = ""
    """The file with the new value, if it was written after the service had started."""


def changes(before: Starts, after: Starts) -> Iterator[Change]:
    """Compare the processes that both looks have."""
    for (unit, name), old in before.processes.items():
        new = after.processes.get((unit, name))
        if new is None or old.has_title or new.has_title or _is_before_exec(old, new):
            continue
        # A script of the image has the words of all its cases, and was there for the first start too.
        sources = [one for one in before.sources.get(unit, ()) if one.written > 0 or not one.text.startswith("#!")]
        late = [one for one in sources if one.written > old.started]
        were, are = _settings(old), _settings(new)
        for setting in {**were, **are}:
            was, now = were.get(setting), are.get(setting)
            if was == now or _essence(was, old) == _essence(now, new):
                continue
            fresh = _fresh_words(setting, was, now)
            if was is not None and before.of_manager.get(setting) == was != after.of_manager.get(setting):
                counts = True
            elif fresh:
                counts = _have(sources, fresh) and (was is not None or _is_named(setting, sources))
            else:  # something is gone: a late file has dropped it, or its file did not outlast the reboot
                gone = _words(was or setting) - _words(now or "")
                is_peer = "<address>" in general(was or "") and setting not in old.environment
                is_configured = _have(sources, gone) and _is_named(setting, sources)
                counts = is_configured or (bool(late) and not is_peer)
            if counts:
                late_file = _file_with(fresh, late)
                yield Change(_service(unit, new), _shown(setting, new), _how(setting, was, now), late_file)


def _fresh_words(setting: str, was: str | None, now: str | None) -> set[str]:
    if was is None and not now:  # a switch
        return _words(setting)
    return _words(now or "") - _words(was or "")


def _service(unit: str, process: Process) -> str:
    program = process.environment.get("SUPERVISOR_PROCESS_NAME")
    if program:
        return general(f"{safe_key(program)} in {unit}")
    return general(unit)


def _file_with(words: set[str], sources: Sequence[Source]) -> str:
    for source in sources:
        if words and _have([source], words):
            return source.path
    return ""


def is_starting(before: Starts, after: Starts) -> bool:
    """Return whether a wrapper has yet to start a daemon that it had."""
    for (unit, name), old in before.processes.items():
        new = after.processes.get((unit, name))
        if _is_before_exec(old, new) if new else (unit, "") in after.processes:
            return True
    return False


def _is_before_exec(old: Process, new: Process) -> bool:
    return old.program != new.program and (old.program in WRAPPERS or new.program in WRAPPERS)


def _settings(process: Process) -> dict[str, str]:
    """Return its options, its other arguments by their position among these, and its variables."""
    found: dict[str, list[str]] = {_PROGRAM: [process.program]}
    waiting, position = "", 0
    for word in process.arguments[1:]:
        if option := _OPTION.fullmatch(word):
            found.setdefault(option[1], []).append(option[2] or "")
            waiting = option[1] if option[2] is None else ""
        elif waiting:
            found[waiting][-1], waiting = word, ""
        else:
            position += 1
            found[f"{_ARGUMENT} {position}"] = [word]
    settings = {name: " ".join(values) for name, values in found.items()}
    settings |= {name: value for name, value in process.environment.items() if not _NOT_CONFIGURED.fullmatch(name)}
    return settings


def _essence(value: str | None, process: Process) -> set[str] | None:
    """Leave out its own pid, and the order, which is often random in a list of peers."""
    return None if value is None else _words(value) - {str(process.pid)}


def _words(text: str) -> set[str]:
    """Split a text. An address, a version or a time is one word, since any file may have its parts."""
    return set(re.findall(r"\d+(?:\.\d+)+|\d+(?:[:-]\d+){2,}|[^\W_]+", text))


def _have(sources: Sequence[Source], words: set[str]) -> bool:
    return words <= {word for one in sources for word in _words(re.sub(r"(?m)^\s*[#;].*", "", one.text))}


def _is_named(setting: str, sources: Sequence[Source]) -> bool:
    """Return whether a variable is the team's; a program may set its own when it executes itself again."""
    return not setting.isidentifier() or any(setting in one.text for one in sources)


def _shown(setting: str, process: Process) -> str:
    if not setting.startswith("-"):
        return safe_key(setting)
    if not setting.startswith("--") and "agent" not in process.arguments[1:2]:
        return setting[:2]  # the rest may be its value, as in -psecret
    name = setting.lstrip("-")
    return "an option" if safe_values.name(name) == HIDDEN else setting


def _how(setting: str, was: str | None, now: str | None) -> str:
    if was is None or now is None:
        return "appears" if was is None else "disappears"
    if _HARMLESS.fullmatch(was) and _HARMLESS.fullmatch(now) and not is_secret_name(setting.lstrip("-")):
        return f"changes from {was} to {now}"
    return "changes"
