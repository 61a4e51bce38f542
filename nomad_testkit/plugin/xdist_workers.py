"""Share resources between the pytest-xdist workers of a run: the first to need one creates it for all.

The workers coordinate by file locks, which the kernel releases when a worker dies, in a private folder of the run:

- ``members.lock`` is shared by every worker until it leaves; the last one removes the folder;
- ``run.lock`` is shared by every worker that may still request a resource;
- each resource has a folder with ``owner.lock``, held by the worker that created it, ``users.lock``, shared by its
  users, and ``result.json``, which describes it or the error;
- each cluster has a folder for the workers' turns.
"""

import hashlib
import json
import logging
import os
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.errors import (
    FailedBefore,
    RunEvidence,
    TestkitError,
    evidence_of,
    full_message,
    headline,
    keep_evidence,
)
from nomad_testkit.files.locks import PATIENCE, FileLock
from nomad_testkit.files.private import replace_private
from nomad_testkit.plugin.xdist_turns import Turns
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)


RUN_VARIABLE = "PYTEST_XDIST_TESTRUNUID"
WORKER_VARIABLE = "PYTEST_XDIST_WORKER"


class _Resource:
    """The files about one shared resource."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(mode=0o700, exist_ok=True)
        self.folder, self._file = folder, folder / "result.json"
        self.owner, self.users = FileLock(folder / "owner.lock"), FileLock(folder / "users.lock")

    def write(self, result: Mapping[str, Any]) -> None:
        replace_private(self._file, json.dumps(dict(result)))

    def result(self) -> dict[str, Any] | None:
        try:
            return dict(json.loads(self._file.read_text()))
        except FileNotFoundError:
            return None

    def unused(self) -> bool:
        probe = FileLock(self.users.path)
        free = probe.try_acquire()
        probe.release()
        return free

    def forget(self) -> None:
        self._file.unlink(missing_ok=True)


@dataclass
class WorkerGroup:
    """A worker's membership in its run; `folder` is None without pytest-xdist."""

    folder: Path | None = None
    worker: str = "this process"
    _members: FileLock | None = None
    _run: FileLock | None = None
    _failed: dict[str, FailedBefore] = field(default_factory=dict)
    """The errors of resources that could not be created, without pytest-xdist."""
    _turns: dict[str, Turns] = field(default_factory=dict)

    @classmethod
    def of(cls, environ: Mapping[str, str], state: Path) -> WorkerGroup:
        """Return the membership of this process, which is a worker if the environment says so."""
        if WORKER_VARIABLE not in environ or RUN_VARIABLE not in environ:
            return cls()
        return cls(_folder(state, environ[RUN_VARIABLE]), environ[WORKER_VARIABLE])

    def join(self) -> None:
        """Keep shared resources up until this worker leaves."""
        if self.folder is None:
            return
        try:
            self.folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.folder.mkdir(mode=0o700, exist_ok=True)
            self._members = self._members or FileLock(self.folder / "members.lock")
            self._members.acquire("a worker to leave", shared=True)
            self._run = self._run or FileLock(self.folder / "run.lock")
            self._run.acquire("a worker to leave", shared=True)
        except OSError as error:
            remedy = f"set {ENVIRONMENT_VARIABLE} to a folder that can be written"
            raise TestkitError(f"cannot create the folder that the workers share: {error}; {remedy}") from error

    def reporter(self, reason: str, test: str) -> str | None:
        """Return the test that reports a failure: the first of all workers' tests that has it; None without others."""
        if self.folder is None:
            return None
        key = hashlib.sha256(reason.encode(errors="replace")).hexdigest()[:16]
        claim, own = self.folder / f"reporter-{key}", self.folder / f"reporter-{key}.{os.getpid()}"
        try:
            own.write_text(test)
            try:
                claim.hardlink_to(own)
            except FileExistsError:
                return claim.read_text()
            finally:
                own.unlink()
        except OSError:  # this worker has left the others
            return None
        return test

    def turns(self, run_id: str, catch_up: Callable[[], None]) -> Turns | None:
        """Return this worker's turns with a cluster; None if it shares nothing."""
        if self.folder is None:
            return None
        if earlier := self._turns.get(run_id):  # a fixture may extend the one that it overrides
            earlier.release()
        self._turns[run_id] = Turns(self.folder / f"turns-{run_id}", catch_up)
        return self._turns[run_id]

    def leave(self) -> None:
        """Release this worker's hold on the shared resources; the last worker removes the folder."""
        if self.folder is None or self._run is None or self._members is None:
            return
        self._run.release()
        self._members.release()
        with suppress(FileNotFoundError):  # another worker has just removed the folder
            if self._members.try_acquire():
                shutil.rmtree(self.folder, ignore_errors=True)
                self._members.release()
        self._run = self._members = None

    @contextmanager
    def shared[T](
        self,
        name: str,
        make: Callable[[], AbstractContextManager[T]],
        *,
        describe: Callable[[T], Mapping[str, Any]],
        attach: Callable[[Mapping[str, Any]], AbstractContextManager[T]],
        inherit: Callable[[Mapping[str, Any]], None],
    ) -> Iterator[T]:
        """Use the resource `name`, which one worker creates for all.

        Its creator destroys it by leaving the context of `make`, once no other worker uses it or can still request it.
        If the creator has died, another worker calls `inherit` instead. A failed creation is not retried, not even for
        pytest's reruns: every later request raises FailedBefore with the message of the failure.
        """
        if self.folder is None:
            with self._alone(name, make) as value:
                yield value
            return
        self.join()
        resource = _Resource(self.folder / name)

        def probe() -> Ok[dict[str, Any] | None] | Pending:
            return self._find(resource, inherit)

        description = wait_until(f"another worker to create {name}", probe, deadline=Deadline.after(PATIENCE))
        users = self._own(resource, make, describe) if description is None else self._use(resource, attach, description)
        with users as value:
            try:
                yield value
            finally:
                resource.users.release()
                if not resource.owner.held and resource.owner.try_acquire():
                    logger.warning("the worker that created %s has died; %s destroys it", name, self.worker)
                if resource.owner.held:
                    self._await_the_last(resource)
        if resource.owner.held:
            if description is not None:
                inherit(description)
            resource.forget()
            resource.owner.release()

    @contextmanager
    def _alone[T](self, name: str, make: Callable[[], AbstractContextManager[T]]) -> Iterator[T]:
        """Use a resource without other workers."""
        if name in self._failed:
            raise self._failed[name]
        made = False
        try:
            with make() as value:
                made = True
                yield value
        except Exception as error:
            if not made:
                self._failed[name] = _failed_before(_described(error))
            raise

    def _find(
        self, resource: _Resource, inherit: Callable[[Mapping[str, Any]], None]
    ) -> Ok[dict[str, Any] | None] | Pending:
        """Return the resource's description, or None if this worker, now its owner, has to create it."""
        result = resource.result()
        if result is not None and "error" in result:
            raise _failed_before(result)
        if resource.owner.try_acquire():
            result = resource.result()
            if result is None:
                return Ok(None)
            left = result.get("leaving") or (result.get("description") if resource.unused() else None)
            if left is not None:
                logger.warning(
                    "the worker that created %s has died; %s creates another", resource.folder.name, self.worker
                )
                inherit(left)
                resource.forget()
                return Ok(None)
            resource.owner.release()
        if result is None or "description" not in result:
            return Pending("it is being created" if result is None else "it is being destroyed")
        resource.users.acquire(f"the users of {resource.folder.name}", shared=True)
        if resource.result() != result:  # its last user has just left
            resource.users.release()
            return Pending("it is being destroyed")
        return Ok(result["description"])

    @contextmanager
    def _own[T](
        self,
        resource: _Resource,
        make: Callable[[], AbstractContextManager[T]],
        describe: Callable[[T], Mapping[str, Any]],
    ) -> Iterator[T]:
        written = False
        try:
            with make() as value:
                resource.users.acquire("nobody", shared=True)
                resource.write({"description": dict(describe(value))})
                written = True
                yield value
        except BaseException as error:
            if not written:
                resource.write({"worker": self.worker, **_described(error)})
                resource.owner.release()
            raise

    @contextmanager
    def _use[T](
        self,
        resource: _Resource,
        attach: Callable[[Mapping[str, Any]], AbstractContextManager[T]],
        description: Mapping[str, Any],
    ) -> Iterator[T]:
        try:
            with attach(description) as value:
                yield value
        finally:
            resource.users.release()  # also if `attach` fails, or its creator would wait for this worker

    def _await_the_last(self, resource: _Resource) -> None:
        assert self._run is not None
        for turns in self._turns.values():  # the others could not end while this worker is in their way
            turns.release()
        self._run.release()
        last = FileLock(self._run.path)
        last.acquire("the other workers to end")
        last.release()
        resource.users.acquire(f"the last user of {resource.folder.name}")
        # Under the lock, so that a late worker does not start to use it.
        resource.write({"leaving": (resource.result() or {}).get("description", {})})
        resource.users.release()


def _described(error: BaseException) -> dict[str, Any]:
    """Return an error in JSON types, for `_failed_before`."""
    evidence = [asdict(one) for one in evidence_of(error)]
    return {"error": full_message(error), "cause": headline(error), "evidence": evidence}


def _failed_before(described: Mapping[str, Any]) -> FailedBefore:
    error = FailedBefore(described["error"])
    error.cause = described["cause"]
    keep_evidence(error, [RunEvidence(**one) for one in described["evidence"]])
    return error


def expect_worker(state: Path, run: str) -> FileLock | None:
    """Keep the resources of a run up for a starting worker, until the returned lock is released.

    The controller calls this: a worker that replaces a dead one joins only after it has collected its tests. Return
    None if the workers share nothing yet.
    """
    lock = FileLock(_folder(state, run) / "run.lock", create=False)
    try:
        return lock if lock.try_acquire(shared=True) else None
    except FileNotFoundError:
        return None


def _folder(state: Path, run: str) -> Path:
    return state / "shared" / hashlib.sha256(run.encode()).hexdigest()[:16]
