"""The resources of two fresh deployments differ only by what was changed, and show no secret."""

from __future__ import annotations

import base64
import gzip
import re
from pathlib import Path
from typing import Any

import pytest
from configurations import write

from nomad_testkit.baseline.views.resources import compare_resources
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.rendered.attributes import Attributes
from nomad_testkit.provision.terraform.rendered.generated import Generated
from nomad_testkit.provision.terraform.state import Resource, State

MAIN = """
resource "random_pet" "name" {}
resource "random_password" "db" { length = 16 }
resource "aws_s3_bucket" "BUCKET" { bucket = "logs-${random_pet.name.id}" }
resource "aws_launch_template" "a" {
  user_data = base64gzip("#!/bin/sh login sync dns DNS")
  tags      = var.tags
}
"""


def deployment(folder: Path, pet: str, dns: str = "10.0.0.2", bucket: str = "a", word: str = "swordfish") -> Any:
    main, password = MAIN.replace("DNS", dns).replace("BUCKET", bucket), f"p<{pet[::-1]}!"
    arn = f"arn:aws:s3:::logs-{pet}"
    script = f"#!/bin/sh\nlogin {password} {word}\nsync {arn} 172.31.0.{len(pet)}\ndns {dns}\n"
    template = {
        "id": f"lt-{len(pet):017}",
        "user_data": base64.b64encode(gzip.compress(script.encode())).decode(),
        "tags": {"Name": pet, "api_token": "opensesame", "Note": "x7Kq2mP9"},
    }
    resources = (
        Resource("", "random_pet", "name", None, {"id": pet}),
        Resource("", "random_password", "db", None, {"length": 16, "result": password}),
        Resource("", "aws_s3_bucket", bucket, None, {"bucket": f"logs-{pet}", "arn": arn, "etag": f"1{pet}"}),
        Resource("", "aws_launch_template", "a", None, template),
    )
    attributes = Attributes(Generated(State(resources), Module.read(write(folder / pet, main=main)), main), main)
    return {f"resource {one.address}": attributes.of(one) for one in resources}


@pytest.mark.parametrize(
    ("change", "found"),
    [
        ({}, ""),
        ({"dns": "10.0.0.3"}, "dns 10.0.0.3"),
        ({"bucket": "b"}, "aws_s3_bucket.b"),
        ({"word": "marlin"}, "login <random> (hidden) (checksum"),
    ],
)
def test_only_changes_differ(tmp_path: Path, change: Any, found: str) -> None:
    deltas = list(compare_resources(deployment(tmp_path, "shy-cat"), deployment(tmp_path, "brave-owl", **change)))
    assert (len(deltas), found in str(deltas)) == (bool(found), True), deltas


def test_a_chosen_name_stays_and_a_sensitive_value_does_not(tmp_path: Path) -> None:
    main = 'resource "aws_ssm_parameter" "a" {\n name = "/team/db-2"\n value = "swordfish"\n}'
    values = {"id": "/team/db-2", "name": "/team/db-2", "value": "swordfish"}
    resource = Resource("", "aws_ssm_parameter", "a", None, values, frozenset({"value"}))
    facts = Attributes(Generated(State((resource,)), Module.read(write(tmp_path, main=main)), main), main).of(resource)
    assert (facts["name"], "swordfish" in str(facts)) == ("/team/db-2", False)


def test_secrets_are_masked(tmp_path: Path) -> None:
    assert not re.search("tac-yhs|swordfish|opensesame|x7Kq2mP9", str(deployment(tmp_path, "shy-cat")))


@pytest.mark.parametrize(
    ("section", "key", "old", "new", "is_loss"),
    [
        ("outputs", "url", "a", "null", True),
        ("outputs", "url", None, "null", False),
        ("resource aws_efs_file_system.a", "encrypted", True, False, True),
        ("resource aws_lb.a", "idle_timeout", 60, 30, False),
    ],
)
def test_losses(section: str, key: str, old: Any, new: Any, is_loss: bool) -> None:
    assert [one.is_loss for _, one in compare_resources({section: {key: old}}, {section: {key: new}})] == [is_loss]
