"""Where a block is written, in either syntax: its places and its text, and edits to its file."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

from nomad_testkit.hcl.syntax import ParseError, from_template, load_json, parse, parse_tree, source_of, subtrees

_COMMENT = "//"


class Source(Protocol):
    """The text of one block, or of a whole file."""

    place: str
    is_json: bool

    def keys(self) -> dict[str, str]:
        """Map the names of its attributes and blocks, dynamic ones too, to their places."""

    def text(self, key: str) -> str:
        """Return the source of an attribute, or of all blocks of a kind."""

    def require_blocks(self, kind: str, labels: int) -> None:
        """Raise ValueError unless everything of that name is a static block with that many labels."""

    def remove(self, key: str) -> None:
        """Remove an attribute, or all blocks of a kind."""

    def add(self, key: str, value: str | list[str] | Mapping[str, str]) -> None:
        """Add an attribute, or for a mapping a block."""

    def edited(self, references: Mapping[str, str]) -> str:
        """Return the text of a file with all edits, and with a string in place of each of some references."""


class Body(dict[str, Any]):
    """The values of a block as they are written, together with their source."""

    def __init__(self, values: Mapping[str, Any], source: Source) -> None:
        super().__init__(values)
        self.source = source


def native_body(text: str, name: str) -> Body:
    """Parse a file in the native syntax. Raise ParseError."""
    return _Native(name, f"{text}\n", parse_tree(text), []).body(parse(text))


def json_body(text: str, name: str, *, unique: bool) -> Body:
    """Parse a file in the JSON syntax. Raise ParseError, and with `unique` ValueError for a repeated key."""

    def all_of(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        """Keep all values of a repeated key: each is a block, and Python alone would keep only the last."""
        merged: dict[str, Any] = {}
        for key, value in pairs:
            is_comment = key == _COMMENT or (unique and key.startswith("_"))
            if key not in merged or is_comment:
                merged[key] = value
            elif unique:
                raise ValueError(f"an object has the key {key!r} twice")
            else:
                merged[key] = [merged[key], value]
        return merged

    return _Json(load_json(text, all_of), name, "").body()


class _Native:
    """Edits replace spans of the text, so everything else stays as the user wrote it."""

    is_json = False

    def __init__(self, name: str, text: str, tree: Any, edits: list[tuple[int, int, str]]) -> None:
        self._name, self._text, self._tree, self._edits = name, text, tree, edits
        self.place = f"{name}:{getattr(tree.meta, 'line', 1)}"
        self._items = subtrees(subtrees(tree)[-1])

    def body(self, values: Mapping[str, Any]) -> Body:
        """Return python-hcl2's values for this block, in which each nested block has its source too."""
        blocks: dict[str, list[Any]] = {}
        for item in self._items:
            if item.data == "block":
                kind, *labels = self._header(item)
                earlier = blocks.setdefault(kind, [])
                source = _Native(self._name, self._text, item, self._edits)
                if not isinstance(values.get(kind), list) or len(values[kind]) <= len(earlier):
                    raise ParseError("an attribute with the name of a block", item.meta.line, item.meta.column)
                earlier.append(source._below_labels(values[kind][len(earlier)], len(labels)))
        return Body({**values, **blocks}, self)

    def _below_labels(self, values: Mapping[str, Any], labels: int) -> Mapping[str, Any]:
        if not labels:
            return self.body(values)
        return {label: self._below_labels(inner, labels - 1) for label, inner in values.items()}

    def _span(self, tree: Any) -> str:
        return self._text[tree.meta.start_pos : tree.meta.end_pos]

    def _header(self, item: Any) -> list[str]:
        """Return the name of an attribute, or the kind and the labels of a block."""
        return [self._span(child).strip('"') for child in subtrees(item)[:-1]]

    def _key(self, item: Any) -> str:
        first, *labels = self._header(item)
        return labels[0] if first == "dynamic" and labels else first

    def _named(self, key: str) -> list[Any]:
        return [item for item in self._items if self._key(item) == key]

    def keys(self) -> dict[str, str]:
        return {self._key(item): f"{self._name}:{item.meta.line}" for item in self._items}

    def text(self, key: str) -> str:
        return "\n".join(map(self._span, self._named(key)))

    def require_blocks(self, kind: str, labels: int) -> None:
        for item in self._named(kind):
            place, header = f"{self._name}:{item.meta.line}", self._header(item)
            if item.data != "block" or header[0] == "dynamic":
                raise ValueError(f"{place}: this {kind} is computed")
            if len(header) != labels + 1:
                raise ValueError(f"{place}: expected a {kind} with {labels} labels")

    def remove(self, key: str) -> None:
        for item in self._named(key):
            self._edits.append((item.meta.start_pos, item.meta.end_pos, "\n" * self._span(item).count("\n")))

    def add(self, key: str, value: str | list[str] | Mapping[str, str]) -> None:
        if not isinstance(value, Mapping):
            text = f"{key} = {source_of(value)}"
        else:
            text = "\n".join([f"{key} {{", *(f"{name} = {source_of(one)}" for name, one in value.items()), "}"])
        opening, *_, closing = (child for child in self._tree.children if not hasattr(child, "data"))
        first_line = (opening.end_pos, opening.end_pos, "\n")
        if "\n" not in self._span(self._tree) and first_line not in self._edits:
            self._edits.append(first_line)
        self._edits.append((closing.start_pos, closing.start_pos, f"\n{text}\n"))

    def edited(self, references: Mapping[str, str]) -> str:
        edits = list(self._edits)
        for node in self._tree.find_data("get_attr_expr_term"):
            if self._span(node) in references:
                value = source_of(references[self._span(node)])
                edits.append((node.meta.start_pos, node.meta.end_pos, value))
        parts, done = [], 0
        for start, end, text in sorted(edits, key=lambda edit: edit[:2]):
            if start >= done:  # else it is part of something that is removed
                parts += [self._text[done:start], text]
                done = end
        return "".join([*parts, self._text[done:]])


class _Json:
    """An object in HCL's JSON syntax, or in a legacy template of Packer."""

    is_json = True

    def __init__(self, values: dict[str, Any], name: str, path: str) -> None:
        self._values, self._name, self._path = values, name, path
        self.place = f"{name} {path}".strip()

    def body(self) -> Body:
        """Return its values as python-hcl2 would read them; JSON does not tell which objects are blocks."""
        prefix = f"{self._path}." if self._path else ""
        values = {key: self._written(value, prefix + key) for key, value in self._values.items() if key != _COMMENT}
        return Body(values, self)

    def _written(self, value: Any, path: str) -> Any:
        if isinstance(value, dict):
            return _Json(value, self._name, path).body()
        if isinstance(value, list):
            return [self._written(item, f"{path}[{number}]") for number, item in enumerate(value)]
        return from_template(value) if isinstance(value, str) else value

    def _dynamic(self) -> list[dict[str, Any]]:
        return [one for one in _flat(self._values.get("dynamic")) if isinstance(one, dict)]

    def keys(self) -> dict[str, str]:
        keys = [key for one in (self._values, *self._dynamic()) for key in one]
        return {key: self.place for key in keys if key not in (_COMMENT, "dynamic")}

    def text(self, key: str) -> str:
        return json.dumps([one[key] for one in (self._values, *self._dynamic()) if key in one])

    def require_blocks(self, kind: str, labels: int) -> None:
        if any(kind in one for one in self._dynamic()):
            raise ValueError(f"{self.place}: its dynamic {kind} is computed")
        found = list(_flat(self._values.get(kind)))
        for depth in range(labels + 1):
            if not all(isinstance(one, dict) for one in found):
                raise ValueError(f"{self.place}: expected objects in {kind}")
            if depth < labels:
                found = list(_flat([inner for one in found for label, inner in one.items() if label != _COMMENT]))

    def remove(self, key: str) -> None:
        for one in (self._values, *self._dynamic()):
            one.pop(key, None)

    def add(self, key: str, value: str | list[str] | Mapping[str, str]) -> None:
        self._values[key] = [*_flat(self._values.get(key)), dict(value)] if isinstance(value, Mapping) else value

    def edited(self, references: Mapping[str, str]) -> str:
        def replaced(match: re.Match[str]) -> str:
            return json.dumps(references[match[1]])[1:-1] if match[1] in references else match[0]

        return re.sub(r"\$\{ *([\w.]+) *\}", replaced, json.dumps(self._values, indent=2))


def _flat(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _flat(item)
    elif value is not None:
        yield value
