"""Read and edit the blocks of a Packer file, in HCL's native syntax or in JSON, without running anything."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Protocol

from nomad_testkit.files.hcl import literal, parse

UNKNOWN = "${unknown}"
"""The value of what only Packer can evaluate. Like every expression, it is text with an interpolation."""
_COMMENT = "//"
_OWN_FOLDER = re.compile(r"\{\{ *template_dir *\}\}|\$\{ *path\.root *\}")


class Block(Protocol):
    """A block, or a whole file. Edits show in the text of its file, and not necessarily in the block itself."""

    labels: tuple[str, ...]
    place: str

    def keys(self) -> dict[str, str]:
        """Map the names of its attributes and blocks, dynamic ones too, to their places."""

    def text(self, key: str) -> str:
        """Return the source of an attribute, or of all blocks of a kind."""

    def value(self, key: str) -> Any:
        """Return the value of an attribute; None without it."""

    def blocks(self, kind: str, labels: int = 0) -> list[Block]:
        """List its blocks of a kind. Raise ValueError if they are malformed, or if Packer generates them."""

    def remove(self, key: str) -> None:
        """Remove an attribute, or all blocks of a kind."""

    def add(self, key: str, value: str | Mapping[str, str]) -> None:
        """Add an attribute, or for a mapping a block."""


class File(Block, Protocol):
    """The outermost block."""

    def edited(self, folder: Path) -> str:
        """Return the text with all edits, and with `folder` for the template's own directory."""


def read_file(path: Path) -> File:
    """Parse a file. Raise ValueError with the position, and without any of the text."""
    try:
        text = path.read_bytes().decode("utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise ValueError(f"{path.name}: cannot be read ({type(error).__name__})") from None
    if path.name.endswith(".pkr.hcl"):
        return _Native.of(path.name, text)
    try:
        return _Json(json.loads(text, object_pairs_hook=_unique), (), path.name)
    except json.JSONDecodeError as error:
        raise ValueError(f"{path.name}:{error.lineno}: invalid JSON") from None
    except KeyError as error:
        raise ValueError(f"{path.name}: an object has the key {error} twice") from None


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse a repeated key: HCL reads both values, and Python only the last."""
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found and key != _COMMENT and not key.startswith("_"):
            raise KeyError(key)
        found[key] = value
    return found


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("${", "$${").replace("%{", "%%{")


class _Native:
    """Edits replace spans of the text, so everything else reaches Packer as the user wrote it."""

    def __init__(self, name: str, source: str, tree: Any, edits: list[tuple[int, int, str]]) -> None:
        self._name, self._source, self._tree, self._edits = name, source, tree, edits
        words = [self._span(child).strip('"') for child in _subtrees(tree) if child.data not in _NO_LABEL]
        self.labels = tuple(words[1:])
        self.place = f"{name}:{getattr(tree.meta, 'line', 1)}"
        (body,) = _subtrees(tree, "body")
        self._items = [(self._key(item), item) for item in _subtrees(body, "attribute", "block")]

    @classmethod
    def of(cls, name: str, text: str) -> _Native:
        import hcl2
        from lark.exceptions import LarkError

        try:
            return cls(name, f"{text}\n", hcl2.parses_to_tree(f"{text}\n"), [])
        except LarkError as error:
            raise ValueError(f"{name}:{getattr(error, 'line', '?')}: unexpected text") from None

    def _span(self, tree: Any) -> str:
        return self._source[tree.meta.start_pos : tree.meta.end_pos]

    def _key(self, item: Any) -> str:
        first, second = (self._span(child) if not child.meta.empty else "" for child in _subtrees(item)[:2])
        return second.strip('"') if item.data == "block" and first == "dynamic" else first

    def _named(self, key: str) -> list[Any]:
        return [item for name, item in self._items if name == key]

    def keys(self) -> dict[str, str]:
        return {key: f"{self._name}:{item.meta.line}" for key, item in self._items}

    def text(self, key: str) -> str:
        return "\n".join(map(self._span, self._named(key)))

    def value(self, key: str) -> Any:
        if not (items := self._named(key)):
            return None
        try:
            return literal(parse(f"{self.text(key)}\n")[key]) if items[0].data == "attribute" else UNKNOWN
        except ValueError:
            return UNKNOWN

    def blocks(self, kind: str, labels: int = 0) -> list[Block]:
        found: list[Block] = []
        for item in self._named(kind):
            if item.data != "block" or self._span(item).startswith("dynamic"):
                raise ValueError(f"{self._name}:{item.meta.line}: only Packer can evaluate this {kind}")
            found.append(_Native(self._name, self._source, item, self._edits))
            if len(found[-1].labels) != labels:
                raise ValueError(f"{found[-1].place}: expected a {kind} with {labels} labels")
        return found

    def remove(self, key: str) -> None:
        for item in self._named(key):
            self._edits.append((item.meta.start_pos, item.meta.end_pos, "\n" * self._span(item).count("\n")))

    def add(self, key: str, value: str | Mapping[str, str]) -> None:
        if isinstance(value, str):
            text = f"{key} = {_quoted(value)}"
        else:
            text = "\n".join([f"{key} {{", *(f"{name} = {_quoted(one)}" for name, one in value.items()), "}"])
        opening, *_, closing = (child for child in self._tree.children if isinstance(child, str))
        first_line = (opening.end_pos, opening.end_pos, "\n")  # type: ignore[attr-defined]
        if "\n" not in self._span(self._tree) and first_line not in self._edits:
            self._edits.append(first_line)
        self._edits.append((closing.start_pos, closing.start_pos, f"\n{text}\n"))  # type: ignore[attr-defined]

    def edited(self, folder: Path) -> str:
        roots = [one for one in self._tree.find_data("get_attr_expr_term") if self._span(one) == "path.root"]
        edits = [*self._edits, *((one.meta.start_pos, one.meta.end_pos, _quoted(str(folder))) for one in roots)]
        parts, done = [], 0
        for start, end, text in sorted(edits, key=lambda edit: edit[:2]):
            if start >= done:  # else it is part of something that is removed
                parts += [self._source[done:start], text]
                done = end
        return "".join([*parts, self._source[done:]])


_NO_LABEL = ("body", "new_line_or_comment")


def _subtrees(tree: Any, *kinds: str) -> list[Any]:
    return [child for child in tree.children if hasattr(child, "data") and (not kinds or child.data in kinds)]


class _Json:
    """An object in HCL's JSON syntax, or in a legacy template."""

    def __init__(self, body: Any, labels: tuple[str, ...], place: str) -> None:
        if not isinstance(body, dict):
            raise ValueError(f"{place}: expected an object")
        self._body, self.labels, self.place = body, labels, place

    def _dynamic(self) -> list[dict[str, Any]]:
        return [one for one in _flat(self._body.get("dynamic")) if isinstance(one, dict)]

    def keys(self) -> dict[str, str]:
        keys = [key for one in (self._body, *self._dynamic()) for key in one]
        return {key: self.place for key in keys if key not in (_COMMENT, "dynamic")}

    def text(self, key: str) -> str:
        return json.dumps([one[key] for one in (self._body, *self._dynamic()) if key in one])

    def value(self, key: str) -> Any:
        return UNKNOWN if any(key in one for one in self._dynamic()) else self._body.get(key)

    def blocks(self, kind: str, labels: int = 0) -> list[Block]:
        if any(kind in one for one in self._dynamic()):
            raise ValueError(f"{self.place}: only Packer can evaluate its dynamic {kind}")
        found: list[tuple[tuple[str, ...], Any]] = [((), one) for one in _flat(self._body.get(kind))]
        for _ in range(labels):
            if not all(isinstance(body, dict) for _, body in found):
                raise ValueError(f"{self.place}: expected objects in {kind}")
            found = [
                ((*outer, label), one)
                for outer, body in found
                for label, inner in body.items()
                if label != _COMMENT
                for one in _flat(inner)
            ]
        return [
            # A legacy post-processor may be just its type.
            _Json({"type": body} if isinstance(body, str) else body, names, f"{self.place} {_step(kind, names, index)}")
            for index, (names, body) in enumerate(found)
        ]

    def remove(self, key: str) -> None:
        for one in (self._body, *self._dynamic()):
            one.pop(key, None)

    def add(self, key: str, value: str | Mapping[str, str]) -> None:
        self._body[key] = value if isinstance(value, str) else [*_flat(self._body.get(key)), dict(value)]

    def edited(self, folder: Path) -> str:
        return _OWN_FOLDER.sub(lambda _: json.dumps(str(folder))[1:-1], json.dumps(self._body, indent=2))


def _step(kind: str, labels: tuple[str, ...], index: int) -> str:
    return ".".join((kind, *labels)) if labels else f"{kind}[{index}]"


def _flat(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _flat(item)
    elif value is not None:
        yield value
