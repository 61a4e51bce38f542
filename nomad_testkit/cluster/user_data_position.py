"""Find the command in which a script of the user data waits, and quote it without secrets."""

import re
from collections.abc import Collection, Mapping, Sequence

from nomad_testkit.cluster.host_watch import CLOUD_INIT_LOG, USER_DATA_LOG, own_lines
from nomad_testkit.files.scripts import script, with_functions, with_variables
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.redaction.safe_code import masked_code, words_in
from nomad_testkit.words import cut_end, cut_middle

SCRIPTS = "/var/lib/cloud/instance/scripts"
"""Where cloud-init puts the scripts of the user data, and the commands of `runcmd`."""
_MOST_LINES = 8
"""The beginning of a longer block does not show where it waits."""
_COMMAND_WIDTH, _OUTPUT_WIDTH = 200, 160
_LOOP, _DONE = re.compile(r"\s*(until|while|for)\b"), re.compile(r"(^|;)\s*done\b")
_GOES_ON = re.compile(r"(\b(do|then|else)|[\\{(|&;])$")


def position_script() -> str:
    """Return the script whose sections `position` reads."""
    text = with_functions(script(__file__, "user_data_position.sh"), own_lines=own_lines('"$1"'))
    return with_variables(text, scripts=SCRIPTS, logs=f"{USER_DATA_LOG} {CLOUD_INIT_LOG}")


def position(found: Mapping[str, str]) -> list[str]:
    """Return a clause for the command in which the user data waits, and one for its last output."""
    if output := _printable(masked_code(found.get("output", ""))):
        return [_where(found), f"its last output: {cut_middle(output, _OUTPUT_WIDTH)!r}"]
    return [_where(found), "it has no output"]


def _where(found: Mapping[str, str]) -> str:
    if "script" not in found:
        return "cloud-init runs, but no script of the user data"
    name, lines = found["script"].rpartition("/")[2], found["text"].split("\n")
    process = _process(found.get("process", ""), words_in(found["text"]))
    first, last = map(int, found.get("lines", "1 0").split())
    span = range(first - 1, last)
    span = _sleeping_loop(lines, span, found.get("process", "")) or span
    if 0 < len(span) <= _MOST_LINES:
        statement = _statement(lines[span.start : span.stop])
        runs = "" if words_in(process) <= words_in(statement) else f", which runs `{process}`"
        return f"the user data waits in `{statement}` (line {span.start + 1} of {name}){runs}"
    place = f" (lines {span.start + 1} to {span.stop} of {name})" if span else ""
    if process:
        return f"the user data waits in `{process}`{place}"
    return f"the user data runs {name}{place}, which has no child process"


def _sleeping_loop(lines: Sequence[str], statement: range, process: str) -> range | None:
    """Return the loop around the only line that can have started a `sleep`: a loop is seldom caught in its attempt.

    That line is in the running `statement`, or else in a function.
    """
    if not process.startswith("sleep "):
        return None
    pause = re.compile(rf"^[^#]*\b({re.escape(process)}(?![\w.])|sleep \"?\$)")
    everywhere = [number for number, line in enumerate(lines) if pause.search(line)]
    candidates = [number for number in everywhere if number in statement] or everywhere
    if len(candidates) != 1:
        return None
    (at,) = candidates
    first = next((number for number in range(at, -1, -1) if _LOOP.match(lines[number])), None)
    last = next((number for number in range(first or 0, len(lines)) if _DONE.search(lines[number])), -1)
    return range(first, last + 1) if first is not None and last >= at else None


def _statement(lines: Sequence[str]) -> str:
    """Put a command of a script on one line, without comments and here-documents, which hold files and their keys."""
    code, has_document, _ = "\n".join(lines).partition("<<")
    stripped = [line.strip() for line in masked_code(code).splitlines()]
    parts = [line for line in stripped if line and not line.startswith("#")]
    joined = " ".join(part.removesuffix("\\") if _GOES_ON.search(part) else f"{part};" for part in parts)
    return cut_end(_printable(joined.removesuffix(";")) + (" ..." if has_document else ""), _COMMAND_WIDTH)


def _process(command: str, written: Collection[str]) -> str:
    """Hide each argument that the script does not spell out: it may be a secret that the host has fetched."""
    masked = masked_code(command, {*written, *words_in(command.partition(" ")[0])}.__contains__)
    hidden = re.escape(HIDDEN)
    return cut_end(re.sub(rf"{hidden}( {hidden})+", HIDDEN, _printable(masked)), _COMMAND_WIDTH)


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, " ".join(text.split()))).replace("`", "'")
