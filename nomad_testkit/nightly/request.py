"""What a user asks of a night, and the files in which it answers."""

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.name import NAME, default_name
from nomad_testkit.settings import ENV_PREFIX, Settings, table
from nomad_testkit.settings.template_options import TEMPLATE_SETTINGS

LOG = "pytest.log"
_OF_REVIEWS = "review"


@dataclass(frozen=True)
class Repetition:
    """The rollout that a review's base repeats."""

    example: str
    route: Mapping[str, str]
    """How the branch's apply has replaced hosts."""
    file: Path
    """Gets the result."""


@dataclass(frozen=True)
class Request:
    """The command line of a night."""

    name: str | None = None
    suites: Sequence[str] = ()
    """The marks of the suites to run; empty for those that fit the example."""
    settings: Mapping[str, str | bool | Sequence[str] | None] = field(default_factory=dict, repr=False)
    """The options that are settings, by the setting's name."""
    pytest_options: Sequence[str] = ()
    expect_last_good: bool = False
    """Whether earlier nights have passed, so that a missing last good one is lost."""
    quiet: bool = False
    """Whether standard output is reserved for the caller."""
    culprit_seconds: float | None = None
    """The time limit of the search for a red night's culprit; 0 for no search, None for the target's default."""
    verbose: bool = False
    """Whether the terminal gets all that the log does."""
    base: str | None = None
    """What a review compares with; empty for the default branch, and None in a night."""
    as_base: Mapping[str, str] | None = None
    """If this night tests the base of a review, the fingerprint under which it stores its results."""
    reused: Mapping[str, str] = field(default_factory=dict)
    """The AMIs that were built earlier from the same inputs, by name."""
    repeats: Repetition | None = None
    """Given with `as_base` if this night only repeats a rollout."""

    @property
    def may_release(self) -> bool:
        """Whether it can become the last good night."""
        return self.base is None and self.as_base is None

    @property
    def command(self) -> str:
        """What runs it again."""
        if self.base is None:
            return "nomad-testkit nightly"
        return f"nomad-testkit review --base {shlex.quote(self.base)}" if self.base else "nomad-testkit review"

    def kept_name(self) -> str:
        """Return the name of what it stores. Reviews have their own, so that they change nothing of a night's."""
        return self.night_name() if self.may_release else of_reviews(self.night_name())

    def night_name(self) -> str:
        """Return the name under which AMIs are kept. Raise UsageError."""
        if self.name is not None and not NAME.fullmatch(self.name):
            raise UsageError(f"--name: found {self.name!r}, expected 1 to 128 letters, digits, spaces and _.:/=+@-")
        return self.name or default_name(Path.cwd())

    def session_options(self) -> list[str]:
        """Return the options of a pytest session with these settings; reports show them to repeat a test."""
        options = [] if self.may_release else ["--nomad-own-start"]
        for setting in (*table(), *TEMPLATE_SETTINGS):
            given = self.settings.get(setting.name)
            if given is True:
                options.append(setting.option)
            elif given:
                values = [given] if isinstance(given, str) else given
                options += [f"{setting.option}={value}" for value in values]
        return [*options, *self.pytest_options]


def of_reviews(name: str) -> str:
    """Return the name under which the reviews of a project store their AMIs."""
    return f"{name} / reviews"


def ami_options(option: str, amis: Mapping[str, str]) -> list[str]:
    """Return the options that name one AMI, or a set."""
    if "" in amis:
        return [f"--nomad-{option}={amis['']}"]
    return [f"--nomad-{option}s={name}={ami}" for name, ami in amis.items()]


def infrastructure_options(folder: Path) -> list[str]:
    """Return the options that deploy this directory in place of the user's."""
    return [f"--nomad-infrastructure={folder}"]


@dataclass(frozen=True)
class Places:
    """The files of a verdict."""

    artifacts: Path
    report: Path
    junit: Path
    inputs: frozenset[Path] = frozenset()
    """The resolved paths of the files that the night reads, and so must neither delete nor overwrite."""
    shared: Places | None = None
    """In a review, the places of a night. They get a copy of its verdict, since pipelines and `accept` look there."""

    @property
    def folder(self) -> Path:
        """The directory of this run's own files."""
        return self.artifacts / _OF_REVIEWS if self.shared else self.artifacts

    @property
    def with_shared(self) -> list[Places]:
        """All places that get the verdict."""
        return [self, self.shared] if self.shared else [self]

    def for_review(self) -> Places:
        """Return the places of a review, given those of a night."""
        own = Places.within(self.artifacts / _OF_REVIEWS)
        return replace(self, report=own.report, junit=own.junit, shared=self)

    def _unless_input(self, name: str) -> Path:
        file = self.folder / name
        return file.with_stem(f"{file.stem}-tonight") if file.resolve() in self.inputs else file

    @classmethod
    def within(cls, artifacts: Path, report: Path | None = None, junit: Path | None = None) -> Places:
        """Return the usual files of a directory, unless others are given."""
        return cls(artifacts, report or artifacts / "report.html", junit or artifacts / "junit.xml")

    @classmethod
    def without_settings(cls, request: Request) -> Places:
        """Return the places for a night whose settings cannot be read."""
        named = request.settings.get("artifacts") or os.environ.get(f"{ENV_PREFIX}ARTIFACTS")
        places = cls.within(Path(str(named)).expanduser() if named else Settings().artifacts)
        return places if request.base is None else places.for_review()

    def options(self) -> list[str]:
        """Return the options with which a session uses these places."""
        return [f"--nomad-artifacts={self.folder}", f"--nomad-report={self.report}", f"--junitxml={self.junit}"]

    @property
    def of_base(self) -> Path:
        """The directory for the report and the evidence of a review's base."""
        return self.artifacts / "base"

    @property
    def facts(self) -> Path:
        """What `--json` prints."""
        return self.folder / "night.json"

    @property
    def log(self) -> Path:
        """The output of pytest, between the progress of the other steps."""
        return self.folder / LOG

    @property
    def of_rows(self) -> Path:
        """The directory in which each further example has one for its report and evidence."""
        return self.folder / "examples"

    @property
    def baseline(self) -> Path:
        """The record of tonight's cluster."""
        return self._unless_input("baseline.json")

    @property
    def old_baseline(self) -> Path:
        """That of the AMIs to start from, if the night had to make it."""
        return self._unless_input("baseline-before.json")

    @property
    def var_file(self) -> Path:
        """A green night's AMIs as Terraform variables."""
        return self.folder / "amis.tfvars.json"

    @property
    def dotenv(self) -> Path:
        """A green night's AMIs as environment variables."""
        return self.folder / "amis.env"

    @property
    def packer_log(self) -> Path:
        """All output of a Packer that has failed."""
        return self.folder / "packer" / "packer.log"


def write_artifact(file: Path, text: str) -> None:
    """Write a file of the verdict, for its owner alone. Raise OSError."""
    private_folder(file.parent)
    replace_private(file, text, errors="replace")
