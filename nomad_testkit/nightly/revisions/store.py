"""All that the nights of one name keep: AMIs and their tags, configurations, records, and versions for reviews."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.record_files import read_file, read_record, write_record
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import private_folder
from nomad_testkit.interrupts import deferred
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.revisions.configurations import Configurations
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.nightly.revisions.suite_record import row_in
from nomad_testkit.nightly.revisions.versions import KnownVersions
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings import Settings


@dataclass(frozen=True)
class Records:
    """The stored records of one example. Methods raise TestkitError.

    Each has a file of its own, so writing tonight's changes nothing until tonight is the last good night.
    """

    folder: Path
    name: str

    def find(self, subject: str) -> Path | None:
        """Return the file with the record of a subject."""
        file = self.file_of(subject)
        return file if file.exists() and read_file(file).get("subject") == subject else None

    def write(self, record: Record, subject: str, commit: str) -> None:
        """Store the record of a subject."""
        write_record(record, self.file_of(subject), subject=subject, commit=commit)

    def prune(self, subject: str, spared: Collection[Path]) -> None:
        """Delete the records of other subjects. Raise OSError."""
        for file in self.folder.glob(f"{self.name}*"):
            if file != self.file_of(subject) and file.resolve() not in spared:
                file.unlink()

    def files(self) -> list[Path]:
        """List all of them."""
        return sorted(self.folder.glob(f"{self.name}*.json"))

    def file_of(self, subject: str) -> Path:
        """Return the place for the record of a subject."""
        return self.folder / f"{self.name}-{checksum(subject, 16)}.json"


class Store:
    """The places of one name on one target. A `row` names a further example. Methods raise TestkitError."""

    def __init__(self, name: str, settings: Settings, progress: Progress) -> None:
        self.name, self._progress = name, progress
        self._key = f"{settings.target}-{checksum(name, 16)}"
        self.amis = NightlyAmis.of(settings, name, progress)
        self.versions = KnownVersions(state_path() / "versions" / self._key)
        self.red_night = state_path() / "versions" / f"{self._key}-red.json"
        self.lost_night = state_path() / "versions" / f"{self._key}-lost"
        """Names the loss of the last good night, until there is another."""
        self.rows = state_path() / "nights" / f"{self._key}-examples"
        """The directory in which each further example has its own."""
        self.earlier: Sequence[NightlyAmi] = ()
        """The AMIs that were there before tonight's build."""

    def read_earlier(self, plan: Plan) -> None:
        """List the earlier AMIs, if a plan tests any."""
        if not plan.boots_vendor_images:
            self.earlier = self.amis.every()

    def configurations(self, row: str = "") -> Configurations:
        """Return the stored copies of an example."""
        if row:
            return Configurations(self.rows / row / "configurations")
        return Configurations(state_path() / "nights" / self._key)

    def records(self, row: str = "") -> Records:
        """Return the stored records of an example."""
        return Records((self.rows / row if row else state_path()) / "baselines", self._key)

    def tagged(self, amis: Collection[str], row: str = "") -> list[NightlyAmi]:
        """List some earlier AMIs, with the results and the commit that their tags have for one example."""
        found = [ami for ami in self.earlier if ami.ami_id in amis]
        return [self._of_row(ami, row) for ami in found] if row else found

    def _of_row(self, ami: NightlyAmi, row: str) -> NightlyAmi:
        of_its_night = [one for one in self.earlier if one == ami or (ami.set_id and one.set_id == ami.set_id)]
        results, commit = row_in(max(one.results for one in of_its_night), row)
        return replace(ami, results=results, commit=commit)

    def discard(self, candidate: Revision, row: str = "") -> None:
        """Delete what was built for a candidate that gets no verdict."""
        with deferred(self._progress):
            for ami in () if row else candidate.built:
                self.amis.delete(ami)
            if candidate.configuration:
                self.configurations(row).discard(candidate.configuration)

    @contextmanager
    def locked(self, on_wait: Progress, *, only_reads: bool = False) -> Iterator[None]:
        """Wait until no other night or review of this name runs on this machine."""
        lock = FileLock(state_path() / "nights" / f"{self._key}.lock")
        with os_errors_as(TestkitError, f"{lock.path} cannot be locked"):
            private_folder(lock.path.parent)
            if not lock.try_acquire(shared=only_reads):
                on_wait(f"another night of {self.name!r} is running; waiting for it to finish")
                lock.acquire(f"the other night of {self.name!r}", shared=only_reads)
        try:
            yield
        finally:
            lock.release()


def committed_baseline(settings: Settings) -> Path | None:
    """Return the repository's file for the baseline, unless it is that of another target. Raise UsageError."""
    file = settings.baseline
    if file and file.exists() and read_record(file).target != settings.target:
        return None
    return file
