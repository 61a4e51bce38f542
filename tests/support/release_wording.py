"""Read from the package's source the texts that an acceptance may hold, and the kinds of failures.

This is for the directories in which no test makes each failure happen. It takes each text from which their sentences
are built, with ``{}`` for what is filled in, and too many rather than too few. Once tests/support/detectors produces
all failures of a directory, add it to `PRODUCED`.

`archive_release` runs it with the release, and stores what it prints as ``wording.json``.
"""

import ast
import gc
import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

import nomad_testkit
from nomad_testkit import errors

PRODUCED = ("audit/", "scenarios/actions/", "scenarios/basics/", "scenarios/reboot/")
"""The failures of these are pinned as they are produced, so their texts are not."""
_OF_DOCTOR = ("targets/embedded/requirements.py",)
"""Only `doctor` prints these texts, and it stores nothing."""
_JUDGING = (
    *("baseline/", "checks/", "cluster/", "faults/", "jobs/", "operations/", "results/", "scenarios/"),
    "suite/",
    *(f"amis/inspection/{name}.py" for name in ("baked_in", "boot", "configuration", "contents", "defects")),
)
"""Any text here may be a part of a failure. Elsewhere, only those count that lead to an error or to `_PRODUCERS`."""
_BEFORE_OR_AFTER_TESTS = ("cli/", "nightly/", "onboarding/", "report/", "settings/", "setup.py")
"""An error from here stops a night, and cannot be accepted."""
_SIMULATED = ("ec2/api/", "ec2/imds/")
"""These answer in the words of AWS."""

_PRODUCERS = {
    "Result": ("kind", "subject", "", "", "", "values"),
    "Cause": ("kind", "subject"),
    "Delta": ("key", "old", "new"),
    "Difference": ("", "section", "key", "old", "new"),
    "Loss": ("", "", "how"),
    "Defect": ("rule", "found", "subject"),
    "Pending": ("seen",),
    "Broken": ("reason",),
    "wait_until": ("what",),
    "value_of": ("text",),
}
"""The arguments of each call that become an id or a value, in their positions."""
_NAMING = {"Result": 2, "Cause": 1, "Delta": 1, "Difference": 3, "rule": 1, "Defect": 1}
"""How many of a call's first arguments name a kind of failure."""

_NOT_STORED = re.compile(
    r"(logger|re|pytest\.mark)\.\w+|(.*\.)?(_?progress|step|add_note|note|emit|skip|Ok|NotLookedAt|NotChecked|Excused)"
    r"|(.*\.)?(get|startswith|endswith|r?partition|r?split|remove(pre|suf)fix|[lr]?strip|getattr|hasattr|TypeVar)"
)
"""Calls whose texts are logged, are about no failure, or only pick something out."""
_ADVICE = re.compile(r"(?i).*(remed(y|ies)|wanted|details?|proof|help)$|__all__")
"""The names of arguments, variables and functions whose texts accompany a failure."""
_REMEDY = re.compile(r"[A-Z`].*\.")
"""Remedies are whole sentences, whereas a failure has no full stop."""
_PASSING_ON = (ast.IfExp, ast.BoolOp, ast.Tuple, ast.keyword)
_RETURNING = (ast.Return, ast.Yield)

Source = Mapping[str, ast.Module]
"""Each file of the package, by its path in it."""


def read_source(package: Path = Path(nomad_testkit.__file__).parent) -> Source:
    files = {str(file.relative_to(package)): file for file in sorted(package.rglob("*.py"))}
    gc.disable()  # it would search the growing trees again and again, for longer than the parser takes
    try:
        return {name: ast.parse(file.read_bytes()) for name, file in files.items() if not name.startswith(_SIMULATED)}
    finally:
        gc.enable()


def texts_in(source: Source) -> dict[str, list[str]]:
    """Return all texts of each file, whether or not they are stored."""
    return {file: [text for _, text in _texts(tree)] for file, tree in source.items()}


def pins_of(source: Source) -> dict[str, Any]:
    """Return the kinds, the stored texts of each file, and how often the package has those that it has repeatedly."""
    stored = {file: texts for file, tree in source.items() if (texts := sorted(_stored_texts(file, tree)))}
    counts = Counter(chain.from_iterable(texts_in(source).values()))
    copies = {text: counts[text] for text in sorted(chain.from_iterable(stored.values())) if counts[text] > 1}
    return {"kinds": sorted(kinds_in(source)), "texts": stored, "copies": copies}


def lost_texts(pins: Mapping[str, Any], today: Mapping[str, list[str]]) -> Iterator[tuple[str, str, int]]:
    """Yield each pinned text that has left its file for no other: the file, the text, and the copies that are gone."""
    counts = Counter(chain.from_iterable(today.values()))
    for file, texts in pins["texts"].items():
        if file.startswith((*PRODUCED, *_OF_DOCTOR)):
            continue
        for text in Counter(texts) - Counter(today.get(file, ())):
            if (gone := pins["copies"].get(text, 1) - counts[text]) > 0:
                yield file, text, gone


def _stored_texts(file: str, tree: ast.Module) -> Iterator[str]:
    if file.startswith((*PRODUCED, *_OF_DOCTOR)):
        return
    sources = _with_sources(list(_outlets(file, tree)), tree)
    for node, text in _texts(tree):
        if node in sources or (file.startswith(_JUDGING) and not _REMEDY.fullmatch(text)):
            yield text


def _template(node: ast.AST) -> str | None:
    if isinstance(node, ast.JoinedStr):
        return "".join(_template(part) or "{}" for part in node.values)
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def _called(node: ast.Call) -> str:
    return str(getattr(node.func, "id", None) or getattr(node.func, "attr", ""))


def _name(node: ast.AST) -> str:
    """Return the name that a node gives to what it contains."""
    if isinstance(node, ast.Assign):
        return getattr(node.targets[0], "id", "")
    if isinstance(node, ast.AnnAssign):
        return getattr(node.target, "id", "")
    if isinstance(node, ast.keyword):
        return node.arg or ""
    return node.name if isinstance(node, ast.FunctionDef) else ""


def _texts(node: ast.AST, *, takes_words: bool = False) -> Iterator[tuple[ast.AST, str]]:
    """Yield the first line of each text. A single word is mostly a key, so it counts only where it is a result."""
    if isinstance(node, ast.Name) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        return
    if (name := _name(node)) and _ADVICE.match(name):
        return
    if (text := _template(node)) is not None:
        line = text.partition("\n")[0]
        if re.search("[A-Za-z]", line) and (takes_words or " " in line):
            yield node, line
        for part in getattr(node, "values", ()):
            if isinstance(part, ast.FormattedValue):
                yield from _texts(part.value, takes_words=True)
        return
    children = list(ast.iter_child_nodes(node))
    if isinstance(node, ast.Call):
        owner = getattr(getattr(node.func, "value", None), "id", "")
        if _NOT_STORED.fullmatch(f"{owner}.{_called(node)}"):
            children = [node.func, *(one for one in node.args if isinstance(one, ast.Call))]
        if _is_wrapper(node):
            yield from ((part, f"{line}: {{}}") for part, line in _texts(node.args[1], takes_words=True))
            return
        takes_words = _called(node) in _PRODUCERS
    elif not isinstance(node, _PASSING_ON):
        takes_words = isinstance(node, _RETURNING) or name.isupper()
    for child in children:
        yield from _texts(child, takes_words=takes_words)


def _outlets(file: str, tree: ast.Module) -> Iterator[ast.AST]:
    """Yield the expressions that become a failure, or an error that may."""
    has_errors = not file.startswith(_BEFORE_OR_AFTER_TESTS)
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and (names := _PRODUCERS.get(_called(node))):
            yield from (one for name, one in zip(names, node.args, strict=False) if name)
            yield from (one.value for one in node.keywords if one.arg in names)
        elif has_errors and isinstance(node, ast.Raise) and node.exc:
            yield node.exc
        elif has_errors and isinstance(node, ast.Call) and (_is_error(_called(node)) or _is_wrapper(node)):
            yield node


def _is_wrapper(call: ast.Call) -> bool:
    """Return whether it raises an error with its second argument, a colon and a cause."""
    return _called(call).endswith("errors_as")


def _is_error(name: str) -> bool:
    # The constructor of an error gives its message to that of its base class.
    return name == "__init__" or name.endswith("Error") or isinstance(getattr(errors, name, None), type)


def _with_sources(outlets: list[ast.AST], tree: ast.Module) -> set[ast.AST]:
    """Return all parts of some expressions, and of the variables, constants and functions of their file in them."""
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    owners = {node: function for function in reversed(functions) for node in ast.walk(function)}
    definitions: dict[tuple[ast.AST | None, str], list[ast.AST]] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign | ast.NamedExpr):
            for name, value in _assigned(node):
                definitions.setdefault((owners.get(node), name), []).append(value)
        elif isinstance(node, ast.Call) and _called(node) in ("append", "extend", "add"):
            name = getattr(getattr(node.func, "value", None), "id", "")
            definitions.setdefault((owners.get(node), name), []).extend(node.args)
        elif isinstance(node, ast.Return | ast.Yield | ast.YieldFrom) and node.value and node in owners:
            definitions.setdefault((None, owners[node].name), []).append(node.value)
    found: set[ast.AST] = set()
    while outlets:
        for node in set(ast.walk(outlets.pop())) - found:
            found.add(node)
            if isinstance(node, ast.Name):
                outlets += definitions.get((owners.get(node), node.id)) or definitions.get((None, node.id), [])
            elif isinstance(node, ast.Attribute):
                outlets += definitions.get((None, node.attr), [])
    return found


def _assigned(node: ast.Assign | ast.AnnAssign | ast.AugAssign | ast.NamedExpr) -> Iterator[tuple[str, ast.AST]]:
    """Yield each variable of an assignment with its value."""
    target = node.targets[0] if isinstance(node, ast.Assign) else node.target
    names = getattr(target, "elts", [target])
    values = [node.value] * len(names)
    if isinstance(target, ast.Tuple) and isinstance(node.value, ast.Tuple):
        values = list(node.value.elts)
    for name, value in zip(names, values, strict=False):
        # What is assigned to an attribute or an item is a part of its variable.
        if value:
            yield from ((part.id, value) for part in ast.walk(name) if isinstance(part, ast.Name))


def _constants(tree: ast.Module) -> dict[str, str]:
    assignments = [node for node in tree.body if isinstance(node, ast.Assign | ast.AnnAssign)]
    return {name: text for node in assignments for name, value in _assigned(node) if (text := _template(value))}


def kinds_in(source: Source) -> set[str]:
    """Return what ids are made of: causes, subjects, rules, and the names of checks and of bundled tests."""
    kinds, defined = set(), {file: _constants(tree) for file, tree in source.items()}
    for file, tree in source.items():
        constants = dict(defined[file])
        for node in ast.walk(tree):  # it reaches an import before the calls beside it
            if isinstance(node, ast.ImportFrom):
                imported = defined.get(str(node.module).removeprefix("nomad_testkit.").replace(".", "/") + ".py", {})
                constants |= {one.name: imported[one.name] for one in node.names if one.name in imported}
            elif isinstance(node, ast.Call) and (count := _NAMING.get(_called(node))):
                words = [_template(one) or constants.get(getattr(one, "id", ""), "{}") for one in node.args[:count]]
                kinds.add(f"{_called(node)}({', '.join(words)})")
            elif isinstance(node, ast.ClassDef) and re.search(r"Check\b", " ".join(map(ast.unparse, node.bases))):
                kinds.add(f"the check {node.name}")
            elif isinstance(node, ast.FunctionDef) and file.startswith("suite/") and node.name.startswith("test_"):
                kinds.add(f"the test {Path(file).stem}::{node.name}")
    return kinds


if __name__ == "__main__":
    print(json.dumps(pins_of(read_source()), indent=0, ensure_ascii=False))
