"""The directory of acceptances."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit.errors import UsageError
from nomad_testkit.nightly.accepting import chosen_failures
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import FOLDER, MOST_BYTES, NAME, add_accepted, as_toml, read_accepted
from nomad_testkit.results.result import id_of

ENTRY = Accepted("job-87eba76e", ("gone",), "Retired.", subject="worker")


def test_two_branches_write_the_same_file_only_with_the_same_content(tmp_path: Path) -> None:
    for branch, one in enumerate([ENTRY, ENTRY, replace(ENTRY, values=("a",)), replace(ENTRY, reason="Other.")]):
        add_accepted(tmp_path / str(branch) / NAME, [one])
    written = {(file.name, file.read_text()) for file in tmp_path.rglob("*.toml")}
    assert len(written) == len(dict(written)) == 3


def test_the_file_is_read_and_never_written(tmp_path: Path) -> None:
    file, other = tmp_path / NAME, replace(ENTRY, values=("other",))
    file.write_text(as_toml(ENTRY))
    assert add_accepted(file, [ENTRY, other]) == [other]
    assert file.read_text() == as_toml(ENTRY)
    assert [(one.values, one.may_have_sentences) for one in read_accepted(file)] == [
        (("gone",), True),
        (("other",), False),
    ]


def test_a_reworded_subject_and_value_are_read_in_todays_words(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    add_accepted(tmp_path / NAME, [ENTRY])
    monkeypatch.setattr("nomad_testkit.results.rewordings.REWORDED", {"worker": "batch", "gone": "removed"})
    (read,) = read_accepted(tmp_path / NAME)
    assert (read.id, read.subject, read.values) == (id_of("job", "batch"), "batch", ("removed",))


def test_an_edited_file_is_not_overwritten(tmp_path: Path) -> None:
    add_accepted(tmp_path / NAME, [ENTRY])
    (file,) = (tmp_path / FOLDER).iterdir()
    file.write_text(file.read_text().replace("gone", "edited"))
    add_accepted(tmp_path / NAME, [ENTRY])
    assert {one.values: one.file == file for one in read_accepted(tmp_path / NAME)} == {
        ("edited",): True,
        ("gone",): False,
    }


def test_a_large_file_is_refused_and_nothing_is_written(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="expected at most 4 MiB"):
        add_accepted(tmp_path / NAME, [ENTRY, replace(ENTRY, values=("a" * MOST_BYTES,))])
    assert not read_accepted(tmp_path / NAME)
    (tmp_path / NAME).write_text("#" * (MOST_BYTES + 1))
    with pytest.raises(UsageError, match=f"{NAME}: expected at most"):
        read_accepted(tmp_path / NAME)


def test_a_later_verdict_accepts_the_same_destruction_again(tmp_path: Path) -> None:
    result = {"kind": "defect", "subject": "upgrade plan: aws_lb.a", "values": ["aws_lb.a is replaced"]}
    verdict = tmp_path / "night.json"
    for commit in "aab":
        verdict.write_text(json.dumps({"failures": [{"cause": commit, "accept": "a", "results": [result]}]}))
        add_accepted(tmp_path / NAME, chosen_failures(verdict, (), "Intended.", None))
    first, second = read_accepted(tmp_path / NAME)
    assert first.receipt != second.receipt


def test_a_misspelt_table_is_refused(tmp_path: Path) -> None:
    (tmp_path / NAME).write_text('[[acepted]]\nid = "job-87eba76e"\n')
    with pytest.raises(UsageError, match=r"expected only \[\[accepted\]\] tables, found acepted"):
        read_accepted(tmp_path / NAME)


def test_a_recurring_acceptance_is_read_as_it_was_written(tmp_path: Path) -> None:
    add_accepted(tmp_path / NAME, [replace(ENTRY, recurring=True)])
    assert [one.recurring for one in read_accepted(tmp_path / NAME)] == [True]
