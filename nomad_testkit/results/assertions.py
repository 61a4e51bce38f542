"""Choose the part of a failed assertion that tells it from another one, and repeats on another deployment."""

import re
import traceback
from contextlib import suppress

from nomad_testkit.errors import full_message

_COMPARED = re.compile(r"^ *assert ((False|None|not True)\n \+ +where )?.*", re.MULTILINE)
"""It follows the user's message. Below it, pytest shows the objects of this deployment."""
_DIFFERING = re.compile(
    r"^  (Left contains|Right contains|Extra items|Differing items).*(\n  [^\sFU.].*)*", re.MULTILINE
)
_NOT_EMPTY = re.compile(r"(?<=assert not )[\[({].*\.\.\..*\Z")
_SHORTENED_ID = re.compile(r"[0-9a-f-]{4,}\.\.\.[0-9a-f-]{4,}")
_ELAPSED = re.compile(r"\((\d+\.\d+) - (\d+\.\d+)\)")
_SET = re.compile(r"(?<=\{)'[^',]*'(, '[^',]*')+(?=\})")


def asserted(error: AssertionError) -> str:
    """Return the user's message and the compared values.

    >>> asserted(AssertionError("assert (910.94 - 910.43) < 0.5\\n +  where 910.94 = monotonic()"))
    'assert 0.510 < 0.5'
    """
    message = full_message(error)
    if not (compared := _COMPARED.search(message)):
        return message
    text = _NOT_EMPTY.sub(lambda shortened: _in_full(error) or shortened[0], message[: compared.end()])
    if "..." in compared[0] and (differing := _DIFFERING.search(message)):  # pytest has shortened a collection
        text = " ".join([text, *sorted(differing[0].splitlines())])
    text = _ELAPSED.sub(lambda times: f"{float(times[1]) - float(times[2]):.3f}", _SHORTENED_ID.sub("#", text))
    return _SET.sub(lambda members: ", ".join(sorted(members[0].split(", "))), text)


def _in_full(error: AssertionError) -> str:
    """Return the collection of an `assert not`. It is a variable, or else the last value that pytest has kept."""
    with suppress(Exception):  # there may be none, and an element's repr may raise anything
        frame, _ = list(traceback.walk_tb(error.__traceback__))[-1]
        scope = {**frame.f_globals, **frame.f_locals}
        names = re.findall(r"assert not (\w+)", traceback.extract_tb(error.__traceback__)[-1].line or "")
        names += sorted((name for name in scope if name.startswith("@py_assert")), key=lambda name: (len(name), name))
        return repr([one for one in map(scope.get, names) if isinstance(one, list | tuple | set | dict)][-1])
    return ""


def statement(error: BaseException) -> str:
    """Return the source of an assertion without a message, since two of them may compare the same values."""
    if not (full_message(error).startswith("assert ") and error.__traceback__):
        return ""
    return f", at `{traceback.extract_tb(error.__traceback__)[-1].line}`"
