"""The changes between two directory trees, their order, their lines, and the layers that apply some of them."""

import os
import sqlite3
import struct
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.fakes.ami_trees import Files, debs, seen, write_tree

from nomad_testkit.amis.mix import tree
from nomad_testkit.amis.mix.changes import STORAGE, Difference
from nomad_testkit.amis.mix.layer import write_layer
from nomad_testkit.amis.mix.likelihood import ranked
from nomad_testkit.amis.mix.rpm import Rpm
from nomad_testkit.amis.mix.shown import change_lines

UNIT = "/etc/systemd/system/nomad.service"
JQ, NEW_JQ = ("1", {"/usr/bin/jq": "a", "/etc/jq": "a"}), ("2", {"/usr/bin/jq2": "b", "/etc/jq": "b"})


def between(folder: Path, old: Files, new: Files) -> Difference:
    return Difference.between(write_tree(folder / "old", old), write_tree(folder / "new", new))


def mixed(folder: Path, difference: Difference, *names: str, back: bool = False) -> Any:
    below, source = (difference.new, difference.old) if back else (difference.old, difference.new)
    layer = folder / f"layer{len(list(folder.iterdir()))}"
    write_layer(layer, below, source, [change for change in difference.changes if change.name in names])
    return seen(layer, below.root)


@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        pytest.param({"/a": "x"}, {"/a": "x"}, [], id="nothing"),
        pytest.param({"/a": "x"}, {"/a": "y"}, ["/a"], id="content of the same size and time"),
        pytest.param({"/a": "x"}, {"/a": ("x", 0o4755)}, ["/a"], id="mode"),
        pytest.param({"/d/a": "x"}, {"/d/": ("", 0o700), "/d/a": "x"}, ["/d"], id="mode of a directory"),
        pytest.param({}, {"/d/": ("", 0o750), "/d/a": "x", "/d/b": ""}, ["/d/a", "/d/b"], id="directory"),
        pytest.param({f"/d/e/{n}": "" for n in range(11)}, {}, ["/d"], id="a large directory is gone"),
        pytest.param({"/d/a": "", "/d/b": ""}, {}, ["/d/a", "/d/b"], id="a small directory is gone"),
        pytest.param({}, {"/d/e/": ""}, ["/d/e"], id="empty directory"),
        pytest.param({"/a": "-> /etc/x"}, {"/a": "-> /"}, ["/a"], id="link"),
        pytest.param({"/d/e/a": "x"}, {"/d": "-> /etc"}, ["/d"], id="link for a directory"),
        pytest.param({f"{STORAGE}/a": "x", f"{STORAGE}/b": ""}, {f"{STORAGE}/a": "y"}, [STORAGE], id="containers"),
        pytest.param(debs(jq=JQ), debs(jq=NEW_JQ), ["jq"], id="upgrade"),
        pytest.param(debs() | {"/etc/": ""}, debs(jq=JQ), ["jq"], id="installation"),
        pytest.param(debs(jq=JQ), debs(jq=JQ) | {"/etc/jq": "c"}, ["/etc/jq"], id="conffile"),
        pytest.param(debs(jq=JQ), debs(jq=NEW_JQ) | {"/etc/jq": "c"}, ["jq", "/etc/jq"], id="upgrade and conffile"),
        pytest.param(
            {"/usr/bin/": "", "/bin": "-> usr/bin", **debs(sh=("1", {"/bin/sh": "a"}))},
            {"/usr/bin/": "", "/bin": "-> usr/bin", **debs(sh=("2", {"/bin/sh": "b"}))},
            ["sh"],
            id="merged /usr",
        ),
    ],
)
def test_all_changes_turn_each_tree_into_the_other(tmp_path: Path, old: Files, new: Files, names: list[str]) -> None:
    difference = between(tmp_path, old, new)
    assert [change.name for change in difference.changes] == names
    assert mixed(tmp_path, difference, *names) == seen(difference.new.root)
    assert mixed(tmp_path, difference, *names, back=True) == seen(difference.old.root)
    assert mixed(tmp_path, difference) == seen(difference.old.root)


@pytest.mark.parametrize(
    ("old", "new", "name", "expected"),
    [
        ({}, {"/d/": ("", 0o750), "/d/a": "", "/d/b": ""}, "/d/a", {"/d/": ("", 0o750), "/d/a": ""}),
        ({"/d/a": "x"}, {"/d/": ("", 0o700), "/d/a": "y"}, "/d/a", {"/d/a": "y"}),
        ({"/d/a": "x"}, {"/d/": ("", 0o700), "/d/a": "y"}, "/d", {"/d/": ("", 0o700), "/d/a": "x"}),
        ({"/d/a": "", "/d/b": ""}, {}, "/d/a", {"/d/b": ""}),
        ({"/d/e/a": "", "/d/b": ""}, {}, "/d/e/a", {"/d/b": ""}),
        (debs(jq=JQ, x=("1", {})), debs(jq=NEW_JQ, x=("2", {})), "jq", debs(jq=NEW_JQ, x=("1", {}))),
    ],
)
def test_a_mix_has_only_its_changes(tmp_path: Path, old: Files, new: Files, name: str, expected: Files) -> None:
    assert mixed(tmp_path, between(tmp_path, old, new), name) == seen(write_tree(tmp_path / "expected", expected))


def test_extended_attributes_are_a_change(tmp_path: Path) -> None:
    old, new = (write_tree(tmp_path / name, {"/d/a": "x"}) for name in ("old", "new"))
    for path in ("d", "d/a"):
        os.setxattr(new / path, "user.capability", b"1")
    difference = Difference.between(old, new)
    assert change_lines(difference.changes[1], difference) == ["~ /d/a (extended attributes user.capability)"]
    assert mixed(tmp_path, difference, "/d", "/d/a") == seen(new)
    assert mixed(tmp_path, difference, "/d", "/d/a", back=True) == seen(old)


def test_files_go_with_the_new_number_of_their_owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    uids, real = {"old/data": 7001, "new/data": 7002, "old/other": 7001, "new/other": 7001}, tree._entry
    monkeypatch.setattr(tree, "_entry", lambda at: replace(real(at), uid=uids.get("/".join(Path(at).parts[-2:]), 0)))
    old, new = ({"/etc/passwd": f"nomad:x:{uid}:1", "/data": "", "/other": ""} for uid in (7001, 7002))
    assert [change.paths for change in between(tmp_path, old, new).changes] == [{"/etc/passwd", "/data"}]


def write_rpms(root: Path, **versions: str) -> Path:
    """Write a tree whose packages have one binary each."""
    write_tree(root, {"/var/lib/rpm/": "", **{f"/usr/bin/{name}": version for name, version in versions.items()}})
    with closing(sqlite3.connect(root / "var/lib/rpm/rpmdb.sqlite")) as database, database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE Packages (hnum INTEGER PRIMARY KEY AUTOINCREMENT, blob BLOB NOT NULL)")
        database.execute("CREATE TABLE Name (key TEXT NOT NULL, hnum INTEGER NOT NULL, idx INTEGER NOT NULL)")
        for number, (name, version) in enumerate(versions.items(), 1):
            texts = {1000: name, 1001: version, 1002: "1", 1035: "", 1117: name, 1118: "/usr/bin/"}
            index, values = struct.pack(">8I", 1037, 4, 0, 1, 1116, 4, 0, 1), bytes(4)
            for tag, text in texts.items():
                index, values = index + struct.pack(">4I", tag, 8, len(values), 1), values + text.encode() + b"\0"
            blob = struct.pack(">2I", len(index) // 16, len(values)) + index + values
            database.execute("INSERT INTO Packages VALUES (?, ?)", [number, blob])
            database.execute("INSERT INTO Name VALUES (?, ?, 0)", [name, number])
    (root / "var/lib/rpm/rpmdb.sqlite-wal").touch()
    return root


def test_a_package_of_rpm_takes_its_rows_along(tmp_path: Path) -> None:
    old, new = write_rpms(tmp_path / "old", a="1", b="1", c="1"), write_rpms(tmp_path / "new", b="2", a="2", c="1")
    difference = Difference.between(old, new)
    assert [(one.name, one.versions, set(one.paths)) for one in difference.changes] == [
        (name, ("1-1", "2-1"), {f"/usr/bin/{name}"}) for name in "ab"
    ]
    write_layer(layer := tmp_path / "layer", difference.old, difference.new, difference.changes[1:])
    versions = {name: package.version for name, package in Rpm(tree.Tree(layer)).packages.items()}
    assert versions == {"a": "1-1", "b": "2-1", "c": "1-1"}
    with closing(sqlite3.connect(f"file:{layer}/var/lib/rpm/rpmdb.sqlite?immutable=1", uri=True)) as database:
        assert sorted(database.execute("SELECT key FROM Name JOIN Packages USING (hnum)")) == [("a",), ("b",), ("c",)]


def test_likely_changes_come_first(tmp_path: Path) -> None:
    files = {
        "/opt/nomad/config/z.hcl": "node_class = 1",
        "/usr/local/bin/sweeper": "",
        UNIT: "",
        "/srv/loaded": "",
        "/opt/nomad/config/a.hcl": "",
        "/etc/sysctl.d/a.conf": "",
        "jq": "",
        "/etc/motd": "",
        "/a": "",
        "/etc/machine-id": "",
        "/opt/nomad/__pycache__/a.pyc": "",
        "/var/log/nomad.log": "",
    }
    paths = {path: text for path, text in files.items() if path != "jq"}
    difference = between(tmp_path, dict.fromkeys(paths, "old") | debs(jq=JQ), paths | debs(jq=NEW_JQ))
    weights = ranked([difference], "NodeClass is empty; sweeper exited, see /var/log/nomad.log.", "/srv/loaded")
    assert [change.name for change in weights] == list(files)


def test_a_file_shows_the_closed_directory_that_it_brings_along(tmp_path: Path) -> None:
    difference = between(tmp_path, {}, {"/d/": ("", 0o700), "/d/e/a": ""})
    (line,) = change_lines(difference.changes[0], difference)
    assert (line.count("new directory"), "in the new directory /d with mode 700" in line) == (1, True)


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        (
            {UNIT: "[Service]"},
            {UNIT: "[Service]\n" + "TasksMax=1\n" * 80 + "Environment=TOKEN=opensesame"},
            [f"~ {UNIT}", *["    + TasksMax=1"] * 80, "    + Environment=TOKEN=(hidden)"],
        ),
        (
            {"/etc/nomad.d/a.hcl": ("", 0o600)},
            {"/etc/nomad.d/a.hcl": ('data_dir = "/a"\nkey = "opensesame"', 0o600)},
            ["~ /etc/nomad.d/a.hcl", '    + data_dir = "/a"', '    + key = "(hidden)"'],
        ),
        ({"/a\x1b.sh": "a"}, {"/a\x1b.sh": "opensesame"}, ["~ /a\\x1b.sh (content changed, hidden)"]),
        (
            {"/d/": ("", 0o700), "/d/a.hcl": ""},
            {"/d/": ("", 0o700), "/d/a.hcl": 'name = "opensesame"'},
            ["~ /d/a.hcl (content changed, hidden)"],
        ),
        ({}, {"/a": "-> opensesame"}, ["+ /a (link to (hidden), which is missing)"]),
        (
            debs(jq=("1", {UNIT: "User=a", "/usr/bin/jq": "a"})),
            debs(jq=("2", {UNIT: "User=b", "/usr/bin/jq": "b"})),
            ["~ package jq 1 -> 2", f"    ~ {UNIT}", "        - User=a", "        + User=b"],
        ),
    ],
)
def test_changed_lines_are_whole_and_masked(tmp_path: Path, old: Files, new: Files, lines: list[str]) -> None:
    difference = between(tmp_path, old, new)
    assert change_lines(difference.changes[0], difference) == lines
