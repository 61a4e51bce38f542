"""Every error that nomad_testkit raises on purpose; each message says what to do next.

::

    TestkitError
    ├── UsageError                bad input: names the file, key or option, what was found, what was expected
    │   ├── SettingsError         an option, environment variable or ini value
    │   ├── ExampleError          an example folder
    │   ├── QuorumAtRisk          a plan that would take down a quorum of servers at once; nothing was applied
    │   ├── WriteRefused          a change to a connected cluster that its user has not allowed
    │   └── Lacking               a cluster cannot do what was asked, such as one that nomad_testkit did not deploy
    ├── PreflightError            what this machine or the AWS account lacks, all at once, with the remedy for each
    ├── CacheError                the cache folder: full, unreadable, damaged beyond repair
    ├── AgentSourceError          a binary, an agent's or another: wrong checksum, version, architecture, failed build
    ├── Ec2Error                  the embedded EC2 could not start, attach or end
    │   ├── ImageError            an AMI or the base image
    │   └── MachineError          one host of it
    ├── DeployError               a plan step was refused by the API
    │   └── FailedBefore          what several tests share could not be made when the first of them asked
    ├── TerraformError            Terraform or OpenTofu refused a configuration or could not apply it; its own words
    ├── PackerError               Packer refused a template or could not build it; keeps Packer's own words
    ├── TeardownError             something is left over; lists it
    ├── HostError                 SSH to a host
    │   ├── CommandFailed         a command on a host ended with another status than 0
    │   └── NeedsAccess           this machine has no way to look there; says what it needs
    │       └── NeedsSsh          SSH
    ├── FaultError                a fault could not be made, or not be undone; lists what is left of it
    ├── AgentApiError             Consul's or Nomad's HTTP API; keeps status and message
    │   └── WrongCluster          the address of a connected cluster leads to something else
    ├── BrokenError               a wait ended early: what was waited for can no longer come
    ├── WaitTimeout               a wait ended at its deadline
    ├── CheckFailed               a check's verdict is negative
    │   └── NothingLookedAt       a required check cannot be made from here; pytest skips the test
    └── HistoryError              the file with the history of runs cannot be used; names the remedy
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any
lazy import difflib
lazy from typing import Self


@dataclass(frozen=True)
class Cause:
    """Why something failed, as a value. Two failures are the same if they have a `key` in common.

    >>> Cause("agent-failed", "nomad: read-only file system", host="clients-0").key
    ('agent-failed', 'nomad: read-only file system')
    """

    kind: str
    """A stable word, such as ``agent-failed``."""
    subject: str = ""
    """What failed, without anything that differs between deployments: no id, address, time or number of a host."""
    host: str = ""
    """The host on which it was seen; empty if it concerns no single host."""
    remedy: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """What is equal for the same failure on another deployment."""
        return (self.kind, self.subject)


_VARYING = re.compile(
    r"\bnt-\d{8}-\w+"  # a run
    r"|\b[a-z]+-[0-9a-f]{8,17}\b(?!-[0-9a-f]{4}-)"  # an id of AWS
    r"|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b0x[0-9a-f]+\b|\b(?=[a-f]*\d)[0-9a-f]{6,}\b"
    r"|\b\d{4}-\d\d-\d\d[T ][\d:.]+(Z|[+-]\d\d:?\d\d)?"
    r"|(?<![A-Za-z\d])(\d+(\.\d+)?(ns|µs|ms|s|m|h))+\b"  # a duration of Go
    r"|(?<![A-Za-z\d])\d+([.:-]\d+)*"  # a number or an address, but not the end of a word such as "ec2"
    r"|\d{5,}"  # the end of a temporary name
)


def stable(text: str) -> str:
    """Return a text as the subject of a cause: on one line, with ``#`` for ids, addresses, times and numbers.

    >>> stable("clients-12 (i-0a1b2c3d4e, 10.0.3.7:4647) got no x509 certificate in 1m2.5s")
    'clients-# (#, #) got no x509 certificate in #'
    """
    return " ".join(_VARYING.sub("#", text).split())


NO_WINDOWS = "nomad_testkit does not run on Windows; use Linux, macOS or WSL"


class TestkitError(Exception):
    """Base of every error that nomad_testkit raises on purpose."""

    __test__ = False  # pytest would collect it otherwise: its name starts with "Test"
    cause = ""
    """The cause in one line, for errors whose message begins with something else."""
    _causes: tuple[Cause, ...] = ()

    def with_causes(self, causes: Iterable[Cause]) -> Self:
        """Set the causes, and return the error, as `with_traceback` does."""
        self.causes = tuple(causes)
        return self

    @property
    def causes(self) -> tuple[Cause, ...]:
        """The causes as values: its own, or else those of the error that it was raised from. It may have none."""
        return causes_of(self)

    @causes.setter
    def causes(self, causes: Iterable[Cause]) -> None:
        self._causes = tuple(dict.fromkeys(causes))


class UsageError(TestkitError):
    """Bad input from the user."""


class SettingsError(UsageError):
    """An option, environment variable or ini value that cannot be used."""


class QuorumAtRisk(UsageError):
    """A plan of Terraform would take down so many servers at once that the others have no quorum."""


class ExampleError(UsageError):
    """An example folder that cannot be used."""


class WriteRefused(UsageError):
    """A change to a connected cluster that its user has not allowed; nothing was sent."""


class Lacking(UsageError, AttributeError):
    """A cluster cannot do what was asked of it; also an AttributeError, so that `hasattr` tells before."""


NEEDS_ROOT = "that needs root; run the same command with sudo"

FOUND, LATER, MISSING = "found", "later", "missing"


@dataclass(frozen=True)
class Requirement:
    """Something that a deployment needs of this machine or account.

    >>> str(Requirement("systemd-nspawn", "apt-get install systemd-container"))
    'systemd-nspawn: apt-get install systemd-container'
    """

    what: str
    remedy: str
    state: str = MISSING
    """``found``, ``missing``, or ``later`` for what is downloaded or built at first use."""
    where: str = ""
    package: str = ""
    """The Debian package to install."""
    optional: bool = False
    make: Callable[[], object] | None = None
    """Downloads or builds it now."""
    prove: Callable[[], Requirement] | None = None
    """Finds out whether it is met, if that takes a while and needs everything else."""

    @classmethod
    def met(cls, what: str, where: str, *, optional: bool = False) -> Requirement:
        """Return one that was found, and where."""
        return cls(what, "", FOUND, where, optional=optional)

    def __str__(self) -> str:
        return f"{self.what}: {self.remedy}"


class PreflightError(TestkitError):
    """Everything that this machine, or the account to deploy to, lacks, listed at once."""

    def __init__(self, missing: Sequence[Requirement], *, where: str = "this machine") -> None:
        self.missing = tuple(missing)
        lines = "\n".join(f"  - {item}" for item in self.missing)
        super().__init__(f"{where} is missing {len(self.missing)} of the requirements:\n{lines}")


class CacheError(TestkitError):
    """The cache folder cannot be used."""


class AgentSourceError(TestkitError):
    """A binary, such as Consul or Nomad, could not be obtained, or is not the requested one."""


class Ec2Error(TestkitError):
    """The embedded EC2 could not start, be attached to, or end."""


class ImageError(Ec2Error):
    """An AMI or the base image could not be made or used."""


class MachineError(Ec2Error):
    """One host of the embedded EC2 failed."""


class DeployError(TestkitError):
    """A step of a plan was refused."""


class FailedBefore(DeployError):
    """A fixture that several tests share failed for the first of them; the message repeats that error."""


class PackerError(TestkitError):
    """Packer refused a template, or could not build an AMI from it."""

    log = ""
    """All of Packer's output, without secrets; the message has only its end."""


class TerraformError(TestkitError):
    """Terraform or OpenTofu refused a configuration, or could not apply it."""


class TeardownError(TestkitError):
    """Something is left over after a teardown."""


class HostError(TestkitError):
    """A host could not be reached over SSH."""


class CommandFailed(HostError):
    """A command on a host ended with a non-zero status."""

    def __init__(self, host: str, command: str, status: int, stdout: str, stderr: str) -> None:
        self.host, self.command, self.status = host, command, status
        self.stdout, self.stderr = stdout, stderr
        tail = (stderr.strip() or stdout.strip())[-2000:]
        super().__init__(f"{host}: `{command}` ended with status {status}: {tail or '(no output)'}")


class NeedsAccess(HostError):
    """This machine has no way to look at a host or an agent: that says nothing about its state."""

    def __init__(self, where: str, needs: str) -> None:
        self.where, self.needs = where, needs
        super().__init__(f"{where}: not looked at: needs {needs}")


class NeedsSsh(NeedsAccess):
    """Only SSH would tell, and this machine has no SSH access to the host."""

    def __init__(self, where: str) -> None:
        super().__init__(where, "SSH")


class FaultError(TestkitError):
    """A fault could not be injected, or not be undone completely."""


class AgentApiError(TestkitError):
    """Consul's or Nomad's HTTP API answered with an error, or not at all (then `status` is None)."""

    def __init__(self, agent: str, url: str, status: int | None, message: str) -> None:
        self.agent, self.url, self.status, self.message = agent, url, status, message
        answered = f"answered {status}" if status is not None else "did not answer"
        super().__init__(f"{agent} at {url} {answered}: {message.strip()}")

    @property
    def is_transient(self) -> bool:
        """Whether another try may succeed, as after an election or a restart; a refusal is final."""
        return self.status is None or self.status == 429 or self.status >= 500


class WrongCluster(AgentApiError):
    """The address of a connected cluster leads to another cluster, or to no agent; the request was not sent."""

    def __init__(self, agent: str, url: str, message: str) -> None:
        super().__init__(agent, url, None, message)
        self.args = (f"{agent} at {url}: {message}",)

    @property
    def is_transient(self) -> bool:
        """False: the user has to act."""
        return False


class BrokenError(TestkitError):
    """A wait ended early: its condition can no longer come true."""

    seen = ""
    """The reason of the last answer."""


class WaitTimeout(TestkitError):
    """A wait ended at its deadline."""

    seen = ""
    """What the last answer has seen, and after how many seconds."""


class CheckFailed(TestkitError):
    """A check's verdict is negative."""


class NothingLookedAt(CheckFailed):
    """A required check cannot be made from here, and no other has failed."""


class JobError(TestkitError):
    """A method of a job or an allocation failed; the message has the cause and a task's last output."""

    is_transient = False
    """Whether another try may succeed, as for a file that is not there yet; `wait_until` then goes on."""


class HistoryError(TestkitError):
    """The file with the history of runs cannot be used."""


def causes_of(error: BaseException) -> tuple[Cause, ...]:
    """Return the causes of any error, or of the nearest one that it wraps with ``raise ... from``, even from None."""
    for link in wrapped_errors(error):
        if isinstance(link, TestkitError) and link._causes:
            return link._causes
    return ()


def wrapped_errors(error: BaseException) -> Iterator[BaseException]:
    """Yield an error, and then each that it was raised from."""
    seen: set[int] = set()
    link: BaseException | None = error
    while link is not None and id(link) not in seen:
        seen.add(id(link))
        yield link
        link = link.__cause__ or (link.__context__ if link.__suppress_context__ else None)


@contextmanager
def errors_as(
    kind: type[Exception], what: str, *caught: type[Exception], describe: Callable[[Any], object] = str
) -> Iterator[None]:
    """Raise `kind` for the `caught` errors of a block. Its message has `what` failed, and then the cause."""
    try:
        yield
    except caught as error:
        raise kind(f"{what}: {describe(error)}") from error


def os_errors_as(kind: type[Exception], what: str) -> AbstractContextManager[None]:
    """Like `errors_as`, for an OSError. Its number and file are left out, since `what` names the file."""
    return errors_as(kind, what, OSError, describe=lambda error: error.strerror or error)


def headline(error: BaseException) -> str:
    """Return an error's cause in one line; never raise.

    >>> headline(CheckFailed("NodesReady(2): clients-1 is missing\\n    wanted: 2 ready clients"))
    'NodesReady(2): clients-1 is missing'
    """
    cause = " ".join(str(getattr(error, "cause", "") or "").split())
    return cause or first_sentence(full_message(error)) or type(error).__name__


def first_sentence(text: str) -> str:
    """Return the first line of a text; if it only introduces a program's output, with the error in that output.

    >>> first_sentence("tofu refuses it; its output:\\nValidating...\\nError: Invalid data source")
    'tofu refuses it; its output: Error: Invalid data source'
    >>> first_sentence("1 error occurred:\\n* group a: 1 error occurred:\\n* no such driver")
    '1 error occurred: * no such driver'
    """
    first, *rest = [" ".join(line.split()) for line in text.splitlines() if line.strip()] or [""]
    if first.endswith(":") and rest:
        at = next((number for number, line in enumerate(rest) if "error" in line.lower()), 0)
        # Go's lists of errors nest, and only the innermost has the cause.
        inner = next((line for line in rest[at:] if not line.endswith(" occurred:")), rest[at])
        return f"{first} {inner.lstrip('│|- ')}"
    return first


class Context(str):
    """A note that tracebacks show, but that is no part of an error's message, which users' acceptances hold."""

    __slots__ = ()


def notes_of(error: BaseException) -> list[str]:
    """Return the notes that were added to an error on its way, such as a remedy; without its `Context`."""
    return [note for note in _all_notes(error) if not isinstance(note, Context)]


def context_of(error: BaseException) -> list[str]:
    """Return the notes that are `Context`."""
    return [note for note in _all_notes(error) if isinstance(note, Context)]


def _all_notes(error: BaseException) -> list[str]:
    notes = getattr(error, "__notes__", None)  # any library may have put anything there
    return [note for note in notes if isinstance(note, str)] if isinstance(notes, list | tuple) else []


@dataclass(frozen=True)
class RunEvidence:
    """Where the evidence of a failed deployment or teardown is.

    >>> RunEvidence("nt-1", "/a b").note
    'evidence of nt-1 is in /a b'
    """

    run_id: str
    folder: str
    """An absolute path."""

    @property
    def note(self) -> str:
        """The line of an error's message that points to it."""
        return f"evidence of {self.run_id} is in {self.folder}"


_EVIDENCE = "_nomad_testkit_evidence"


def note_evidence(error: BaseException, evidence: RunEvidence) -> None:
    """Add the place of a run's evidence to any error, as a note and for `evidence_of`."""
    error.add_note(evidence.note)
    keep_evidence(error, [evidence])


def keep_evidence(error: BaseException, evidence: Iterable[RunEvidence]) -> None:
    """Give evidence to an error that repeats the message of another, and so has the notes already."""
    setattr(error, _EVIDENCE, (*evidence_of(error), *evidence))


def evidence_of(error: BaseException) -> tuple[RunEvidence, ...]:
    """Return the evidence of the runs that an error has ended, the innermost run first."""
    return tuple(vars(error).get(_EVIDENCE, ()))


def full_message(error: BaseException) -> str:
    """Return an error's message with its notes; never raise, even if the error's `__str__` does."""
    try:
        return "\n".join([str(error), *notes_of(error)])
    except Exception as second:
        return f"({type(error).__name__} that cannot be shown: {type(second).__name__})"


def root_cause(error: BaseException) -> BaseException:
    """Return the error that others wrap: as their cause, their reason or an argument."""
    seen: set[int] = set()
    while id(error) not in seen:
        seen.add(id(error))
        wrapped = (getattr(error, "reason", None), *error.args, error.__cause__, error.__context__)
        error = next((cause for cause in wrapped if isinstance(cause, BaseException)), error)
    return error


def did_you_mean(name: object, names: Iterable[str]) -> str:
    """Return the names nearest to an unknown one, as the end of a message; empty if none is near.

    >>> did_you_mean("num_server", ["num_servers", "ami_id"])
    '; did you mean num_servers?'
    """
    known = sorted(names)
    close = difflib.get_close_matches(name, known, n=1) if isinstance(name, str) else []
    if not close and isinstance(name, str) and name:
        close = [candidate for candidate in known if candidate.startswith(name)][:2]
    return f"; did you mean {' or '.join(close)}?" if close else ""


def near_miss(name: object, names: Iterable[str]) -> str:
    """Return the nearest names, or else all of them, as the end of a message.

    >>> near_miss("zone", ["num_servers", "ami_id"])
    'expected one of ami_id, num_servers'
    """
    known = sorted(names)
    every = f"expected one of {', '.join(known)}" if known else "expected none"
    return did_you_mean(name, known).removeprefix("; ") or every
