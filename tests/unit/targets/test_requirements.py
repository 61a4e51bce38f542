"""What the embedded EC2 needs of this machine, one requirement after the other."""

from pathlib import Path

import pytest

from nomad_testkit import programs
from nomad_testkit.errors import FOUND, MISSING
from nomad_testkit.onboarding.project_needs import project_needs
from nomad_testkit.settings.ini_files import IniFiles
from nomad_testkit.targets.base import Capacity
from nomad_testkit.targets.embedded import requirements


@pytest.mark.parametrize(
    ("user", "lacking", "state", "where"),
    [
        (0, "", "found", "root on a host is nobody on this machine"),
        (0, "a tmpfs cannot", "missing", "a tmpfs cannot, so root on a host is root on this machine, and can"),
        (1000, "", "later", "only root can check this"),
    ],
)
def test_what_root_on_a_host_is_here(
    user: int, lacking: str, state: str, where: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[Path, ...]] = []

    def missing(*folders: Path) -> str:
        asked.append(folders)
        return lacking

    monkeypatch.setattr(requirements, "missing_isolation", missing)
    monkeypatch.setattr("os.geteuid", lambda: user)
    finding = requirements.isolation(tmp_path / "no/such")
    assert (finding.state, finding.optional) == (state, state != "found")
    assert finding.where.startswith(where)
    assert asked == ([(tmp_path,)] if user == 0 else [])


@pytest.mark.parametrize(
    ("hosts", "state", "fix"), [(9, FOUND, ""), (8, MISSING, "free memory"), (None, MISSING, "mount /proc")]
)
def test_a_limit_says_how_many_hosts_fit(hosts: int | None, state: str, fix: str) -> None:
    limit = Capacity(hosts, "memory left (640 MiB)", "free memory") if hosts else None
    found = requirements.hosts_that_fit("memory", limit)
    where = f"enough for about {hosts} more hosts: memory left (640 MiB)" if hosts else "cannot be read"
    assert (found.state, found.where, found.remedy, found.optional) == (state, where, fix, hosts is None)


def test_every_limit_is_looked_at() -> None:
    assert [one.what for one in requirements._limits()][:2] == ["memory", "fs.inotify.max_user_instances"]
    assert sum(one.what.startswith("free space in ") for one in requirements._limits()) == 3


@pytest.mark.parametrize(("least", "state"), [(1, FOUND), (2**62, MISSING)])
def test_free_space_of_a_folder_that_is_still_to_be_made(tmp_path: Path, least: int, state: str) -> None:
    assert requirements.free_space(tmp_path / "not" / "yet", least).state == state


def test_a_program_that_path_lacks_is_missing_as_for_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "sbin" / "nft"
    monkeypatch.setattr(programs, "find", lambda _: str(path))
    monkeypatch.setenv("PATH", str(tmp_path))
    found = programs.requirement("nft")
    assert (found.state, found.remedy, found.package) == (MISSING, f"add {path.parent} to PATH", "")


@pytest.mark.parametrize(
    ("lines", "is_required"),
    [("", False), ("nomad_ami = ami-0123456789abcdef0", True), ("nomad_template = .", True)],
)
def test_own_images_need_a_consent_without_own_user_ids(
    lines: str, is_required: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requirements, "missing_isolation", lambda *folders: "a tmpfs cannot")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    (tmp_path / "pytest.ini").write_text(f"[pytest]\n{lines}\n")
    ini = IniFiles.find(tmp_path)
    for environ, expected in (({}, is_required), ({"NOMAD_TESTKIT_TRUST_IMAGES": "true"}, False)):
        needs = project_needs(ini.settings({}, environ), ini, print)
        assert any("nomad_trust_images" in need.remedy and not need.optional for need in needs) == expected
