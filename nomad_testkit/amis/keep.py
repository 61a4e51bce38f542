"""The AMIs that nightly runs keep: the last good one, and the latest one if it failed.

Tags on an AMI are the only record, so a machine needs no state besides the AMIs. On AWS they are in the account; on the
embedded target they are stored in the state folder.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from nomad_testkit.amis.build import BuiltAmi
from nomad_testkit.amis.export import exported
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.tag_text import packed, unpacked
from nomad_testkit.errors import DeployError, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import EXPIRES_TAG, NEVER, PROMOTED_TAG, RUN_TAG, expiry_tags, tag_list, tag_value
from nomad_testkit.settings import Settings
from nomad_testkit.sweep.image_users import reason_to_spare
from nomad_testkit.sweep.other_regions import destroy_copies
from nomad_testkit.targets import open_target
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, describe_error, unless_missing
from nomad_testkit.targets.aws.patience import patiently
from nomad_testkit.targets.base import Target, find_image, snapshots_of
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.target import EmbeddedTarget

NAME_TAG = "nomad-testkit-nightly"
"""The name of the nightly run that built an AMI."""
ID_TAG = "nomad-testkit-nightly-ami"
"""The AMI's own id: a copy with all tags, such as one for production, is not the nightly run's to delete."""
PASSED_TAG = "nomad-testkit-passed"
"""When an AMI passed its night."""
ROLE_TAG, SET_TAG = "nomad-testkit-nightly-role", "nomad-testkit-nightly-set"
"""Of an AMI that was built with others: its name among them, and the id that they share."""
SIZE_TAG = "nomad-testkit-nightly-size"
"""How many AMIs have passed together, so that a part of a set is never taken for all of it."""
COMMIT_TAG = "nomad-testkit-nightly-commit"
"""The git commit of the Terraform configuration with which an AMI has passed."""
_MOST_TAGS = 40
"""AWS allows 50, and `promote` adds the team's."""

Build = Callable[..., AbstractContextManager[BuiltAmi]]


@dataclass(frozen=True, slots=True)
class NightlyAmi:
    """An AMI that a nightly run has built."""

    ami_id: str
    run_id: str
    passed: str = ""
    """The time in ISO 8601; empty if its night failed or did not end."""
    role: str = ""
    """Its name in a set of AMIs; empty if it was built alone."""
    set_id: str = ""
    set_size: str = ""
    results: str = field(default="", repr=False)
    """What `attach` has stored of its night."""
    commit: str = ""


def last_good(amis: Sequence[NightlyAmi]) -> list[NightlyAmi]:
    """Return the AMIs of the last night that passed. A set counts only once all of its AMIs are marked."""
    for ami in sorted(amis, key=lambda ami: ami.passed, reverse=True):
        members = [other for other in amis if other.set_id == ami.set_id] if ami.set_id else [ami]
        if all(member.passed for member in members) and ami.set_size in ("", str(len(members))):
            return members
    return []


class NightlyAmis:
    """The AMIs of the nightly run of one name, in an AWS account. Methods raise TestkitError."""

    def __init__(self, settings: Settings, name: str, progress: Progress) -> None:
        self.settings, self.name, self.progress = settings, name, progress

    @staticmethod
    def of(settings: Settings, name: str, progress: Progress) -> NightlyAmis:
        """Return those of the settings' target."""
        return (_Stored if settings.target == EmbeddedTarget.name else NightlyAmis)(settings, name, progress)

    def every(self) -> list[NightlyAmi]:
        """List them; the last good one, if there is one, comes last."""
        amis = [
            NightlyAmi(
                ami,
                run_id=tag_value(tags, RUN_TAG),
                passed=tag_value(tags, PASSED_TAG),
                role=tag_value(tags, ROLE_TAG),
                set_id=tag_value(tags, SET_TAG),
                set_size=tag_value(tags, SIZE_TAG),
                results=unpacked(tags),
                commit=tag_value(tags, COMMIT_TAG),
            )
            for ami, tags in self._tags().items()
            if tag_value(tags, NAME_TAG) == self.name
        ]
        return sorted(amis, key=lambda ami: ami.passed)

    def validate(self, recipes: Iterable[Recipe]) -> None:
        """Let Packer validate some templates on this target."""
        with self._target() as target:
            for recipe in recipes:
                recipe.validate(self.settings, target=target, progress=self.progress)

    def build(self, build: Build, role: str = "", night: str = "") -> NightlyAmi:
        """Build an AMI that outlives this process, and that no sweep deletes; with a `role`, as one of a set."""
        with self._target() as target:
            with build(self.settings, target=target, progress=self.progress) as made:
                _tag(target, made.ami_id, {**self._new_tags(made, role, night), ID_TAG: made.ami_id})
                run = Run.find(made.run_id)
                destroy_copies(run, target, self.progress)  # no later night would
                run.leave_up()
            run.forget()
        return NightlyAmi(made.ami_id, made.run_id, role=role)

    def attach(self, ami: NightlyAmi, results: str) -> bool:
        """Store a text with an AMI, and return whether its tags had room for it."""
        tags = packed(results)
        has_room = len(self._tags().get(ami.ami_id, ())) + len(tags) <= _MOST_TAGS
        if has_room:
            self._set_tags(ami, tags)
        return has_room

    def note_commit(self, ami: NightlyAmi, commit: str) -> None:
        """Store the commit of an AMI's configuration."""
        self._set_tags(ami, {COMMIT_TAG: commit})

    def rename(self, ami: NightlyAmi, name: str) -> None:
        """Hand an AMI over to the nightly run of another name."""
        self._set_tags(ami, {NAME_TAG: name})

    def mark_good(self, *amis: NightlyAmi) -> None:
        """Make the AMIs of one night the last good ones; the last AMI's tag does that for all at once."""
        size = {SIZE_TAG: str(len(amis))} if len(amis) > 1 else {}
        try:
            for ami in amis:
                self._set_tags(ami, {PASSED_TAG: _now(), **size})
        except TestkitError:
            for ami in amis:  # `promote` trusts the tag, and a request may have worked although it failed
                with suppress(TestkitError):
                    self._set_tags(ami, {PASSED_TAG: ""})
            if {ami.ami_id for ami in last_good(self.every())} != {ami.ami_id for ami in amis}:
                raise

    def _set_tags(self, ami: NightlyAmi, tags: Mapping[str, str]) -> None:
        with self._target() as target:  # the policy for Packer allows only tags of a run
            _tag(target, ami.ami_id, {RUN_TAG: ami.run_id, **tags})

    def delete(self, ami: NightlyAmi) -> None:
        """Delete an AMI and its snapshots, unless it is promoted or may be in use."""
        with self._target() as target:
            ec2 = target.client("ec2")
            # Read now, since it may have been promoted while the night ran.
            image = find_image(ec2, ami.ami_id)
            if image is None or tag_value(image.get("Tags", ()), PROMOTED_TAG):
                return
            if reason := reason_to_spare(target.client, ami.ami_id):
                self.progress(f"{ami.ami_id} is not deleted, since {reason}")
            else:
                _delete(ec2, ami, image)
                self.progress(f"deleted {ami.ami_id}")

    def _new_tags(self, made: BuiltAmi, role: str, night: str) -> dict[str, str]:
        tags = {RUN_TAG: made.run_id, NAME_TAG: self.name}
        return {**tags, ROLE_TAG: role, SET_TAG: night} if role else tags

    def _tags(self) -> Mapping[str, Any]:
        with self._target() as target:
            filters = [{"Name": "tag-key", "Values": [NAME_TAG]}]
            images = target.client("ec2").describe_images(Owners=["self"], Filters=filters)["Images"]
        return {one["ImageId"]: one["Tags"] for one in images if tag_value(one["Tags"], ID_TAG) == one["ImageId"]}

    @contextmanager
    def _target(self) -> Iterator[Target]:
        with (
            aws_errors_as(DeployError, f"the AMIs of the nightly run {self.name!r}"),
            open_target(self.settings, progress=lambda line: None) as target,
        ):
            yield target


class _Stored(NightlyAmis):
    """Those of the embedded target."""

    def build(self, build: Build, role: str = "", night: str = "") -> NightlyAmi:
        with (
            ExitStack() as stored,
            open_target(self.settings, progress=self.progress) as target,
            build(self.settings, target=target, progress=self.progress) as made,
        ):
            assert isinstance(target, EmbeddedTarget)
            _tag(target, made.ami_id, self._new_tags(made, role, night))
            stored.enter_context(exported(target, made.ami_id, run_id=made.run_id, progress=self.progress))
        return NightlyAmi(made.ami_id, made.run_id, role=role)

    def _set_tags(self, ami: NightlyAmi, tags: Mapping[str, str]) -> None:
        imported.tag_image(ami.ami_id, tag_list(tags))

    def delete(self, ami: NightlyAmi) -> None:
        for image in (one for one in imported.recorded_images() if one.ami_id == ami.ami_id):
            imported.delete_image(image)
            self.progress(f"deleted {ami.ami_id}")

    def _tags(self) -> Mapping[str, Any]:
        return {image.ami_id: image.attributes.get("Tags", ()) for image in imported.recorded_images()}


def _delete(ec2: Any, ami: NightlyAmi, image: Mapping[str, Any]) -> None:
    snapshots = snapshots_of(image)
    # Only the AMI leads to its snapshots. Once they have expired, a sweep deletes whatever this process does not.
    if tag_value(image.get("Tags", ()), EXPIRES_TAG) == NEVER:
        tags = tag_list({RUN_TAG: ami.run_id, **expiry_tags(0)})
        patiently(partial(ec2.create_tags, Resources=[ami.ami_id, *snapshots], Tags=tags))
    patiently(partial(unless_missing, partial(ec2.deregister_image, ImageId=ami.ami_id)))
    faults = []
    for snapshot in snapshots:
        try:
            patiently(partial(unless_missing, partial(ec2.delete_snapshot, SnapshotId=snapshot)))
        except AWS_ERRORS as error:
            faults.append(f"{snapshot} ({describe_error(error)})")
    if faults:
        raise DeployError(f"{ami.ami_id} is deleted, but not {', '.join(faults)}; run `nomad-testkit sweep --expired`")


def _tag(target: Target, ami: str, tags: Mapping[str, str]) -> None:
    patiently(partial(target.client("ec2").create_tags, Resources=[ami], Tags=tag_list(tags)))


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="microseconds")
