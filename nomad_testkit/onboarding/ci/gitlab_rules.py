"""Decide whether GitLab's `workflow:rules` let a pipeline start. An answer of None means that it depends."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

_TOKEN = re.compile(r"""\$\{?\w+\}?|"[^"]*"|'[^']*'|/(?:\\.|[^/\\])*/\w*|==|!=|=~|!~|&&|\|\||null|\S""")


@dataclass(frozen=True, slots=True)
class Text:
    """A value that is not empty. All that is known of it is that it equals itself."""

    name: str


_ANYTHING = Text("")
"""The value of a variable that may also be unset."""
Value = str | Text | None


def variables_of(source: str, default_branch: str) -> dict[str, Value]:
    """Return GitLab's variables in a pipeline for a merge request, or in another one on the default branch."""
    default = default_branch or Text("the default branch")
    is_request = source == "merge_request_event"
    request = {
        "CI_MERGE_REQUEST_ID": Text("an id"),
        "CI_MERGE_REQUEST_IID": Text("a number"),
        "CI_OPEN_MERGE_REQUESTS": Text("a list"),
        "CI_MERGE_REQUEST_SOURCE_BRANCH_NAME": Text("a branch"),
        "CI_MERGE_REQUEST_TARGET_BRANCH_NAME": default,
    }
    return {
        "CI_PIPELINE_SOURCE": source,
        "CI_DEFAULT_BRANCH": default,
        "CI_COMMIT_TAG": None,
        "CI_COMMIT_BRANCH": None if is_request else default,
        "CI_COMMIT_REF_NAME": Text("a branch") if is_request else default,
        **(request if is_request else dict.fromkeys(request)),
    }


def starts(rules: Sequence[Any], variables: Mapping[str, Value]) -> bool | None:
    """Return whether a pipeline starts; the first rule that matches decides."""
    outcomes: set[bool] = set()
    for rule in rules:
        if not isinstance(rule, dict):
            return None
        matches = is_true(str(rule["if"]), variables) if "if" in rule else True
        if matches and ("changes" in rule or "exists" in rule):
            matches = None
        if matches is not False:
            outcomes.add(rule.get("when") != "never")
        if matches:
            break
    else:
        outcomes.add(False)
    return outcomes.pop() if len(outcomes) == 1 else None


def is_true(condition: str, variables: Mapping[str, Value]) -> bool | None:
    """Evaluate an `if`.

    >>> is_true('$A == "a" && ($B || $A =~ /^A$/i)', {"A": "a"}), is_true("$B", {})
    (True, None)
    """
    parser = _Condition(_TOKEN.findall(condition), variables)
    try:
        result = parser.alternatives()
    except ValueError, IndexError, RecursionError, re.error:
        return None
    return None if parser.tokens else result


@dataclass
class _Condition:
    tokens: list[str]
    variables: Mapping[str, Value]

    def alternatives(self) -> bool | None:
        results = [self._conjunction()]
        while self._takes("||"):
            results.append(self._conjunction())
        return _decided_by(True, results)

    def _conjunction(self) -> bool | None:
        results = [self._term()]
        while self._takes("&&"):
            results.append(self._term())
        return _decided_by(False, results)

    def _term(self) -> bool | None:
        if self._takes("("):
            result = self.alternatives()
            if not self._takes(")"):
                raise ValueError("a parenthesis is not closed")
            return result
        left = self._value()
        if operator := self._takes("==", "!="):
            result = _equals(left, self._value())
        elif operator := self._takes("=~", "!~"):
            result = _matches(left, self.tokens.pop(0))
        else:
            return None if left == _ANYTHING else bool(left)
        return None if result is None else result != operator.startswith("!")

    def _value(self) -> Value:
        token = self.tokens.pop(0)
        if token.startswith("$"):
            return self.variables.get(token.strip("${}"), _ANYTHING)
        if token.startswith(("'", '"')):
            return token[1:-1]
        if token == "null":  # noqa: S105 - a token of the language
            return None
        raise ValueError(f"{token} is no value")

    def _takes(self, *wanted: str) -> str:
        return self.tokens.pop(0) if self.tokens and self.tokens[0] in wanted else ""


def _decided_by(decisive: bool, results: Iterable[bool | None]) -> bool | None:
    found = set(results)
    if decisive in found:
        return decisive
    return None if None in found else not decisive


def _equals(left: Value, right: Value) -> bool | None:
    if _ANYTHING in (left, right):
        return None
    if left and right and left != right and (isinstance(left, Text) or isinstance(right, Text)):
        return None
    return left == right


def _matches(value: Value, pattern: str) -> bool | None:
    if isinstance(value, Text) or not pattern.startswith("/"):
        return None
    expression, _, flags = pattern[1:].rpartition("/")
    return re.search(expression, value or "", re.IGNORECASE if "i" in flags else 0) is not None
