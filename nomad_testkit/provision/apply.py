"""Apply a plan: one API call after the other, each journaled before it is made."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache
from typing import Any

from nomad_testkit.errors import DeployError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.interrupts import deferred
from nomad_testkit.modules.steps import Creates, Ref, Step, resolve
from nomad_testkit.runs.journal import Journal
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import INSTANCE_PROFILE, KEY_PAIR, ROLE, RUN_TAG, tag_specification, tag_value
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.resources import KINDS
from nomad_testkit.targets.aws.errors import (
    AWS_ERRORS,
    code_of,
    describe_error,
    is_not_found,
    is_throttled,
    is_unsure,
    was_retried,
)
from nomad_testkit.targets.base import LaunchRequest, Target
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_DUPLICATE = frozenset(
    {
        "AlreadyExists",
        "AlreadyExistsFault",
        "EntityAlreadyExists",
        "InvalidGroup.Duplicate",
        "InvalidKeyPair.Duplicate",
        "InvalidLaunchTemplateName.AlreadyExistsException",
    }
)
_DONE = {
    "add_role_to_instance_profile": frozenset({"EntityAlreadyExists", "LimitExceeded"}),
    "authorize_security_group_egress": frozenset({"InvalidPermission.Duplicate"}),
    "authorize_security_group_ingress": frozenset({"InvalidPermission.Duplicate"}),
    "revoke_security_group_egress": frozenset({"InvalidPermission.NotFound"}),
}
"""AWS's error codes for a change that has already been made completely."""

Found = Ok[Mapping[str, Any]] | Pending | str | None


@dataclass(frozen=True)
class Context:
    """What a deployment needs besides its example."""

    run: Run
    public_key: str
    """That of the run's key pair, in OpenSSH format."""
    target: Target
    tags: Mapping[str, str]
    """Tags of every resource, besides the run's."""
    settings: Settings
    progress: Progress


@dataclass(frozen=True, slots=True)
class DiscoveryTag:
    """The tag by which agents discover their servers."""

    key: str
    value: str

    def __str__(self) -> str:
        return f"{self.key} = {self.value}"


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps of one deployment, in order. Every resource bears the tag nomad-testkit-run = `run_id`."""

    run_id: str
    steps: tuple[Step, ...]
    outputs: Mapping[str, Any] = field(default_factory=dict)
    """The deployment's outputs; values that AWS chooses are Refs."""
    launches: tuple[LaunchRequest, ...] = ()
    """The hosts of each group, in the example's order."""
    discovery_tags: tuple[DiscoveryTag, ...] = ()


def key_pair_step(run_id: str, public_key: str, tags: Mapping[str, str] | None = None) -> Step:
    """Return the step that imports the run's key pair; `public_key` is in OpenSSH format."""
    name = f"nomad-testkit-{run_id}"
    return Step(
        KEY_PAIR,
        "ec2",
        "import_key_pair",
        {
            "KeyName": name,
            "PublicKeyMaterial": public_key.encode(),
            "TagSpecifications": [tag_specification("key-pair", {RUN_TAG: run_id, "Name": name, **(tags or {})})],
        },
        Creates(KEY_PAIR, name),
    )


def create_key_pair(context: Context, deadline: Deadline) -> None:
    """Import the run's key pair, unless an earlier apply has done so. Raise DeployError."""
    run = context.run
    step = key_pair_step(run.run_id, context.public_key, context.tags)
    if all(entry.name != step.arguments["KeyName"] for entry in run.journal.left()):
        apply(Plan(run.run_id, (step,)), context.target.client, run.journal, deadline=deadline)


INTERVAL = 1.0
"""Seconds between two attempts of a transient failure."""

CONSISTENCY_SECONDS = 60.0
"""Seconds for a new role or group to reach all of AWS; IAM's documentation promises no limit."""


def apply(
    plan: Plan,
    client: Callable[[str], Any],
    journal: Journal,
    *,
    deadline: Deadline | None = None,
    progress: Progress | None = None,
) -> dict[str, Any]:
    """Apply a plan's steps in order and return its outputs; `client` makes the boto3 client of a service.

    A step is retried for up to a minute if AWS throttles it or does not see an earlier step's resource yet. A call
    without a response is not retried: AWS may have carried it out. When botocore itself retried and AWS answers that
    the resource exists, the step succeeds if the resource bears this run's tag.

    Raise DeployError if a step fails: it names the step, the API call, the resource, and AWS's code and message. What
    was created so far is in the journal, and `sweep` destroys it.
    """
    deadline = deadline or Deadline.after(10 * CONSISTENCY_SECONDS)
    client_of = cache(client)
    known: dict[Ref, Any] = {}
    for step in plan.steps:
        if deadline.passed:
            raise DeployError(f"no time was left for the step {step.name!r} of run {plan.run_id}")
        if progress is not None:
            progress(f"creating {step.name}")
        limit = deadline.child(CONSISTENCY_SECONDS)
        _apply(step, client_of(step.service), journal, known, plan.run_id, limit, progress or (lambda line: None))
    return {name: resolve(value, known.__getitem__) for name, value in plan.outputs.items()}


def _apply(
    step: Step,
    client: Any,
    journal: Journal,
    known: dict[Ref, Any],
    run_id: str,
    deadline: Deadline,
    progress: Progress,
) -> None:
    arguments, creates = resolve(step.arguments, known.__getitem__), step.creates
    if creates is not None:
        begun = datetime.now(UTC).isoformat(timespec="seconds")
        journal.record(creates.kind, creates.name, step=step.name, at=begun)
    unsure = False
    """Whether AWS may have created something without telling its id."""

    def keep(answer: Mapping[str, Any]) -> Ok[None]:
        known.update({Ref(step.name, name): _at(answer, path) for name, path in step.values.items()})
        if creates is not None:
            created = str(_at(answer, creates.id)) if creates.id else creates.name
            known[Ref(step.name)] = created
            journal.created(creates.kind, creates.name, created)
        return Ok(None)

    def probe() -> Ok[None] | Pending:
        nonlocal unsure
        try:
            # AWS may not show a new instance for minutes: its id must not get lost.
            with deferred(progress, "waiting for the answer of AWS first", once=True):
                return keep(getattr(client, step.action)(**arguments))
        except AWS_ERRORS as error:
            said = describe_error(error)
            unsure = unsure or is_unsure(error) or was_retried(error)
            try:
                earlier = earlier_result(step, client, arguments, run_id, error)
            except AWS_ERRORS as other:
                return Pending(f"{said}; its tags could not be read: {describe_error(other)}")
            if isinstance(earlier, str):
                raise _refused(step, client, f"{said} ({earlier})") from error
            if isinstance(earlier, Ok):
                return keep(earlier.value)
            if earlier is not None:
                return earlier
            not_yet = any(code_of(error) == code and part in said for code, part in step.transient)
            if not_yet or is_throttled(error):
                return Pending(said)
            raise _refused(step, client, said) from error

    try:
        wait_until(f"AWS to carry out {step.name!r}", probe, deadline=deadline, interval=INTERVAL)
    except (DeployError, WaitTimeout) as error:
        if creates is not None and not unsure:
            journal.destroyed(creates.kind, creates.name)
        if isinstance(error, DeployError):
            raise
        raise _refused(step, client, str(error)) from error


def _refused(step: Step, client: Any, said: str) -> DeployError:
    operation = client.meta.method_to_api_mapping.get(step.action, step.action)
    resource = f" of the {step.creates.kind} {step.creates.name}" if step.creates else ""
    return DeployError(f"the step {step.name!r} was refused: {step.service} {operation}{resource} answered {said}")


def _at(answer: Mapping[str, Any], path: str) -> Any:
    value: Any = answer
    for part in path.split("."):
        value = value[int(part) if isinstance(value, list) else part]
    return value


def earlier_result(step: Step, client: Any, arguments: Mapping[str, Any], run_id: str, error: Exception) -> Found:
    """Return the step's result if an earlier attempt has already carried it out.

    Return Pending if AWS does not show the resource yet, a description of its owner if it belongs to another run, and
    None for any other error. Raise boto3's errors unchanged.
    """
    code = code_of(error)
    if step.creates is None:
        done = code in _DONE.get(step.action, ()) and (code != "LimitExceeded" or _has_role(client, arguments))
        return Ok({}) if done else None
    if code not in _DUPLICATE:
        return None
    kind, name = step.creates.kind, step.creates.name
    try:
        answer, tags = _described(kind, name, client, arguments)
    except (LookupError, *AWS_ERRORS) as other:
        if isinstance(other, LookupError) or is_not_found(other):
            return Pending(f"{kind} {name} exists by AWS's response ({code}), but is not visible yet")
        raise
    owner = tag_value(tags, RUN_TAG)
    if owner == run_id:
        return Ok(answer)
    whose = f"its tag says {owner}" if owner else f"it lacks the tag {RUN_TAG}"
    return f"it does not belong to run {run_id}: {whose}; delete it, or give the example another name"


def _described(
    kind: str, name: str, client: Any, arguments: Mapping[str, Any]
) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Return the response of its creation, rebuilt, and its tags. Raise LookupError if AWS does not show it."""
    if kind in KINDS:
        vpc_id = arguments.get("VpcId")
        resources = [resource for resource in KINDS[kind].find(client, name) if resource.get("VpcId") == vpc_id]
        facts = resources[0]
        return {**facts, "LaunchTemplate": facts}, facts.get("Tags", [])
    if kind == ROLE:
        return {"Role": client.get_role(RoleName=name)["Role"]}, client.list_role_tags(RoleName=name)["Tags"]
    if kind == INSTANCE_PROFILE:
        facts = client.get_instance_profile(InstanceProfileName=name)["InstanceProfile"]
        return {"InstanceProfile": facts}, facts.get("Tags", [])
    raise LookupError(kind)


def _has_role(iam: Any, arguments: Mapping[str, Any]) -> bool:
    profile = iam.get_instance_profile(InstanceProfileName=arguments["InstanceProfileName"])["InstanceProfile"]
    return any(role["RoleName"] == arguments["RoleName"] for role in profile["Roles"])
