"""Two deployments with one discovery tag: the second is refused, whether it comes later or at the same moment."""

from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from botocore.exceptions import ConnectionClosedError
from support.fakes.faulty_api import REFUSED, faults, refusal
from support.fakes.moto_account import OTHER, PUBLIC_KEY, launch, moto_account, of_run
from support.fakes.moto_account import RUN as OWN

from nomad_testkit.errors import DeployError, UsageError
from nomad_testkit.provision.apply import Context, DiscoveryTag
from nomad_testkit.provision.tag_in_use import claim_name, claim_tags, refuse_tags_in_use
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.auto_join import terraform_tags
from nomad_testkit.runs.journal import Journal
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws import errors
from nomad_testkit.wait import Deadline

TAG = DiscoveryTag("nomad-servers", "shared")
OF_OTHER = {TAG.key: TAG.value, **of_run(OTHER)}


@pytest.fixture
def target(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    monkeypatch.setattr(errors, "INTERVAL", 0.0)
    with moto_account(monkeypatch) as client:
        yield SimpleNamespace(client=client, region="us-east-1")


def test_a_tag_in_use_is_refused_and_the_other_run_named(target: Any) -> None:
    ids = launch(target.client, OF_OTHER, 5)
    with pytest.raises(UsageError) as caught:
        refuse_tags_in_use([TAG], target, OWN)
    said = str(caught.value)
    assert f"the discovery tag nomad-servers = shared is in use in us-east-1 by the run {OTHER}" in said
    assert sum(one in said for one in ids) == 3
    assert "and 2 more" in said
    assert f"`nomad-testkit down {OTHER}`" in said
    assert "cluster-tag-value" in said


def test_instances_that_no_run_made_count_too(target: Any) -> None:
    (instance_id,) = launch(target.client, {TAG.key: TAG.value})
    with pytest.raises(UsageError, match=rf"instances of no run of nomad-testkit \({instance_id}\)"):
        refuse_tags_in_use([TAG], target, OWN)


@pytest.mark.parametrize(
    ("tags", "end", "refused"),
    [
        (OF_OTHER, "stop", True),  # it may come back
        (OF_OTHER, "terminate", False),
        ({TAG.key: TAG.value, **of_run(OWN)}, "", False),
        ({TAG.key: "another", **of_run(OTHER)}, "", False),
        ({"nomad-clients": TAG.value, **of_run(OTHER)}, "", False),
    ],
)
def test_only_others_that_live_or_may_come_back_count(
    target: Any, tags: dict[str, str], end: str, refused: bool
) -> None:
    ids = launch(target.client, tags)
    if end:
        getattr(target.client("ec2"), f"{end}_instances")(InstanceIds=ids)
    with pytest.raises(UsageError, match=OTHER) if refused else nullcontext():
        refuse_tags_in_use([TAG], target, OWN)


def claim(target: Any, run_id: str, folder: Path, tag: DiscoveryTag = TAG) -> Journal:
    run: Any = SimpleNamespace(run_id=run_id, journal=Journal(folder / f"{run_id}.jsonl"))
    claim_tags([tag], Context(run, PUBLIC_KEY, target, {}, Settings(), print), Deadline.after(60))
    return cast("Journal", run.journal)


def test_of_two_at_the_same_moment_one_is_refused(target: Any, tmp_path: Path) -> None:
    claim(target, OTHER, tmp_path)
    with pytest.raises(UsageError, match=f"by the run {OTHER}; `nomad-testkit down"):
        claim(target, OWN, tmp_path)
    assert Journal(tmp_path / f"{OWN}.jsonl").left() == []
    # Its destruction finds the claim by the run's tag, and lets the next one in.
    (found,) = target.client("ec2").describe_key_pairs(Filters=[{"Name": "tag:nomad-testkit-run", "Values": [OTHER]}])[
        "KeyPairs"
    ]
    target.client("ec2").delete_key_pair(KeyName=found["KeyName"])
    assert [one.name for one in claim(target, OWN, tmp_path).left()] == [claim_name(TAG)]


def test_a_runs_own_tag_takes_no_claim(target: Any, tmp_path: Path) -> None:
    assert claim(target, OWN, tmp_path, DiscoveryTag(TAG.key, f"auto-join-{OWN}")).left() == []
    assert target.client("ec2").describe_key_pairs()["KeyPairs"] == []


def configuration(folder: Path, text: str) -> TerraformExample:
    names = ("asg_name_servers", "asg_name_clients", "num_servers", "num_clients")
    outputs = "".join(f'output "{name}" {{ value = 1 }}\n' for name in names)
    (folder / "main.tf").write_text(outputs + text)
    return TerraformExample.of(folder)


def test_the_constant_tag_of_a_terraform_example_is_looked_at(tmp_path: Path) -> None:
    tag = 'variable "cluster_tag_key" { default = "own" }\nvariable "cluster_tag_value" { default = "auto-join" }\n'
    example = configuration(tmp_path, tag)
    assert terraform_tags(example) == []  # the run gives a value of its own
    assert terraform_tags(example.replace(cluster_tag_value="x")) == [DiscoveryTag("own", "x")]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ('cluster_tag_key = "own"\n  cluster_tag_value = "fixed"', [DiscoveryTag("own", "fixed")]),
        ('nomad_cluster_tag_value = "fixed"\n  nomad_cluster_tag_key = var.key', [DiscoveryTag("k", "fixed")]),
        ('cluster_tag_key = "own"\n  cluster_tag_value = "${var.value}"', [DiscoveryTag("own", "v")]),
        ('cluster_tag_key = "own"\n  # cluster_tag_value = "fixed"', []),
        ('cluster_tag_key = "own"\n  cluster_tag_value = "x-${local.id}"', []),
        ('cluster_tag_key = "own"\n}\nmodule "b" {\n  cluster_tag_value = "fixed"', []),
        ('cluster_tag_key = "own"\n  cluster_tag_value = var.cluster_tag_value', []),  # the run gives its own
    ],
)
def test_what_a_configuration_gives_its_modules_is_looked_at(
    tmp_path: Path, arguments: str, expected: list[DiscoveryTag]
) -> None:
    text = f'module "a" {{\n  source = "./a"\n  {arguments}\n}}\n'
    for name, value in (("key", "k"), ("value", "v"), ("cluster_tag_value", "auto-join")):
        if f"var.{name}" in arguments:
            text += f'variable "{name}" {{ default = "{value}" }}\n'
    assert terraform_tags(configuration(tmp_path, text)) == expected


def test_a_lost_packet_is_no_end_and_a_refusal_is_told(target: Any) -> None:
    lost: list[Exception] = [ConnectionClosedError(endpoint_url="https://ec2")] * 2
    with faults(target.client, lambda name, done: lost.pop() if lost and not done else None):
        refuse_tags_in_use([TAG], target, OWN)
    assert lost == []
    with (
        faults(target.client, lambda name, done: refusal(*REFUSED, name)),
        pytest.raises(DeployError, match="UnauthorizedOperation: not you"),
    ):
        refuse_tags_in_use([TAG], target, OWN)
