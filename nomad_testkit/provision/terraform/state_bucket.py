"""Keep a run's configuration and state in a private bucket of its AWS account, so that any machine can destroy it.

The bucket has the run's tags, and is deleted once the state is empty. Its objects contain secrets: S3 encrypts every
new bucket and blocks public access to it.
"""

import io
import json
import os
import zipfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.errors import DeployError, PreflightError, Requirement, TeardownError
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.provision.terraform.workspace import PLAN, STATE, Workspace
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import RUN_TAG, tag_list
from nomad_testkit.targets.aws.errors import AWS_ERRORS, aws_errors_as, code_of, describe_error, is_denied
from nomad_testkit.targets.base import Target, is_real_account
from nomad_testkit.wait import repeating

BUCKET_PREFIX = "nomad-testkit-state-"
INTERVAL = 0.5
"""Seconds between two looks at the state file. The sweep finds by tag what a lost machine had not uploaded yet."""
_ARCHIVE, _TARGET = "workspace.zip", "target.json"
_MARK = "state-bucket"
"""A file beside the workspace's note, if the run may have a bucket."""
_LAST = "last"
"""In the metadata of a state that was uploaded after Terraform had ended."""
_MISSING = ("NoSuchBucket", "NoSuchKey", "404")


@dataclass(frozen=True)
class _Bucket:
    s3: Any
    account: str
    run_id: str

    @classmethod
    def of(cls, client: Callable[[str], Any], run_id: str) -> _Bucket:
        return cls(client("s3"), client("sts").get_caller_identity()["Account"], run_id)

    @property
    def name(self) -> str:
        return f"{BUCKET_PREFIX}{self.account}-{self.run_id}"

    def call(self, operation: str, **request: Any) -> Any:
        # Another account may own a bucket of this name; it must neither get secrets nor supply a configuration.
        return getattr(self.s3, operation)(Bucket=self.name, ExpectedBucketOwner=self.account, **request)

    def create(self, region: str, tags: Mapping[str, str]) -> None:
        place = {} if region == "us-east-1" else {"CreateBucketConfiguration": {"LocationConstraint": region}}
        try:
            self.s3.create_bucket(Bucket=self.name, **place)
        except AWS_ERRORS as error:
            if code_of(error) != "BucketAlreadyOwnedByYou":
                raise
        self.call("put_bucket_tagging", Tagging={"TagSet": tag_list({**tags, RUN_TAG: self.run_id})})

    def read(self, key: str) -> tuple[bytes, Mapping[str, str]] | None:
        try:
            answer = self.call("get_object", Key=key)
            return answer["Body"].read(), answer.get("Metadata", {})
        except AWS_ERRORS as error:
            if code_of(error) in _MISSING:
                return None
            raise


@contextmanager
def state_kept(workspace: Workspace, context: Context) -> Iterator[None]:
    """Upload a run's workspace, then its state whenever that changes during the block; not for an embedded EC2.

    Raise as `create_bucket`, before the block.
    """
    if not is_real_account(context.target):
        yield
        return
    create_bucket(context)
    with _storing():
        bucket = _Bucket.of(context.target.client, context.run.run_id)
        bucket.call("put_object", Key=_ARCHIVE, Body=_packed(context.run.folder / FOLDER, context.target))
    uploaded = b""

    def upload(*, last: bool = False) -> None:
        nonlocal uploaded
        try:
            if (content := (workspace.directory / STATE).read_bytes()) != uploaded or last:
                json.loads(content)  # Terraform rewrites the file in place
                bucket.call("put_object", Key=STATE, Body=content, Metadata={_LAST: "true"} if last else {})
                uploaded = content
        except (OSError, ValueError, *AWS_ERRORS) as error:
            if last and not isinstance(error, FileNotFoundError):
                context.progress(f"warning: the last state is not in {bucket.name}: {describe_error(error)}")

    try:
        with repeating(upload, INTERVAL, "upload state"):
            yield
    finally:
        upload(last=True)


def create_bucket(context: Context) -> None:
    """Create the run's bucket unless it has one, and prove that a state can be stored, read and deleted there.

    S3 has no dry run, so this is a run's first resource. Raise PreflightError if a call is denied, else DeployError.
    """
    run, target = context.run, context.target
    if has_bucket(run):
        return
    mark = private_folder(run.folder / FOLDER) / _MARK
    with _storing():
        bucket = _Bucket.of(target.client, run.run_id)
        write_private(mark, "")
        try:
            bucket.create(target.region, context.tags)
            bucket.call("delete_object", Key=STATE)  # first, so that nothing is stored that cannot be deleted
        except AWS_ERRORS as error:
            # The teardown would fail, since it deletes the objects first.
            with suppress(*AWS_ERRORS):
                if not (is_denied(error) and getattr(error, "operation_name", "") == "CreateBucket"):
                    bucket.call("delete_bucket")
                mark.unlink()
            raise
        bucket.call("put_object", Key=_ARCHIVE, Body=b"")
        bucket.read(_ARCHIVE)
    context.progress(f"the Terraform state, which contains secrets, is kept in the private bucket {bucket.name}")


def has_bucket(run: Run) -> bool:
    """Return whether a run may have a bucket."""
    return (run.folder / FOLDER / _MARK).exists()


@contextmanager
def _storing() -> Iterator[None]:
    try:
        yield
    except AWS_ERRORS as error:
        if not is_denied(error):
            raise DeployError(f"the Terraform state cannot be kept in S3: {describe_error(error)}") from error
        missing = Requirement(
            f"the permission to keep the Terraform state in S3, from which another machine can destroy the run "
            f"({describe_error(error)})",
            "allow it, as the policy does that `nomad-testkit iam-policy --terraform` prints",
        )
        raise PreflightError([missing], where="the AWS role or user") from error


def _packed(top: Path, target: Target) -> bytes:
    """Return the run's workspaces without providers, which `init` installs again, and without logs and plans."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
        archive.writestr(_TARGET, json.dumps(dict(target.describe())))
        for place, folders, names in os.walk(top):
            here = Path(place)
            folders[:] = [one for one in folders if one != ".git" and (here.name, one) != (".terraform", "providers")]
            is_top = (here / "given.tfvars.json").exists()
            for name in (one for one in names if not (is_top and one in (PLAN, "terraform.log"))):
                if (here / name).is_file() and not name.endswith(".lock.info"):
                    archive.write(here / name, f"{FOLDER}/{(here / name).relative_to(top)}")
    return content.getvalue()


def delete_state(run: Run, target: Target) -> list[str]:
    """Delete the bucket of a run whose state is empty, and return its description. Raise TeardownError."""
    if not has_bucket(run):
        return []
    with aws_errors_as(TeardownError, f"the bucket with the state of {run.run_id} is left"):
        gone = _delete(_Bucket.of(target.client, run.run_id))
    (run.folder / FOLDER / _MARK).unlink()
    return gone


def _delete(bucket: _Bucket) -> list[str]:
    try:
        for key in (STATE, _ARCHIVE):
            bucket.call("delete_object", Key=key)
        bucket.call("delete_bucket")
    except AWS_ERRORS as error:
        if code_of(error) not in _MISSING:
            raise
        return []
    return [f"bucket {bucket.name}"]


def restored(run_id: str, client: Callable[[str], Any], endpoint_url: str | None) -> Run | None:
    """Make a run of another machine one of this machine's, from its bucket; None if it has no state there.

    Raise TeardownError if AWS fails.
    """
    try:
        bucket = _Bucket.of(client, run_id)
        packed, state = bucket.read(_ARCHIVE), bucket.read(STATE)
        if packed is None or state is None:  # nothing was applied, or all is destroyed
            _delete(bucket)
            return None
    except AWS_ERRORS as error:
        raise TeardownError(f"the Terraform state of {run_id} cannot be read: {describe_error(error)}") from error
    run = Run.again(run_id)
    with zipfile.ZipFile(io.BytesIO(packed[0])) as archive:
        for member in (one for one in archive.infolist() if one.filename != _TARGET):
            Path(archive.extract(member, run.folder)).chmod(0o600 | (member.external_attr >> 16 & 0o100))
        target = {**json.loads(archive.read(_TARGET)), "endpoint_url": endpoint_url}
    if workspace := Workspace.load(run.folder):
        write_private(private_folder(workspace.directory) / STATE, state[0])
    run.note({"target": target, "restored": True, "state_is_behind": _LAST not in state[1]})
    return run
