"""Find the statements in which a detector fails: each way to turn a night red should be seen doing so by a test."""

import ast
from collections.abc import Iterator
from dataclasses import dataclass

_FAILURES = {
    "Broken",
    "CheckFailed",
    "Delta",
    "DeployError",
    "Difference",
    "NotBooted",
    "Pending",
    "Settling",
    "Unnoticed",
}
_FAILURES |= {"Shortfall"}
_OF_ANY_OUTCOME = {"Outcome", "Result", "Verdict"}
"""These are failures only with one of `_FAILING` among their arguments."""
_FAILING = {"FAILED", "FAILS", "fails=True"}
_LISTS = ("failures.append", "defects.append", "row.fail")
_CHOICES = (ast.IfExp, ast.BoolOp, ast.Lambda, ast.ListComp, ast.GeneratorExp, ast.SetComp, ast.DictComp)


@dataclass(frozen=True)
class Way:
    """One statement that fails."""

    line: int
    is_certain: bool
    """Whether it fails whenever it runs. Otherwise its line says nothing, so it never counts as reached."""


def ways_in(source: str, *, has_rules: bool = False) -> list[Way]:
    """List the ways to fail in a module. In one that `has_rules` of the audit, each `yield` of a finding is one."""
    return sorted(set(_ways(ast.parse(source), Way(0, True), has_rules)), key=lambda way: way.line)


def _ways(node: ast.AST, way: Way, has_rules: bool) -> Iterator[Way]:
    if isinstance(node, ast.stmt):
        way = Way(node.lineno, True)
    if _is_failure(node) or (has_rules and isinstance(node, ast.Yield)):
        yield way
    elif isinstance(node, _CHOICES):
        way = Way(way.line, False)
    for child in ast.iter_child_nodes(node):
        yield from _ways(child, way, has_rules)


def _is_failure(node: ast.AST) -> bool:
    if not isinstance(node, ast.Call):
        return False
    called = ast.unparse(node.func)
    if called in _OF_ANY_OUTCOME:
        return any(ast.unparse(argument) in _FAILING for argument in (*node.args, *node.keywords))
    return called in _FAILURES or called.endswith(_LISTS)
