"""Expressions have the values that Terraform, Packer and Nomad give them, or else none."""

import pytest

from nomad_testkit.hcl.evaluation import Evaluator, UnknownError
from nomad_testkit.hcl.syntax import from_template, to_template
from nomad_testkit.hcl.variables import converted

NAMES = {"pools": [{"name": "a", "size": "2"}, {"name": "b", "size": 3}], "off": "false", "tags": {"b": 1, "a": 2}}


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ('"a-${pools[0].name}-$${b}"', "a-a-${b}"),
        ("pools[*].name", ["a", "b"]),
        ("pools.*.name", ["a", "b"]),
        ("pools[0].size + pools.1.size", 5),
        ("!off", True),
        ('off ? "a" : "b"', "b"),
        ("[for one in pools : one.name if off]", []),
        ("[for key, _ in tags : key]", ["a", "b"]),
        ('[for key, _ in toset(["b", "a"]) : key]', ["a", "b"]),
        ('[for key, _ in tolist(toset(["b", "a"])) : key]', [0, 1]),
        ("{for one in pools : one.name => -one.size}", {"a": -2, "b": -3}),
        ("merge([tags, { c = 3 }]...)", {"a": 2, "b": 1, "c": 3}),
        ('try(pools[2].name, tags.c, "none")', "none"),
        ("can(tags.c)", False),
        ('format("%s-%02d-%v", "a", "7", true)', "a-07-true"),
        ('tolist(toset(["b", "a", "b"]))', ["a", "b"]),
        ("upper(<<-EOT\n  ${off}\n  EOT\n)", "FALSE\n"),
    ],
)
def test_an_expression_is_computed(expression, expected):
    assert Evaluator(bound=NAMES).value(f"${{{expression}}}") == expected


@pytest.mark.parametrize(
    "expression",
    [
        "var.other",
        'try(var.other, "fallback")',
        "timestamp()",
        'provider::aws::lower("A")',
        'format("%q", "a")',
        '"%{ if off }a%{ endif }"',
        "{for one in pools : one.name => one...}",
        "pools[2]",
    ],
)
def test_what_cannot_be_computed_is_unknown(expression):
    with pytest.raises(UnknownError):
        Evaluator(bound=NAMES).value(f"${{{expression}}}")


@pytest.mark.parametrize("text", ['a "b" \\n\n', '${f("}", "\\"")} "', "$${a} ${b", "{{user `a`}}", "\x08ä"])
def test_a_template_survives_the_written_form(text):
    assert to_template(from_template(text)) == text


@pytest.mark.parametrize(
    ("value", "type_", "expected"),
    [
        ("true", "bool", True),
        ("3", "number", 3),
        (3, "string", "3"),
        ('["b", "a"]', "set(string)", ["a", "b"]),
        ({"a": {}}, 'map(object({ role = optional(string, "shared") }))', {"a": {"role": "shared"}}),
        ({}, "object({ role = optional(string) })", {"role": None}),
        ("3", "", "3"),
    ],
)
def test_a_value_gets_its_declared_type(value, type_, expected):
    assert converted(value, type_) == expected
