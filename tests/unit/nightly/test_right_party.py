"""What this machine or nomad_testkit has caused is not held against the team."""

from pathlib import Path

import pytest
from support.commits import save

from nomad_testkit.audit import Finding, Report
from nomad_testkit.audit.findings import without_sizes
from nomad_testkit.errors import ImageError
from nomad_testkit.results.of_errors import is_own_defect
from nomad_testkit.results.values import digest
from nomad_testkit.targets.embedded.damage import note_contents, require_whole


@pytest.mark.parametrize(("change", "lost"), [(None, "1 of its 2 files"), ("ab", "2 bytes")])
def test_a_stored_ami_that_has_lost_something_is_named(tmp_path, monkeypatch, change, lost):
    monkeypatch.chdir(tmp_path)
    save({"ami-1/root/etc/a": "", "ami-1/root/usr/local/bin/nomad": "abcd"})
    require_whole(root := Path("ami-1/root"))  # as release 0.8 has stored it
    note_contents(root)
    require_whole(root)
    save({"ami-1/root/usr/local/bin/nomad": change})
    with pytest.raises(ImageError, match=f"the stored AMI ami-1 is incomplete: it has lost {lost}"):
        require_whole(root)


def test_an_exception_is_ours_only_if_no_code_of_the_user_was_on_its_way():
    with pytest.raises(AttributeError) as ours:
        digest(None)  # type: ignore[arg-type]
    assert not is_own_defect(ours.value)
    assert is_own_defect(ours.value.with_traceback(ours.tb.tb_next))


def test_resized_servers_cause_no_finding():
    found = [
        Finding(rule, "warning", (host,), "so", "")
        for rule, host in (("single-server", "nomad-0"), ("single-server", "consul-0"), ("swap-on", "nomad-0"))
    ]
    assert without_sizes(Report(tuple(found)), {"nomad-0"}).findings == tuple(found[1:])
