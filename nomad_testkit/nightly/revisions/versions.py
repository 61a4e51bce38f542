"""The versions of a project that nights and reviews have built or tested, by their fingerprints.

They are only a cache: one that cannot be read, or whose AMIs are gone, is tested again.
"""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from nomad_testkit.baseline.migration import stored_record
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.wording import checksum
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.files.typed_json import from_json
from nomad_testkit.nightly.review.fingerprint import Fingerprint
from nomad_testkit.nightly.review.reach import TEMPLATE
from nomad_testkit.nightly.revisions.revision import Failures
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.report.model import TestRecord

_MOST = 12


@dataclass(frozen=True)
class Findings:
    """What the suites have shown of one example."""

    record: Record
    inputs: Inputs | None
    """Those of its Terraform configuration."""
    failures: Failures
    """Those that the version has not accepted."""
    tests: Sequence[TestRecord] = ()
    """Those of the suites whose result a branch with the same inputs may take."""


@dataclass(frozen=True)
class Version:
    """One version."""

    fingerprint: Fingerprint
    amis: Mapping[str, str]
    examples: Mapping[str, Findings] = field(default_factory=dict)
    """By name; empty if it was only built."""
    is_built: bool = True
    """Whether its AMIs are from its template, and so are deleted some day."""


@dataclass(frozen=True)
class KnownVersions:
    """Those of one name on one target."""

    folder: Path

    def usable(self, amis: Collection[str]) -> list[Version]:
        """List those that need no other AMIs, the latest first."""
        versions = filter(None, map(_read, self._files()))
        return [one for one in versions if not one.is_built or set(one.amis.values()) <= set(amis)]

    def add(self, version: Version) -> None:
        """Store one, and forget the oldest of its kind. Raise OSError."""
        examples = {
            name: {
                "record": one.record.describe(),
                "inputs": one.inputs and asdict(one.inputs),
                "failures": one.failures,
                "tests": list(map(asdict, one.tests)),
            }
            for name, one in version.examples.items()
        }
        kind = "tested" if examples else "built"
        file = self._file(kind, version.fingerprint)
        private_folder(self.folder)
        replace_private(file, json.dumps(numbered({**vars(version), "examples": examples})))
        for old in self._files(kind)[_MOST:]:
            old.unlink()

    def remove(self, fingerprint: Fingerprint) -> None:
        """Forget the findings of one. Raise OSError."""
        self._file("tested", fingerprint).unlink(missing_ok=True)

    def _file(self, kind: str, fingerprint: Fingerprint) -> Path:
        return self.folder / f"{kind}-{checksum(str(sorted(fingerprint.items())), 16)}.json"

    def _files(self, kind: str = "") -> list[Path]:
        return sorted(self.folder.glob(f"{kind}*.json"), key=lambda file: file.stat().st_mtime_ns, reverse=True)


def _read(file: Path) -> Version | None:
    try:
        facts = read_facts(file)
        examples = {
            name: Findings(
                stored_record(one["record"]),
                one["inputs"] and Inputs(**one["inputs"]),
                dict(one["failures"]),
                [from_json(TestRecord, test) for test in one.get("tests", ())],
            )
            for name, one in facts["examples"].items()
        }
        return Version(dict(facts["fingerprint"]), dict(facts["amis"]), examples, facts["is_built"])
    except (TestkitError, *UNREADABLE):
        return None


def tested_version(fingerprint: Fingerprint, versions: Sequence[Version]) -> Version | None:
    """Return the first version with the same inputs that has findings."""
    return next((one for one in versions if one.examples and one.fingerprint == fingerprint), None)


def amis_for(fingerprint: Fingerprint, versions: Sequence[Version]) -> Mapping[str, str]:
    """Return the AMIs of the first version with the same inputs of the template; empty if there is none."""
    alike = [one for one in versions if one.is_built and one.fingerprint.get(TEMPLATE) == fingerprint[TEMPLATE]]
    return alike[0].amis if alike else {}
