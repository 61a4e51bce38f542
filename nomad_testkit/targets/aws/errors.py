"""Classify and describe boto3's errors, and retry transient ones."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from botocore.exceptions import BotoCoreError, ClientError, HTTPClientError
from botocore.parsers import ResponseParserError

from nomad_testkit.errors import errors_as
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

AWS_ERRORS = (ClientError, BotoCoreError, ResponseParserError)
"""A gateway between this machine and AWS may answer with a web page, which botocore cannot parse."""

NOT_FOUND = frozenset({"InvalidAMIID.Unavailable", "NoSuchEntity"})
"""AWS's codes for a missing resource, besides those that end in ``NotFound`` or ``NotFoundException``
(https://docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html)."""

DENIED = frozenset({"AccessDenied", "AccessDeniedException", "UnauthorizedOperation"})
"""AWS's codes for a call that the caller's policies do not allow."""

THROTTLED = frozenset(
    {
        "BandwidthLimitExceeded",
        "EC2ThrottledException",
        "PriorRequestNotComplete",
        "RequestLimitExceeded",
        "RequestThrottled",
        "RequestThrottledException",
        "SlowDown",
        "Throttling",
        "ThrottlingException",
        "ThrottledException",
        "TooManyRequestsException",
    }
)
"""AWS's codes for a call that was rejected because there were too many
(https://docs.aws.amazon.com/sdkref/latest/guide/feature-retry-behavior.html)."""

FAILED_INSIDE = frozenset({"InternalError", "InternalFailure", "ServiceUnavailable", "Unavailable"})
"""AWS's codes for an internal failure; the call may have been carried out."""

CHANGING = frozenset(
    {"ConcurrentModification", "DeleteConflict", "ResourceContention", "ResourceInUse", "ScalingActivityInProgress"}
)
"""AWS's codes for a deletion that must wait for an earlier change to take effect."""

RETRY_SECONDS = 30.0
"""The longest time to retry one call. Each attempt already includes botocore's own retries."""

INTERVAL = 1.0


def code_of(error: Exception) -> str:
    """Return AWS's code of an error; empty if AWS did not answer."""
    return str(error.response.get("Error", {}).get("Code", "")) if isinstance(error, ClientError) else ""


def describe_error(error: Exception) -> str:
    """Return AWS's code and message, or the error that prevented an answer; secrets are redacted."""
    if isinstance(error, ClientError):
        answer = error.response.get("Error", {})
        return redact(f"{answer.get('Code', 'unknown')}: {answer.get('Message', '(no message)')}")
    return redact(f"{type(error).__name__}: {error}")


def aws_errors_as(kind: type[Exception], what: str) -> AbstractContextManager[None]:
    """Like `errors_as`, for boto3's errors."""
    return errors_as(kind, what, *AWS_ERRORS, describe=describe_error)


def is_not_found(error: Exception) -> bool:
    """Return whether a call failed because its resource does not exist."""
    # Auto Scaling uses one code for all of its refusals.
    gone = code_of(error) == "ValidationError" and "not found" in describe_error(error).lower()
    code = code_of(error)
    return gone or code in NOT_FOUND or code.endswith(("NotFound", "NotFoundException"))


def is_denied(error: Exception) -> bool:
    """Return whether a call failed because the caller lacks a permission."""
    return code_of(error) in DENIED


def is_in_use(error: Exception) -> bool:
    """Return whether a resource cannot be deleted yet, because another one or an earlier change still needs it.

    Among AWS's codes are VolumeInUse, InvalidGroup.InUse and DependencyViolation.
    """
    code = code_of(error)
    return code.endswith("InUse") or code in CHANGING or code in ("DependencyViolation", "IncorrectState")


def was_retried(error: Exception) -> bool:
    """Return whether botocore has made a call more than once; an earlier attempt may have been carried out."""
    metadata = error.response.get("ResponseMetadata", {}) if isinstance(error, ClientError) else {}
    return bool(metadata.get("RetryAttempts"))


def is_throttled(error: Exception) -> bool:
    """Return whether AWS rejected a call because there were too many; it can be retried."""
    return code_of(error) in THROTTLED


def is_unsure(error: Exception) -> bool:
    """Return whether a call had no answer or failed inside AWS; it may have been carried out."""
    return isinstance(error, HTTPClientError | ResponseParserError) or code_of(error) in FAILED_INSIDE


def is_transient(error: Exception) -> bool:
    """Return whether an idempotent call can be retried after this error."""
    return is_throttled(error) or is_unsure(error)


def unless_missing[T](call: Callable[[], T]) -> T | None:
    """Make a call, and return None if its resource does not exist. Raise boto3's other errors.

    AWS answers so to a deletion, too, that botocore has sent twice because the first response was lost.
    """
    try:
        return call()
    except AWS_ERRORS as error:
        if is_not_found(error):
            return None
        raise


def probe_aws[T](probe: Callable[[], Ok[T] | Pending | Broken]) -> Ok[T] | Pending | Broken:
    """Call a probe that only reads; a transient error counts as Pending, any other as Broken."""
    try:
        return probe()
    except AWS_ERRORS as error:
        said = describe_error(error)
        return Pending(said) if is_transient(error) else Broken(f"AWS refused to answer: {said}")


def as_probe[T](
    action: Callable[[], T], deadline: Deadline, may_retry: Callable[[Exception], bool]
) -> Callable[[], Ok[T] | Pending]:
    """Turn a call into a probe. Before the deadline, an error of AWS counts as Pending if `may_retry` accepts it."""

    def probe() -> Ok[T] | Pending:
        try:
            return Ok(action())
        except AWS_ERRORS as error:
            if deadline.passed or not may_retry(error):
                raise
            return Pending(describe_error(error))

    return probe


def retry_transient[T](what: str, action: Callable[[], T], *, deadline: Deadline | None = None) -> T:
    """Retry an idempotent call, such as a deletion, while its error is transient.

    Raise the last error at the deadline, by default after RETRY_SECONDS, and any other at once.
    """
    deadline = deadline or Deadline.after(RETRY_SECONDS)
    probe = as_probe(action, deadline, lambda error: is_transient(error) or code_of(error) in CHANGING)
    return wait_until(what, probe, deadline=deadline, interval=INTERVAL)
