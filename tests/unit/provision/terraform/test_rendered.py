"""The resources of two fresh deployments differ only by what was changed, and show no secret."""

import base64
import gzip
import re
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.configurations import write

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.record import CLOUD, CONFIGURATION, Group, Record
from nomad_testkit.baseline.views.network import Firewalls
from nomad_testkit.baseline.views.permissions import statement_lines
from nomad_testkit.baseline.views.resources import compare_resources, with_masks_of
from nomad_testkit.baseline.wording import by_patterns
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.rendered import deployment as rendering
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


PHRASE = "walrus-pencil-orbit"


@pytest.mark.parametrize("value", [PHRASE, f"X-Check: {PHRASE}", {"check": PHRASE}, [{"name": "a", "text": PHRASE}]])
def test_any_attribute_shows_only_words_of_the_repository(tmp_path: Path, value: Any) -> None:
    main = 'resource "aws_lb" "a" {\n comment = var.a\n name = "front"\n size = var.b\n}'
    resource = Resource("", "aws_lb", "a", None, {"comment": value, "name": "front", "size": "t3.micro"})
    facts = Attributes(Generated(State((resource,)), Module.read(write(tmp_path, main=main)), main), main).of(resource)
    assert not re.search("walrus|pencil|orbit", str(facts))
    assert (facts["name"], facts["size"]) == ("front", "t3.micro")


@pytest.mark.parametrize("form", ['["-password", "{}"]', 'args = [\n  "-password",\n  "{}",\n]'])
def test_an_item_after_a_secret_option_is_hidden_and_still_compared(tmp_path: Path, form: str) -> None:
    main = 'resource "aws_lb" "a" {\n comment = var.a\n}\n# args -password Walrus42 Walrus43'
    facts = []
    for word in ("Walrus42", "Walrus43"):
        resource = Resource("", "aws_lb", "a", None, {"comment": form.format(word)})
        generated = Generated(State((resource,)), Module.read(write(tmp_path, main=main)), main)
        facts.append(Attributes(generated, main).of(resource))
    assert "Walrus" not in str(facts)
    assert facts[0] != facts[1]


@pytest.mark.parametrize(("earlier", "changes"), [("of the team", 0), ("of the other team", 1)])
def test_a_record_that_has_masked_less_shows_no_change(earlier: str, changes: int) -> None:
    old = {"resource aws_lb.a": {"comment": earlier}}
    new = {"resource aws_lb.a": {"comment": "of the (hidden) (checksum 4b)"}}
    assert len(list(compare_resources(with_masks_of(new, old), new))) == changes


def test_a_chosen_name_stays_and_a_sensitive_value_does_not(tmp_path: Path) -> None:
    main = 'resource "aws_ssm_parameter" "a" {\n name = "/team/db-2"\n value = "swordfish"\n}'
    values = {"id": "/team/db-2", "name": "/team/db-2", "value": "swordfish"}
    resource = Resource("", "aws_ssm_parameter", "a", None, values, frozenset({"value"}))
    facts = Attributes(Generated(State((resource,)), Module.read(write(tmp_path, main=main)), main), main).of(resource)
    assert (facts["name"], "swordfish" in str(facts)) == ("/team/db-2", False)


def test_the_words_of_a_file_that_git_encrypts_are_not_public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"secret.sh": "swordfish", "plain.sh": "marlin", "secret": "# tuna", "main": "# secret.sh plain.sh"}
    origin, copy = write(tmp_path / "team", **files), write(tmp_path / "run/source", **files)
    monkeypatch.setattr(rendering, "decrypted_near", lambda folder: {origin / "secret.sh", origin / "secret.tf"})
    workspace = Mock(origin=origin, directory=copy, folder=copy.parent, files_written=list)
    assert re.findall("swordfish|tuna|marlin", rendering._source(workspace, Module.read(copy))) == ["marlin"]


def test_secrets_are_masked(tmp_path: Path) -> None:
    assert not re.search("tac-yhs|swordfish|opensesame|x7Kq2mP9", str(deployment(tmp_path, "shy-cat")))


GRANTED = """
resource "aws_route53_zone" "ZONE" { name = "a.example" }
resource "aws_kms_key" "a" {}
resource "aws_kms_key" "b" {}
resource "aws_s3_bucket" "a" { bucket_prefix = "uploads" }
resource "aws_eip" "a" {}
resource "aws_eip" "b" {}
resource "aws_vpc" "VPC" { assign_generated_ipv6_cidr_block = true }
"""
SPELLED = "key/{}-0000-0000-0000-000000000000"


def granted(folder: Path, night: int, resources: Any = (), peers: Any = (), names: Any = "a") -> Record:
    """Return the record of a night whose role and rules have these, with the night's values in place of `{zone}`."""
    values = {
        "zone": f"hostedzone/Z{'ABCDEFGHIJKLMNOPQRST'[night:]}",
        "key_a": f"key/{night:08}-aaaa-aaaa-aaaa-aaaaaaaaaaaa",
        "key_b": f"key/{night:08}-bbbb-bbbb-bbbb-bbbbbbbbbbbb",
        "bucket": f"uploads{night:026}",
        "eip_a": f"198.51.{night}.1",
        "eip_b": f"198.51.{night}.11",
        "vpc": f"2600:1f18:{night}:a",
    }
    state = (
        Resource("", "aws_route53_zone", names, None, {"id": values["zone"].partition("/")[2], "name": "a.example"}),
        *(Resource("", "aws_kms_key", one, None, {"arn": f"arn:aws:kms:::{values[f'key_{one}']}"}) for one in "ab"),
        Resource("", "aws_s3_bucket", "a", None, {"bucket": values["bucket"], "bucket_prefix": "uploads"}),
        *(Resource("", "aws_eip", one, None, {"public_ip": values[f"eip_{one}"]}) for one in "ab"),
        Resource("", "aws_vpc", names, None, {"ipv6_cidr_block": f"{values['vpc']}00::/56"}),
    )
    main = GRANTED.replace("ZONE", names).replace("VPC", names)
    root, tfvars = Module.read(write(folder / str(night), main=main)), " ".join([*resources, *peers])
    general = Generated(State(state), root, main, values=tfvars).general if night else by_patterns
    statement = {"Effect": "Allow", "Action": "a:Use", "Resource": [one.format_map(values) for one in resources]}
    rule = {"IpProtocol": "tcp", "FromPort": 1, "ToPort": 1}
    rule["IpRanges"] = [{"CidrIp": one.format_map(values)} for one in peers]
    host = Party("web", "172.31.0.5", ("sg-1",), "subnet-1")
    walls = Firewalls({"sg-1": {"IpPermissions": [rule]}}, {}, {}, {}, (), general)
    sections: Any = {"role": {"statements": statement_lines([{"Statement": statement}], general)}}
    sections["ingress"] = walls.facts(host, is_inbound=True)
    configuration = Group({f"resource {one.address}": {} for one in state})
    views = {CLOUD: {"web": Group(sections)}, CONFIGURATION: {CONFIGURATION: configuration}}
    # Night 0 is one of release 0.7.
    return Record.from_description(Record({"web": Group({})}, views=views, names_owners=bool(night)).describe())


ALL_CHOSEN = {
    "resources": ["{zone}", "{key_a}", "{bucket}/*", SPELLED.format("1" * 8)],
    "peers": ["{eip_a}/32", "{vpc}00::/56", "{vpc}01::/64"],
}


@pytest.mark.parametrize("first_night", [0, 1], ids=["after 0.7", "later"])
@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        (ALL_CHOSEN, ALL_CHOSEN, ""),
        (ALL_CHOSEN, {**ALL_CHOSEN, "names": "moved"}, ""),
        ({"resources": ["{bucket}/*"]}, {"resources": ["uploads*"]}, ""),
        ({"peers": ["{vpc}01::/64", "{eip_a}/32"]}, {"peers": ["::/0", "0.0.0.0/0"]}, "0.0.0.0/0 ::/0"),
        ({"resources": ["{zone}", "{key_a}"]}, {"resources": ["{key_a}"]}, "a:Use"),
        ({"resources": ["{zone}", "{bucket}/*"]}, {"resources": ["{zone}"]}, "a:Use"),
        ({"peers": ["{eip_a}/32", "10.0.0.0/8"]}, {"peers": ["{eip_a}/32"]}, "10.0.0.0/8"),
    ],
)
def test_chosen_values_are_no_loss(tmp_path: Path, first_night: int, old: Any, new: Any, lost: str) -> None:
    losses = compare_views(granted(tmp_path, first_night, **old), granted(tmp_path, 2, **new)).losses
    assert " ".join(one.key.removeprefix("access from ") for one in losses) == lost


@pytest.mark.parametrize(
    ("kind", "old", "new", "lost"),
    [
        ("resources", "{key_a}", "{key_b}", "key/<id of aws_kms_key.a>"),
        ("resources", SPELLED.format("1" * 8), SPELLED.format("2" * 8), "key/11111111-"),
        ("peers", "{eip_a}/32", "{eip_b}/32", "no longer allowed from <address of aws_eip.a>/32"),
        ("peers", "{vpc}00::/56", "{vpc}01::/64", "no longer allowed from <IPv6 network of aws_vpc.a>/56"),
        ("peers", "{vpc}01::/64", "{vpc}02::/64", "<IPv6 network of aws_vpc.a>+0:0:0:1::/64"),
        ("peers", "{vpc}01::/64", "{vpc}00::/56", None),
    ],
)
def test_a_value_of_another_resource_is_a_loss(tmp_path: Path, kind: str, old: Any, new: Any, lost: Any) -> None:
    losses = compare_views(granted(tmp_path, 1, **{kind: [old]}), granted(tmp_path, 2, **{kind: [new]})).losses
    assert [lost in str(one) for one in losses] == ([True] if lost else []), losses


@pytest.mark.parametrize(
    ("values", "text", "named"),
    [
        ({"owner_id": "123456789012"}, "arn:aws:iam::123456789012:root", None),
        ({"arn": "arn:aws:a:::autoScalingGroupName/a", "class": "STANDARD"}, "autoScalingGroupName/STANDARD", None),
        ({"vpc_id": "vpc-0123456789abcdef0"}, "vpc-0123456789abcdef0", "<id>"),
        ({"id": "abcdefg", "arn": "arn:aws:a:::apis/abcdefg"}, "apis/abcdefg/*", "apis/<name of aws_a.b>/*"),
        ({"resource_id": "db-ABCDEFGHIJKLMNOPQRST"}, "db-ABCDEFGHIJKLMNOPQRST/web", "db-<name of aws_a.b>/web"),
        ({"name_servers": ["ns-1.awsdns-2.co.uk"]}, "ns-1.awsdns-2.co.uk.", "<name of aws_a.b>."),
    ],
)
def test_only_chosen_parts_get_a_name(tmp_path: Path, values: Any, text: str, named: str | None) -> None:
    root = Module.read(write(tmp_path, main='resource "aws_a" "b" {}'))
    assert Generated(State((Resource("", "aws_a", "b", None, values),)), root, "").general(text) == (named or text)


def test_a_value_of_a_resource_that_is_gone_keeps_its_name(tmp_path: Path) -> None:
    old, new = granted(tmp_path, 1, ["{zone}", "{key_a}"]), granted(tmp_path, 2, ["{key_a}"], names="other")
    (loss,) = compare_views(old, new).losses
    assert loss.old == "allowed on hostedzone/<name of aws_route53_zone.a>"


def test_a_loss_has_the_value_that_release_0_7_has_stored(tmp_path: Path) -> None:
    old = granted(tmp_path, 1, ["{key_a}", "{key_b}", "{bucket}/*"])
    (loss,) = compare_views(old, granted(tmp_path, 2)).losses
    assert loss.result().sentences == ("is gone, was allowed on key/<id>, uploads<time>/*",)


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
