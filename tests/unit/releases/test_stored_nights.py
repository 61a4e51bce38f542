"""The last good night of an earlier release is found, and its baseline is read whole.

A release's folder `night` is the state folder after the tutorial's first night, without the AMI's files. It also has
that night's night.json, and the file of its setting nomad_baseline.

Since 0.7 that night is of `repositories/tutorial`, which adds a further example and a module from the git repository
`repositories/queue`. `red-night` is of the next night, after `repositories/red.patch`: its verdict, its records, the
state's `versions`, and what `nomad-testkit accept --all` then wrote. `tox -e left-up` repeats that night with
this release.
"""

import json
import shutil
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.archive.earlier_releases import ARCHIVE
from support.archive.release_states import ACCEPTANCES, copy_files
from support.command_line import json_answer

from nomad_testkit import Settings
from nomad_testkit.amis.keep import NightlyAmi, NightlyAmis, last_good
from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.migration import migrated
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.record_files import read_file, read_record
from nomad_testkit.files.state import state_path
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places
from nomad_testkit.nightly.revisions import takeover
from nomad_testkit.nightly.revisions.migration import migrate
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.nightly.revisions.suite_record import from_text, inputs_in, row_in, suites_in
from nomad_testkit.nightly.revisions.versions import amis_for
from nomad_testkit.provision.terraform.stored import Inputs, as_stored
from nomad_testkit.provision.terraform.versions import pin_versions, pinned_source
from nomad_testkit.results.acceptances import accepting, utc_today
from nomad_testkit.results.accepted_file import acceptances_in
from nomad_testkit.results.result import FAILED, JOB, PASSED, Result
from nomad_testkit.results.values import located
from nomad_testkit.results.verdict import judge

NAME, FURTHER = "tutorial", "staging"


@pytest.fixture(params=sorted(ARCHIVE.glob("*/night")), ids=lambda path: path.parent.name)
def state(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    shutil.copytree(request.param, tmp_path / "state")
    assert migrate(store(), Settings()) == []
    return tmp_path / "state"


def test_the_last_good_ami_has_its_baseline(state: Path) -> None:
    good = last_good_ami()
    assert good.ami_id == json.loads((state / "night.json").read_text())["ami"]
    file = store().records().find(good.ami_id)
    assert file is not None
    suites = suites_in(read_record(file))
    assert suites is not None
    assert Result(JOB, "worker", PASSED) in suites.results


def test_the_repository_with_its_commit_takes_all_of_it_over(state: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def stored(under: Store) -> list[object]:
        (ami,) = last_good(under.amis.every())
        rows = ["", *(folder.name for folder in under.rows.glob("*"))]
        files = [under.records(row).find(ami.ami_id) for row in rows]
        copies = [under.configurations(row).of_amis([ami.ami_id]) for row in rows]
        return [
            ami,
            rows,
            [file and read_file(file) for file in files],
            [copy and Inputs.read(copy) for copy in copies],
        ]

    before = stored(store())
    commit = read_file(store().records().files()[0])["commit"].removesuffix("-dirty")
    (state.parent / NAME).mkdir()
    monkeypatch.chdir(state.parent / NAME)
    monkeypatch.setattr(takeover, "_is_in_repository", commit.__eq__)
    built_here = () if commit else takeover.amis_of_last_verdict(Places.within(state))  # 0.6 ran outside of git
    assert takeover.take_over("new", Settings(), Mock(boots_vendor_images=False), built_here, print) == []
    assert (stored(Store("new", Settings(), print)), store().amis.every()) == (before, [])


@pytest.mark.parametrize("pattern", ["baseline.json", "baselines/*.json"])
def test_no_fact_of_a_baseline_is_dropped(state: Path, pattern: str) -> None:
    (file,) = state.glob(pattern)
    assert_whole(read_record(file), json.loads(file.read_text()))


def assert_whole(record: Record, stored: dict[str, Any]) -> None:
    described = record.describe()
    if not any("uneven" in group for group in stored["groups"].values()):  # 0.6; tests/unit has each step
        stored = migrated(stored)
    for name, group in stored["groups"].items():
        assert described["groups"][name].items() >= group.items()
    assert (described["views"], described["results"]) == (stored.get("views", {}), stored.get("results", {}))


@pytest.fixture(params=sorted(ARCHIVE.glob("*/red-night")), ids=lambda path: path.parent.name)
def release(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of a release. Its repository is the working directory, with the acceptances and the night's state."""
    folder: Path = request.param.parent
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(shutil.copytree(folder / "night", tmp_path / "state")))
    monkeypatch.chdir(shutil.copytree(folder / "repositories/tutorial", tmp_path / NAME))
    copy_files(request.param, Path(), *ACCEPTANCES)
    return folder


@pytest.fixture(params=["", FURTHER], ids=["the first example", "the further example"])
def project(request: pytest.FixtureRequest, release: Path) -> Project:
    settings, row = Settings(), request.param
    acceptances = acceptances_in(Path.cwd(), settings, row)
    return Project(NAME, settings, Mock(), {}, False, False, acceptances=acceptances, row=row)


def store() -> Store:
    return Store(NAME, Settings(), print)


def last_good_ami() -> NightlyAmi:
    (good,) = last_good(NightlyAmis.of(Settings(), NAME, print).every())
    return good


def baseline_of(project: Project) -> Path:
    file = store().records(project.row).find(last_good_ami().ami_id)
    assert file is not None
    return file


def test_each_example_has_its_baseline(project: Project) -> None:
    file = baseline_of(project)
    assert (FURTHER in file.parts) == bool(project.row)
    assert_whole(read_record(file), json.loads(file.read_text()))


def test_each_example_has_its_configuration_with_the_versions_of_modules(project: Project, tmp_path: Path) -> None:
    stored = store().configurations(project.row).of_amis([last_good_ami().ami_id])
    assert stored is not None
    folder, _ = store().configurations(project.row).deployable(stored, Path("terraform"), tmp_path / "start")
    inputs = Inputs.read(folder)
    assert inputs is not None
    settings = as_stored(Settings(), folder)
    assert [file.read_text() for file in settings.var_file] == ['environment = "staging"\n'] * bool(project.row)
    assert (inputs.top(folder) / "worker.nomad.hcl").exists()
    pin_versions(folder, inputs.versions)
    assert pinned_source(folder, "queue") == f"git::file:///srv/queue?ref={inputs.versions['module queue']}"
    assert 'version = "6.46.0"' in (folder / ".terraform.lock.hcl").read_text()


def test_the_tags_of_the_ami_have_what_a_runner_without_state_needs(project: Project) -> None:
    ami, file = last_good_ami(), baseline_of(project)
    text, commit = row_in(ami.results, project.row) if project.row else (ami.results, ami.commit)
    assert commit == json.loads(file.read_text())["commit"]
    in_tags, in_state = from_text(text), suites_in(read_record(file))
    assert in_tags is not None
    assert in_tags == in_state
    assert Result(JOB, "reindex", PASSED) in in_tags.results
    stored = store().configurations(project.row).of_amis([ami.ami_id])
    assert stored is not None
    assert inputs_in(text) == Inputs.read(stored)


def test_the_versions_that_reviews_reuse_are_read_whole(release: Path) -> None:
    """A version that cannot be read is silently tested again, so nothing else would notice."""
    ami = json.loads((release / "red-night/night.json").read_text())["ami"]
    files = shutil.copytree(release / "red-night/versions", state_path() / "versions").glob("*/*.json")
    (stored,) = [json.loads(text) for text in map(Path.read_text, files) if ami in text]
    (version,) = store().versions.usable([ami])
    assert amis_for(stored["fingerprint"], [version]) == {"": ami}
    assert version.examples.keys() == {"", FURTHER}
    for name, findings in version.examples.items():
        assert_whole(findings.record, stored["examples"][name]["record"])
        assert findings.inputs is not None
        assert findings.inputs.versions == stored["examples"][name]["inputs"]["versions"]
        assert findings.failures == stored["examples"][name]["failures"] != {}


def test_the_failures_of_the_red_night_are_accepted(release: Path, project: Project) -> None:
    failures = json.loads((release / "red-night/night.json").read_text())["failures"]
    found = [one for failure in failures if failure.get("example", "") == project.row for one in failure["results"]]
    results = [Result(one["kind"], one["subject"], FAILED, values=tuple(one["values"])) for one in found]
    assert {one.kind for one in results} >= {"defect", "fact", "job"}
    assert len(judge((), results, (), (), utc_today()).failures) == len(results)
    verdict = judge((), results, (), project.acceptances, utc_today())
    assert (verdict.failures, verdict.spent) == ([], [])


def test_accept_reads_the_red_nights_verdict_and_has_nothing_to_add(release: Path) -> None:
    def accepted(folder: Path) -> dict[str, str]:
        return {file.name: file.read_text() for pattern in ACCEPTANCES for file in folder.glob(pattern)}

    options = ("--all", "--reason", "Again.")
    assert not json_answer("accept", *options, "--from", str(release / "red-night/night.json"))["accepted"]
    assert accepted(Path()) == accepted(release / "red-night")


def test_the_losses_that_this_release_finds_in_the_red_night_are_accepted(release: Path, project: Project) -> None:
    name = f"baseline-{project.row}.json" if project.row else "baseline.json"
    losses = compare(read_record(baseline_of(project)), read_record(release / "red-night" / name)).losses
    assert {loss.section for loss in losses} >= {"ingress", "programs", "role"}
    places = {"servers": "nomad_servers", "clients": "nomad_clients"}
    results = [located(loss.result(), places) for loss in losses]
    assert [one for one in results if not accepting(one, project.acceptances, utc_today())] == []
