"""Promote AMIs that passed a night on AWS: take them out of every clean-up, then publish them for production.

EC2 cannot rename an AMI: ModifyImageAttribute has no name. So the tested AMI gets tags, such as ``Name``, or an SSM
parameter. A lookup by the name itself needs a copy.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from nomad_testkit.amis.keep import ID_TAG, PASSED_TAG, ROLE_TAG, SET_TAG
from nomad_testkit.errors import DeployError, TestkitError, UsageError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.runs.tags import EXPIRES_TAG, PROMOTED_TAG, RUN_TAG, tag_list, tag_specification, tag_value
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.account import AwsSession
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, describe_error
from nomad_testkit.targets.aws.patience import patiently
from nomad_testkit.targets.aws.target import refuse_another_account
from nomad_testkit.targets.base import find_image, snapshots_of
from nomad_testkit.targets.embedded.imported import imported_image
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

ROLE = "{role}"
"""In a name, a tag's value or a parameter, it stands for the role of each AMI of a set."""
COPY_SECONDS = 3600.0
PARAMETER_SECONDS = 120.0
"""SSM validates an AMI's id after PutParameter has returned, and reports a refusal only as an event."""
_DATA_TYPE = "aws:ec2:image"
_MOST_TAGS = 50
_AMI_NAME = re.compile(r"[A-Za-z0-9()\[\] ./'@_-]{3,128}")
_PARAMETER = re.compile(r"(?!/?(aws|ssm))([\w.-]+|(/[\w.-]+){1,15})", re.ASCII | re.IGNORECASE)
_LONGEST_KEY, _LONGEST_VALUE = 128, 256
_UNCHANGED = "nothing was changed"
_TWO_STAGES = (
    "An embedded AMI is a directory on this machine, and cannot be promoted. Use two stages: after the embedded night, "
    "run `nomad-testkit nightly --target aws`, and promote the AMI of that night. The bundled workflows "
    "release-github-actions.yml and release-gitlab-ci.yml do this"
)


@dataclass(frozen=True, slots=True)
class Names:
    """How production is to find an AMI. Without any of these, it uses the id."""

    tags: Mapping[str, str] = field(default_factory=dict)
    parameter: str | None = None
    """The SSM parameter that gets its id."""
    copy_name: str | None = None


@dataclass(frozen=True, slots=True)
class Promoted:
    """What production now finds."""

    ami_id: str
    names: Names
    since: str
    """The time of its first promotion."""
    copy_id: str | None
    previous: str | None
    """The AMI that the parameter named before, if it was another."""


def _check_names(names: Names) -> None:
    """Raise UsageError for what AWS would refuse halfway through a promotion."""
    for key, value in names.tags.items():
        if key.lower().startswith(("aws:", "nomad-testkit-")):
            raise UsageError(f"the tag {key} is reserved; expected a key without the prefix aws: or nomad-testkit-")
        if len(key) > _LONGEST_KEY or len(value) > _LONGEST_VALUE:
            limits = f"{_LONGEST_KEY} characters in its key, and {_LONGEST_VALUE} in its value"
            raise UsageError(f"the tag {key} is too long; expected at most {limits}")
    if names.parameter is not None and not _PARAMETER.fullmatch(names.parameter):
        expected = "a name such as /amis/nomad, of letters, digits and _.-/, that does not begin with aws or ssm"
        raise UsageError(f"the SSM parameter is {names.parameter!r}; expected {expected}")
    if names.copy_name is not None and not _AMI_NAME.fullmatch(names.copy_name):
        expected = "3 to 128 letters, digits, spaces and ()[]./-'@_"
        raise UsageError(f"the name of the copy is {names.copy_name!r}; expected {expected}")


def promote(settings: Settings, amis: Sequence[str], names: Names, progress: Progress) -> list[Promoted]:
    """Check all AMIs, protect all, and only then publish them. A second call finishes an interrupted one.

    Raise UsageError for a wrong target, account or name, and TestkitError if an AMI is refused or a request fails.
    """
    if settings.target != "aws":
        raise UsageError(f"the target is {settings.target}; for an AMI in an account, pass --target aws. {_TWO_STAGES}")
    # Not a whole target: its preflight requires the permissions of a deployment.
    region = settings.region if settings.source("region") != "default" else None
    session = AwsSession(region, endpoint_url=settings.aws_endpoint_url)
    identity = session.identity()
    refuse_another_account(identity, settings, done="changed", purpose="AMIs may be promoted")
    outcome = _UNCHANGED
    try:
        images = {ami: find_image(session.client("ec2"), ami) or {} for ami in amis}
        _refuse([_not_passed(ami, image, identity.account, session.region) for ami, image in images.items()])
        _refuse([_not_one_set(images)])
        promotions = [_Promotion(image, _names_of(image, names), session, progress) for image in images.values()]
        _require_distinct([one.names for one in promotions])
        checks = (_Promotion.check_tags, _Promotion.check_copy, _Promotion.check_parameter)
        _refuse([check(one) for one in promotions for check in checks])
        outcome = "the promotion is not complete; run the command again to finish it"
        # A copy takes minutes. The parameters come last, so that those of a set change within seconds of each other.
        for step in (_Promotion.protect, _Promotion.copy, _Promotion.await_copy, _Promotion.tag, _Promotion.point):
            for one in promotions:
                step(one)
    except AWS_ERRORS as error:
        policy = "`nomad-testkit iam-policy --promote` prints the permissions that it needs"
        raise DeployError(f"{describe_error(error)}\n{outcome}. {policy}") from error
    return [Promoted(one.ami, one.names, one.since, one.copy_id, one.previous) for one in promotions]


def _refuse(reasons: Sequence[str | None]) -> None:
    if any(reasons):
        raise TestkitError("\n".join([*filter(None, reasons), _UNCHANGED]))


def _not_passed(ami: str, image: Mapping[str, Any], account: str, region: str) -> str | None:
    """Return why an AMI cannot be promoted; `image` is empty if the region does not have it."""
    if not image and imported_image(ami):
        return f"{ami} is not in account {account}. {_TWO_STAGES}"
    if image.get("OwnerId") != account:
        return (
            f"account {account} owns no AMI {ami} in {region}. A later night may have deleted it; an AMI of an "
            "embedded night is in no account, and cannot be promoted"
        )
    tags = image.get("Tags", ())
    tested = tag_value(tags, ID_TAG)
    if not tested:
        return f"{ami} did not pass a night: no night has built it"
    if tested != ami:
        return f"{ami} did not pass a night: it is a copy of {tested}, with that AMI's tags"
    if not tag_value(tags, PASSED_TAG):
        return f"{ami} did not pass a night: its night failed, ran only some tests, or has not ended"
    if image["State"] != "available":
        return f"{ami} is {image['State']}, expected available"
    return None


def _not_one_set(images: Mapping[str, Mapping[str, Any]]) -> str | None:
    if len({tag_value(image["Tags"], SET_TAG) for image in images.values()} - {""}) > 1:
        return f"{', '.join(images)} are from the sets of different nights, and did not pass together"
    return None


def _names_of(image: Mapping[str, Any], names: Names) -> Names:
    """Put an AMI's role into the names. Raise UsageError."""
    role = tag_value(image["Tags"], ROLE_TAG)

    def fill(text: str) -> str:
        if ROLE in text and not role:
            raise UsageError(f"{text!r} has {ROLE}, but {image['ImageId']} is not part of a set, and has no role")
        return text.replace(ROLE, role)

    tags = {key: fill(value) for key, value in names.tags.items()}
    filled = Names(tags, names.parameter and fill(names.parameter), names.copy_name and fill(names.copy_name))
    _check_names(filled)
    return filled


def _require_distinct(every: Sequence[Names]) -> None:
    shared = {
        "the Name tag": [one.tags.get("Name") for one in every],
        "the parameter": [one.parameter for one in every],
        "the name of a copy": [one.copy_name for one in every],
    }
    for what, names in shared.items():
        if twice := next((name for name in names if name and names.count(name) > 1), None):
            raise UsageError(f"several AMIs would share {what}, {twice}; for a set, put {ROLE} into it")


class _Promotion:
    """The steps for one AMI that has passed. Each does only what is still missing, and raises boto3's errors."""

    def __init__(self, image: Mapping[str, Any], names: Names, session: AwsSession, progress: Progress) -> None:
        self.image, self.ami, self.names, self.region = image, str(image["ImageId"]), names, session.region
        self.client, self.ec2, self.progress = session.client, session.client("ec2"), progress
        self.since = ""
        self.copy_id: str | None = None
        self.previous: str | None = None
        self.data_type = _DATA_TYPE

    def check_tags(self) -> str | None:
        """Return why the AMI has no room for its new tags."""
        marked = {tag["Key"] for tag in self.image["Tags"] if not tag["Key"].startswith("aws:")} | {PROMOTED_TAG}
        published = (marked - {RUN_TAG, EXPIRES_TAG}) | self.names.tags.keys()
        if (count := max(len(marked), len(published))) > _MOST_TAGS:
            return f"{self.ami} would have {count} tags, expected at most {_MOST_TAGS}"
        return None

    def check_copy(self) -> str | None:
        """Look for the copy of an earlier call, and return why none can be made."""
        name = self.names.copy_name
        if name is None:
            return None
        for image in self.ec2.describe_images(Owners=["self"], Filters=[{"Name": "name", "Values": [name]}])["Images"]:
            if tag_value(image.get("Tags", ()), ID_TAG) != self.ami or image["ImageId"] == self.ami:
                return f"{image['ImageId']} has the name {name!r} already; choose a new one, such as one with a version"
            if image["State"] not in ("pending", "available"):
                return f"the copy {image['ImageId']} is {image['State']}; deregister it, and run the command again"
            self.copy_id = image["ImageId"]
        return None

    def check_parameter(self) -> str | None:
        """Read the parameter's present AMI, and return why it cannot be written."""
        name, found = self.names.parameter, self._parameter()
        if not found:
            return None
        if found["Type"] != "String":
            return f"the parameter {name} is a {found['Type']}, expected a String"
        self.data_type = found.get("DataType", "text")  # SSM refuses to change it
        if self.data_type not in ("text", _DATA_TYPE):
            return f"the parameter {name} has the data type {self.data_type}, expected text or {_DATA_TYPE}"
        if pattern := self._unmet_pattern():
            return f"the parameter {name} allows only values that match {pattern}, and {self.ami} does not"
        if found["Value"] != self.ami and re.fullmatch("ami-[0-9a-f]+", found["Value"]):
            self.previous = found["Value"]
        return None

    def _unmet_pattern(self) -> str:
        """Return the parameter's AllowedPattern if it excludes the AMI's id."""
        name = self.names.parameter
        try:
            versions = self.client("ssm").get_paginator("get_parameter_history").paginate(Name=name)
            latest = max(versions.search("Parameters[]"), key=lambda one: one["Version"])
            pattern = str(latest.get("AllowedPattern", ""))
            return "" if re.search(pattern, self.ami) else pattern
        except re.error:
            why = "it has syntax that only SSM knows"
        except AWS_ERRORS as error:  # the policy of release 0.6 does not allow the request
            why = describe_error(error)
        self.progress(f"warning: the allowed pattern of {name} is not checked: {why}")
        return ""

    def _parameter(self) -> Mapping[str, Any]:
        if self.names.parameter is None:
            return {}
        try:
            return dict(self.client("ssm").get_parameter(Name=self.names.parameter)["Parameter"])
        except AWS_ERRORS as error:
            if code_of(error) != "ParameterNotFound":
                raise
        return {}

    def protect(self) -> None:
        """Take the AMI and its snapshots out of the clean-up of nights, `sweep` and `down`."""
        tags = {self.ami: self.image["Tags"]}
        if names := snapshots_of(self.image):
            snapshots = patiently(partial(self.ec2.describe_snapshots, SnapshotIds=names))["Snapshots"]
            tags |= {snapshot["SnapshotId"]: snapshot.get("Tags", ()) for snapshot in snapshots}
        self.since = tag_value(tags[self.ami], PROMOTED_TAG) or datetime.now(UTC).isoformat(timespec="seconds")
        of_run = [name for name, its in tags.items() if tag_value(its, RUN_TAG)]
        if unmarked := [name for name in sorted({self.ami, *of_run}) if not tag_value(tags[name], PROMOTED_TAG)]:
            patiently(partial(self.ec2.create_tags, Resources=unmarked, Tags=tag_list({PROMOTED_TAG: self.since})))
        # Without the run's tag, the sweeps of earlier releases spare them too, and the night's role cannot delete them.
        if of_run:
            patiently(partial(self.ec2.delete_tags, Resources=of_run, Tags=[{"Key": RUN_TAG}, {"Key": EXPIRES_TAG}]))
        if (find_image(self.ec2, self.ami) or {}).get("State") != "available":
            raise TestkitError(f"{self.ami} was deleted during its promotion, as by a night; nothing was published")
        self.progress(f"{self.ami} and its snapshots are protected from nights and sweeps")

    def copy(self) -> None:
        """Start the copy. It has its tags from the start, so that a second call recognizes it."""
        if self.names.copy_name is None or self.copy_id:
            return
        tags = tag_specification("image", {**self.names.tags, ID_TAG: self.ami, PROMOTED_TAG: self.since})
        source = {"SourceImageId": self.ami, "SourceRegion": self.region}
        self.copy_id = self.ec2.copy_image(Name=self.names.copy_name, TagSpecifications=[tags], **source)["ImageId"]
        self.progress(f"copying {self.ami} to {self.copy_id}")

    def await_copy(self) -> None:
        """Wait until the copy is available."""
        if (copy := self.copy_id) is None:
            return

        def probe() -> Ok[None] | Pending:
            state = (patiently(partial(find_image, self.ec2, copy)) or {}).get("State", "pending")
            if state not in ("pending", "available"):
                raise TestkitError(f"the copy {copy} is {state}; deregister it, and run the command again")
            return Ok(None) if state == "available" else Pending(f"{copy} is pending")

        wait_until(f"the copy of {self.ami}", probe, deadline=Deadline.after(COPY_SECONDS), longest=15)

    def tag(self) -> None:
        """Give the AMI production's tags."""
        if self.names.tags:
            patiently(partial(self.ec2.create_tags, Resources=[self.ami], Tags=tag_list(self.names.tags)))

    def point(self) -> None:
        """Put the AMI's id into the parameter, and wait until SSM has accepted it."""

        def probe() -> Ok[None] | Pending:
            return Ok(None) if patiently(self._parameter).get("Value") == self.ami else Pending("it has not changed")

        name = self.names.parameter
        if name is None or isinstance(probe(), Ok):
            return
        put = partial(self.client("ssm").put_parameter, Name=name, Value=self.ami, Type="String", Overwrite=True)
        patiently(partial(put, DataType=self.data_type))
        try:
            wait_until(f"the parameter {name}", probe, deadline=Deadline.after(PARAMETER_SECONDS), longest=5)
        except WaitTimeout as error:
            raise TestkitError(
                f"SSM has not accepted {self.ami} for {name} within {PARAMETER_SECONDS:.0f} s; it reports the reason "
                'to EventBridge, as a "Parameter Store Change" event'
            ) from error
