"""Notice the slips with which a test tests nothing: an asserted check, and a fault or a job without `with`."""

import ast
import inspect
import linecache
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import lru_cache, wraps
from types import FrameType
from typing import Any


def is_asserting(frame: FrameType, *, if_unknown: bool = True) -> bool:
    """Return whether a frame is in an `assert` statement or in unittest's assertions; `if_unknown` without a source."""
    if "__unittest" in frame.f_globals:
        return True
    if frame.f_code.co_name == "<lambda>":  # such as the probe in `assert wait_until(...)`
        return False
    source = "".join(linecache.getlines(frame.f_code.co_filename, frame.f_globals))
    lines = _asserting_lines(source)
    return if_unknown if lines is None else frame.f_lineno in lines


@lru_cache(maxsize=32)
def _asserting_lines(source: str) -> frozenset[int] | None:
    """Return the numbers of the lines of all `assert` statements; None if there is no source that parses."""
    if not source:
        return None
    try:
        statements = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Assert)]
    except SyntaxError:
        return None
    return frozenset(line for one in statements for line in range(one.lineno, (one.end_lineno or one.lineno) + 1))


@dataclass(frozen=True)
class Block:
    """Something that has no effect until a `with` block enters it."""

    what: str
    file: str
    line: int
    was_entered: Callable[[], bool]


_collectors: list[list[Block]] = []


@contextmanager
def collected_blocks() -> Iterator[list[Block]]:
    """Yield a list that gets the blocks that any thread creates meanwhile."""
    blocks: list[Block] = []
    _collectors.append(blocks)
    try:
        yield blocks
    finally:
        _collectors.pop()


def expect_entry(what: str, was_entered: Callable[[], bool], caller: FrameType) -> None:
    """Note that a caller has got something that it has to enter."""
    if _collectors:
        _collectors[-1].append(Block(what, caller.f_code.co_filename, caller.f_lineno, was_entered))


def with_block[**P, T](function: Callable[P, Iterator[T]]) -> Callable[P, AbstractContextManager[T]]:
    """Do as `contextmanager`, and note each result as a block."""
    create = contextmanager(function)

    @wraps(function)
    def noted(*args: P.args, **kwargs: P.kwargs) -> AbstractContextManager[T]:
        manager = create(*args, **kwargs)
        generator: Any = manager.gen
        expect_entry(
            f"{function.__name__}(...)",
            lambda: inspect.getgeneratorstate(generator) != inspect.GEN_CREATED,
            sys._getframe(1),
        )
        return manager

    return noted
