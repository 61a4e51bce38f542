"""Hide the item that follows a secret option in a list of arguments."""

import re
from collections.abc import Sequence

from nomad_testkit.redaction.names import is_harmless, is_secret_name
from nomad_testkit.redaction.tokens import hide_tokens
from nomad_testkit.redaction.words import HIDDEN

_LINE_BREAK = r"[ \t]*(?:(?:\#|//)[^\n]{0,200})?(?:\r?\n|\\+n)"
"""With a comment before it, or escaped as in JSON."""
_OPTION = re.compile(
    rf"""(?x)
    (?<![\w.-]) (?P<option> --?[A-Za-z][\w.-]{{0,60}} )
    (?P<quote> \\*["'] | &quot; | &\#34; )?
    (?: (?P<comma> [ \t]*, ) (?:{_LINE_BREAK}){{0,5}} [ \t]* (?:(?P<mark>[-+~])[ \t]+)?  # a plan marks each line
      | (?P<dash> (?:{_LINE_BREAK}){{1,5}} [ \t]* - [ \t]+ )
      | (?P<continued> [ \t]+ \\ \r?\n [ \t]* )
      | (?(quote) \s+ | (?!) )  # an array of the shell
    )
    """
)
_QUOTED = re.compile(r"""(?P<quote>\\*["']|&quot;|&#34;)(?P<item>(?:\\.|[^\n]){0,500}?)(?P=quote)""")
_LINE = re.compile(r"(?!\w+:\s)(?P<item>[^\s\"'#][^\n]{0,500}?)(?=[ \t]+[#\\]|[ \t]*(?:\r?\n|\\+n|\Z))")
"""An item of YAML, unless it is a mapping."""
_WORD = re.compile(r"(?P<item>[^\s\"'\\]+)")
_BEFORE_COMMA = re.compile(r"(?P<item>[^\s\"',\[\]]+)(?=[ \t]*[,\]])")
_NUMBER = re.compile(r"(?P<item>\d+)(?=\s*[,\]])")
_REPLACED_BY = re.compile(r'(?: -> |,\n[ \t]*\+[ \t]+)"(?!-)(?P<item>(?:\\.|[^"\n]){1,500})"')
"""The new value, where a plan or a diff shows the old one first."""
_IN_BRACKETS = re.compile(r"\[[^\[\]\n]*\Z")
_PUNCTUATION = re.compile(r"""[\s"',\[\]\\]+(?:-\s+)?""")
_ANOTHER_OPTION = re.compile(r"--?[a-z][a-z.-]*(=.*)?|--?|true|false")
_CONTEXT = 120
"""The characters before an option in which its program may be named."""


def hide_secret_arguments(text: str) -> str:
    """Hide each item that follows a secret option, in HCL, JSON, YAML, Python or a shell. The lines keep their places.

    >>> hide_secret_arguments('args = ["-password", "Walrus42", "-user", "ops"]')
    'args = ["-password", "(hidden)", "-user", "ops"]'
    """
    parts: list[str] = []
    position = 0
    for option in _OPTION.finditer(text):
        before = text[max(0, option.start() - _CONTEXT) : option.start()]
        found = _item_after(option, before) if option.start() >= position else None
        if found and _is_secret(_PUNCTUATION.sub(" ", before), option["option"], found["item"]):
            new = _REPLACED_BY.match(text, found.end()) if option["mark"] in ("-", "~") else None
            for secret in filter(None, (found, new)):
                parts += [text[position : secret.start("item")], HIDDEN]
                position = secret.end("item")
    return "".join([*parts, text[position:]])


def without_secret_arguments(items: Sequence[str]) -> list[str]:
    """Return a list of arguments in which each that follows a secret option is hidden."""
    return [
        HIDDEN if number and _is_secret(" ".join(items[: number - 1])[-_CONTEXT:], items[number - 1], item) else item
        for number, item in enumerate(items)
    ]


def _is_secret(command: str, option: str, item: str) -> bool:
    """Return whether the item after an option is a secret; `command` is what precedes the option."""
    if not (item and option.startswith("-")) or is_harmless(item) or _ANOTHER_OPTION.fullmatch(item):
        return False
    # Some options are secret only for one program, such as the -a of redis-cli.
    word = "".join(item.split())
    return is_secret_name(option) or not hide_tokens(f"{command} {option} {word}").endswith(word)


def _item_after(option: re.Match[str], before: str) -> re.Match[str] | None:
    text, start = option.string, option.end()
    if option["dash"]:
        return _QUOTED.match(text, start) or _LINE.match(text, start)
    if option["continued"]:
        return _QUOTED.match(text, start) or _WORD.match(text, start)
    if option["quote"]:  # among quoted items, a bare word is an expression
        is_whole_item = before.endswith(option["quote"])
        return (_QUOTED.match(text, start) or _NUMBER.match(text, start)) if is_whole_item else None
    if _IN_BRACKETS.search(before):  # a sentence may list options too
        return _QUOTED.match(text, start) or _BEFORE_COMMA.match(text, start)
    return None
