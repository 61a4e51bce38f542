"""The tags that a plan's hosts would join, however its user data spells them."""

import base64
import gzip

import pytest
from support.cases.configurations import write

from nomad_testkit.provision.join_tags import join_tags
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.guards.auto_join import planned_joins

JOIN = 'retry_join = ["provider=aws tag_key=cluster tag_value=main"]'
HASHED = "a" * 40
TAGS = {"cluster": "main", "Environment": "prod"}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (JOIN, ["cluster=main"]),
        ('{"retry_join": ["provider=aws tag_value=a tag_key=k", "tag_value=b tag_key=l"]}', ["k=a", "l=b"]),
        (r'"provider=aws tag_key=\"Nomad Role\" tag_value=\"a server\""', ["Nomad Role=a server"]),
        ('run-consul --cluster-tag-key "${key}" \\\n --cluster-tag-value $${VALUE}-x', ["*=*-x"]),
        ("provider=aws tag_key={{ .Key }} tag_value=$(cat /etc/cluster)", ["*=*"]),
        ("tags = { key = value }", []),
    ],
)
def test_tags_are_read_from_text(text, expected):
    assert [str(tag) for tag in join_tags(text)] == expected


def test_a_tag_keeps_its_region():
    assert [tag.region for tag in join_tags("provider=aws region=eu-west-1 tag_key=a tag_value=b")] == ["eu-west-1"]


@pytest.mark.parametrize(
    ("user_data", "file", "expected"),
    [
        (JOIN, "", {"cluster=main"}),
        (base64.b64encode(gzip.compress(JOIN.encode())).decode(), "", {"cluster=main"}),
        (JOIN, "tag_key=unused tag_value=template", {"cluster=main"}),
        (HASHED, JOIN, {"cluster=main"}),
        (HASHED, "tag_key=cluster tag_value=${name}", {"cluster=main"}),
        (HASHED, "tag_key=${key} tag_value=${name}", {"cluster=main", "Environment=prod"}),
        (HASHED, f"tag_key=${{key}} tag_value=${{name}}\n{JOIN}", {"cluster=main"}),
        ("tag_key=servers tag_value=$CLUSTER", "", {"servers=shared"}),
        ("#!/bin/sh", "", set()),
    ],
    ids=["plain", "gzip", "unused file", "hashed", "template", "no key", "known key", "only clients", "none"],
)
def test_a_plans_joins_are_found(tmp_path, user_data, file, expected):
    change = {"after": {"user_data": user_data, "tags": TAGS}}
    plan = {
        "variables": {"cluster": {"value": "shared"}},
        "resource_changes": [
            {"address": "aws_instance.a", "type": "aws_instance", "mode": "managed", "change": change}
        ],
    }
    default = 'variable "cluster" { default = "tag_key=overridden tag_value=default" }'
    root = Module.read(write(tmp_path, main=default, **{"scripts/start.sh": file}))
    assert {str(tag) for tag in planned_joins(plan, root)} == expected
