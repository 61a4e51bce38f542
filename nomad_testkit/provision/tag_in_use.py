"""Refuse a discovery tag that another deployment uses: both clusters' agents would join each other."""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from nomad_testkit.errors import DeployError, UsageError
from nomad_testkit.modules.steps import Creates
from nomad_testkit.provision.apply import Context, DiscoveryTag, Plan, apply, key_pair_step
from nomad_testkit.runs.tags import KEY_PAIR, RUN_TAG, tag_value
from nomad_testkit.targets.aws.errors import AWS_ERRORS, RETRY_SECONDS, aws_errors_as, retry_transient
from nomad_testkit.targets.base import Target, find_instances
from nomad_testkit.wait import Deadline
from nomad_testkit.words import short_list

AUTO_JOIN = "auto-join"
"""The name in the setting `allow_outside` by which a run on AWS may join other instances."""
_ALIVE = ("pending", "running", "stopping", "stopped")
"""A stopped instance may be started again and join."""
_SHOWN = 3
_DUPLICATE = "InvalidKeyPair.Duplicate"


def claim_name(tag: DiscoveryTag) -> str:
    """Return the name of a key pair that serves as a lock: EC2 holds each name once."""
    return f"nomad-testkit-tag-{hashlib.sha256(f'{tag.key}={tag.value}'.encode()).hexdigest()[:20]}"


def refuse_tags_in_use(tags: Iterable[DiscoveryTag], target: Target, run_id: str) -> None:
    """Raise UsageError if other instances bear one of the tags, and DeployError if DescribeInstances fails."""
    for tag in tags:
        if others := others_bearing(target.client, tag.key, tag.value, run_id):
            raise _in_use(tag, target, others)


def others_bearing(client: Callable[[str], Any], key: str, value: str, run_id: str) -> dict[str, list[str]]:
    """Return the instances with a tag that are not this run's, by their run. Raise DeployError if AWS refuses."""
    look = partial(find_instances, client("ec2"), {f"tag:{key}": [value], "instance-state-name": _ALIVE})
    what = f"the instances with the tag {key}={value}"
    with aws_errors_as(DeployError, f"{what} cannot be listed"):
        instances = retry_transient(what, look, deadline=Deadline.after(RETRY_SECONDS))
    others: dict[str, list[str]] = {}
    for instance_id, facts in instances.items():
        if (run := tag_value(facts.get("Tags", ()), RUN_TAG)) != run_id:
            others.setdefault(run, []).append(instance_id)
    return others


def claim_tags(tags: Iterable[DiscoveryTag], context: Context, deadline: Deadline) -> None:
    """Reserve these tags for this run, against runs that start at the same moment.

    A tag that contains the run's id needs no claim. Raise UsageError if another run holds one.
    """
    run, target = context.run, context.target
    for tag in tags:
        if run.run_id in tag.value:
            continue
        step = key_pair_step(run.run_id, context.public_key, context.tags)
        name = claim_name(tag)
        step = replace(step, name=name, arguments={**step.arguments, "KeyName": name}, creates=Creates(KEY_PAIR, name))
        try:
            apply(Plan(run.run_id, (step,)), target.client, run.journal, deadline=deadline)
        except DeployError as error:
            if _DUPLICATE not in str(error):
                raise
            run.journal.destroyed(KEY_PAIR, name)
            raise _in_use(tag, target, {_claimant(target, tag): []}) from error


def _claimant(target: Target, tag: DiscoveryTag) -> str:
    try:
        (key_pair,) = target.client("ec2").describe_key_pairs(KeyNames=[claim_name(tag)])["KeyPairs"]
    except (*AWS_ERRORS, ValueError):
        return ""
    return tag_value(key_pair.get("Tags", ()), RUN_TAG)


def bearers_of(others: Mapping[str, list[str]]) -> str:
    """Describe the result of `others_bearing`."""
    lines = []
    for run, ids in sorted(others.items()):
        listed = f" ({short_list(ids, _SHOWN)})" if ids else ""
        who = f"the run {run}" if run else "instances of no run of nomad-testkit"
        end = f"; `nomad-testkit down {run}` ends it, on the machine that deployed it" if run else ""
        lines.append(f"{who}{listed}{end}")
    return "; and by ".join(lines)


def _in_use(tag: DiscoveryTag, target: Target, others: Mapping[str, list[str]]) -> UsageError:
    return UsageError(
        f"the discovery tag {tag} is in use in {target.region} by {bearers_of(others)}. Agents join hosts "
        "with this tag, so both clusters would merge. Expected another value, or a variable of the type "
        "cluster-tag-value, which each run sets to its own"
    )
