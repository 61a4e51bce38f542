"""Splitting and rewriting HCL without a parser."""

import re

import pytest

from nomad_testkit.hcl.scanning import arguments_of, rewritten, with_references


@pytest.mark.parametrize(
    "value",
    [
        '"a \\" } # b"',
        '"${join("}", ["\\""])} $${"',
        "<<-EOT\n  }\n  EOT is not the end\n  EOT",
        "<<EOT\r\n{\r\nEOT",
        "f(\n1, # )\n/* ) */ 2)",
        "a ? { b = 1 } : {}",
    ],
)
def test_an_attribute_ends_with_its_expression(value: str) -> None:
    assert arguments_of(f"block {{ c = 1 }}\na = {value}\r\nb = 2 // c = 3\n") == {"a": value, "b": "2"}


def test_a_removed_statement_leaves_its_lines_and_no_comma() -> None:
    text = 'a.b = [\n1], "c" : 2'
    assert rewritten(text, lambda one: one.text if one.name == "c" else "") == '\n "c" : 2'


def test_references_are_replaced_only_in_code() -> None:
    text = 'f(X, "x ${g(X, "x ${X}")} $${x}", <<E\nx %{ if X }\nE\n) # x'
    assert with_references(text.replace("X", "x"), re.compile(r"\bx\b"), lambda match: "X") == text
