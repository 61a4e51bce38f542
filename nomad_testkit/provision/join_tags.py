"""Read the tags of cloud auto-join from user data, configuration files and their templates."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase

from nomad_testkit.targets.network import REGION

ANY = "*"
"""Stands for a placeholder, which a template or a shell fills in."""
_PLACEHOLDER = re.compile(r"\$*\$\{[^}]*\}|\$\([^)]*\)|\$\w+|\{\{.*?\}\}|%[sv]")
_VALUE = r"""(?:\\*"([^"\\\n]*)\\*"|'([^'\n]*)'|([^\s"'\\,\]]+))"""
_FORMS = (r"\btag_{}=", r"--cluster-tag-{}[= ]+")
"""go-discover's, and the options of run-consul."""
_LONGEST_GAP = 400


@dataclass(frozen=True, slots=True, order=True)
class JoinTag:
    """A tag whose instances an agent joins; `region` is empty for the host's own."""

    key: str
    value: str
    region: str = ""

    def __str__(self) -> str:
        return f"{self.key}={self.value}"

    @property
    def is_whole(self) -> bool:
        """Whether it has no placeholder."""
        return ANY not in self.key + self.value

    def matches(self, key: str, value: str) -> bool:
        """Return whether its placeholders can be filled in to give this tag."""
        return fnmatchcase(key, self.key) and fnmatchcase(value, self.value)


def join_tags(text: str) -> Iterator[JoinTag]:
    """Yield the tags that a text joins.

    >>> [str(tag) for tag in join_tags('retry_join = ["provider=aws tag_key=cluster tag_value=${name}-servers"]')]
    ['cluster=*-servers']
    """
    if "tag_key=" not in text and "--cluster-tag-key" not in text:
        return
    text = _PLACEHOLDER.sub(ANY, text)
    for form in _FORMS:
        keys, values = (list(re.finditer(form.format(part) + _VALUE, text)) for part in ("key", "value"))
        # Keys and values alternate, in either order, unless a text has one without the other.
        paired = len(keys) == len(values)
        for number, key in enumerate(keys):
            near = [one for one in values if abs(one.start() - key.start()) < _LONGEST_GAP]
            line = text[text.rfind("\n", 0, key.start()) + 1 :].partition("\n")[0]
            regions = [name for name in re.findall(r"\bregion=([\w-]+)", line) if REGION.fullmatch(name)]
            for value in [_text(values[number])] if paired else [*map(_text, near)] or [ANY]:
                yield from (JoinTag(_text(key), value, one) for one in regions or [""] if _text(key) and value)


def _text(match: re.Match[str]) -> str:
    return match[1] or match[2] or match[3] or ""
