"""The blocks of a file, in HCL's native syntax or in JSON."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.hcl.sources import Body, Source, json_body, native_body
from nomad_testkit.hcl.syntax import to_template, unquoted

UNKNOWN = "${unknown}"
"""The value of what cannot be computed here. Like every expression, it is a template with an interpolation."""


@dataclass(frozen=True, slots=True)
class Block:
    """A block, or a whole file.

    >>> file = Block.parse('source "null" "a" { name = "a-${var.b}" }', "main.hcl")
    >>> [(one.labels, one.place, one.value("name")) for one in file.blocks("source", 2)]
    [(('null', 'a'), 'main.hcl:1', 'a-${var.b}')]
    """

    kind: str
    labels: tuple[str, ...]
    body: Mapping[str, Any] = field(repr=False)
    """Its values as they are written, in either syntax: ``"text"`` with its quotes, or ``${expression}``."""

    @classmethod
    def parse(cls, text: str, name: str = "", *, is_json: bool = False, unique: bool = False) -> Block:
        """Return the outermost block of the file `name`. Raise ParseError.

        With `unique`, raise ValueError for a key that an object in JSON has twice.
        """
        return cls("", (), json_body(text, name, unique=unique) if is_json else native_body(text, name))

    @property
    def address(self) -> str:
        """How Terraform refers to it within its module."""
        return ".".join(self.labels if self.kind == "resource" else (self.kind, *self.labels))

    @property
    def source(self) -> Source:
        """Its text. Edits show in the text of its file, and not in `body`; a block that is merged has none."""
        assert isinstance(self.body, Body), f"{self.address} is not in one file"
        return self.body.source

    @property
    def place(self) -> str:
        """Its file, with its line or its path in JSON."""
        return self.source.place

    def keys(self) -> dict[str, str]:
        """Map the names of its attributes and blocks, dynamic ones too, to their places."""
        return self.source.keys()

    def text(self, key: str) -> str:
        """Return the source of an attribute, or of all blocks of a kind."""
        return self.source.text(key)

    def value(self, key: str) -> Any:
        """Return an attribute as a template; None without it, and UNKNOWN for a native or dynamic block."""
        value = self.body.get(key)
        is_block = isinstance(value, list) and any(_is_native_block(one) for one in value)
        return UNKNOWN if is_block or self.dynamic(key) else to_template(value)

    def nested(self, kind: str, labels: int = 0) -> list[Block]:
        """List the static blocks of a kind in this one, each of which has that many labels."""
        return [Block(kind, names, body) for names, body in _labelled(self.body.get(kind, []), labels)]

    def dynamic(self, kind: str) -> list[Block]:
        """List the dynamic blocks that generate blocks of a kind."""
        return [block for block in self.nested("dynamic", 1) if block.labels == (kind,)]

    def blocks(self, kind: str, labels: int = 0) -> list[Block]:
        """List all blocks of a kind. Raise ValueError if they are malformed, or if some are computed."""
        self.source.require_blocks(kind, labels)
        return self.nested(kind, labels)


def _is_native_block(value: Any) -> bool:
    return isinstance(value, dict) and "__is_block__" in value


def _labelled(value: Any, labels: int) -> Iterator[tuple[tuple[str, ...], dict[str, Any]]]:
    """Yield the labels and the body of each block; both syntaxes may have a list at any level."""
    if isinstance(value, list):
        yield from (block for item in value for block in _labelled(item, labels))
    elif isinstance(value, dict) and not labels:
        yield (), value
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield from (((unquoted(name), *rest), body) for rest, body in _labelled(inner, labels - 1))
