"""A night with several examples: one build, a history for each, and one verdict."""

import json
import shutil
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
from support.cases.configurations import write
from support.command_line import call, json_answer

from nomad_testkit.files.git import git
from nomad_testkit.nightly.session import suites

pytestmark = pytest.mark.ci

MAIN = 'variable "ami_id" {}\nvariable "size" { default = 1 }\nresource "aws_instance" "nomad" { ami = var.ami_id }\n'
ONE = "[pytest]\nnomad_infrastructure = first\n"
BOTH = ONE + "nomad_more_examples = second ./second var_file=big.tfvars\n"
INI = Path("pytest.ini")


def commit():
    git(Path(), "init", "-q")
    git(Path(), "add", "first", "second", "big.tfvars")
    git(Path(), "-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-qm", "a")


class Sessions:
    """Gives each example its own cluster and result, and notes what its session has got."""

    def __init__(self, nights):
        self.nights, self.verdicts, self.classes = nights, {}, {"first": "web", "second": "batch"}
        self.amis, self.starts, self.marks = {}, {}, {}

    def __call__(self, options, *_, quiet, watch):
        nights, name = self.nights, "second" if "--nomad-row=second" in options else "first"
        nights.verdict, nights.node_class = self.verdicts.get(name, True), self.classes[name]
        tested = nights.run_session(options, quiet=quiet)
        self.amis[name] = nights.given("--nomad-ami") + nights.given("--nomad-amis")
        self.starts[name], self.marks[name] = nights.old_user_data, options[1].split()
        return tested


@pytest.fixture(autouse=True)
def sessions(nights, monkeypatch):
    for name in ("first", "second"):
        write(Path(name), main=MAIN, **{"boot.sh": name})
    Path("big.tfvars").write_text("size = 5")
    INI.write_text(BOTH)
    commit()
    nights.example = "Terraform"
    monkeypatch.setattr(suites, "run_session", made := Sessions(nights))
    return made


def night(*options, exits=0):
    return json_answer("nightly", "--target", "aws", *options, exits=exits)


def outcomes(answer):
    return {row["name"]: row["outcome"] for row in answer["examples"]}


def test_one_build_serves_all(nights, sessions):
    answer = night()
    assert (answer["releasable"], outcomes(answer)) == (True, {"first": "passed", "second": "passed"})
    assert sessions.amis["first"] == sessions.amis["second"] == list(nights.amis() - nights.others)
    assert ["ami" in marks for marks in sessions.marks.values()] == [True, False]


@pytest.mark.parametrize("red", ["first", "second"])
def test_one_red_example_releases_nothing(sessions, red):
    good = night()["ami"]
    sessions.verdicts[red] = False
    answer = night(exits=1)
    assert outcomes(answer) == {"first": "passed", "second": "passed", red: "failed"}
    assert [one.get("example", "first") for one in answer["failures"]] == [red]
    assert (answer["releasable"], list(Path().rglob("amis.*"))) == (False, [])
    assert "Failed: it must not ship" in Path("nomad-artifacts/report.html").read_text()
    sessions.verdicts.clear()
    assert night()["from_amis"].get("default") == good


@pytest.mark.parametrize("state", ["kept", "lost", "without AMIs"])
def test_each_starts_from_its_own_last_good_configuration(nights, sessions, state):
    for name in sessions.classes if state == "without AMIs" else ():
        write(Path(name), main=MAIN.replace("{}", '{ default = "ami-12345678" }'))
    night()
    Path("second/boot.sh").write_text("changed")
    commit()
    sessions.verdicts["first"] = False
    night(exits=1)
    if state == "lost":
        shutil.rmtree("state")
    sessions.verdicts.clear()
    assert night()["losses"] == []
    assert (sessions.starts, nights.old_inputs[0].var_files) == (
        {"first": ["first"], "second": ["second"]},
        ["big.tfvars"],
    )
    assert sorted(file.read_text() for file in Path("state").rglob("boot.sh")) == ["changed", "first"]


def test_an_acceptance_is_for_one_example(sessions):
    sessions.classes["second"] = "web"
    night()
    sessions.classes["second"] = ""
    assert "[second] regression: " in call("nightly", "--target", "aws").stdout
    assert [one.get("classname") for one in ET.parse("nomad-artifacts/junit.xml").iter("testcase")] == [
        "second.nightly"
    ]
    call("accept", "--all", "--reason", "Meant.")
    sessions.classes["first"] = ""
    assert outcomes(night(exits=1)) == {"first": "failed", "second": "passed"}
    call("accept", "--all", "--reason", "Meant.")
    assert night()["releasable"]


def test_a_new_example_has_a_first_night_and_a_dropped_one_is_a_loss(nights, sessions):
    INI.write_text(ONE)
    night()
    INI.write_text(BOTH)
    night()
    assert (sessions.starts, nights.recorded) == ({"first": ["first"], "second": []}, [])
    INI.write_text(ONE)
    assert [one["key"] for one in night(exits=1)["losses"]] == ["the example second"]
    call("accept", "--all", "--reason", "Retired.")
    night()
    assert [file.read_text() for file in Path("state").rglob("boot.sh")] == ["first"]


def test_an_interrupted_example_leaves_nothing(nights, sessions):
    sessions.verdicts["second"] = KeyboardInterrupt()
    assert not night(exits=130)["passed"]
    assert (nights.amis(), list(Path("state").rglob("boot.sh"))) == (nights.others, [])


def test_an_example_gets_only_the_amis_that_it_uses(sessions):
    hosts = 'variable "{0}_ami" {{}}\nresource "aws_instance" "{0}" {{ ami = var.{0}_ami }}\n'
    write(Path("first"), main="".join(map(hosts.format, ("consul", "server", "client"))))
    write(Path("second"), main="".join(map(hosts.format, ("server", "client"))))
    Path("a.pkr.hcl").touch()
    INI.write_text(BOTH + "nomad_builds =\n consul a.pkr.hcl\n server a.pkr.hcl\n client a.pkr.hcl\n")
    night()
    night()
    assert (sessions.amis["second"], sessions.starts["second"]) == (sessions.amis["first"][1:], ["second"])


def test_each_has_its_own_baseline_file():
    night("--baseline", "known.json")
    assert night("--baseline", "known.json")["releasable"]
    assert "batch" in str(json.loads(Path("known-second.json").read_text()))


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("second", "expected NAME DIRECTORY"),
        ("../a ./second", "with a name of letters"),
        ("a ./gone", "gone is not a directory"),
        ("a ./second target=aws", "SETTING is one of var_file"),
        ("a ./second\n a ./first", "found the name a twice"),
        ("a ./second var_file=gone", "nomad_var_file in the line a: found"),
        ("a ./second var=sise=2", "did you mean size?"),
    ],
)
def test_a_wrong_line_stops_the_night_before_the_build(nights, line, named):
    INI.write_text(f"{ONE}nomad_more_examples = {line}")
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, named in result.output, nights.amis()) == (2, True, nights.others), result.stderr


def test_a_lower_root_is_kept_and_its_change_is_listed(nights):
    INI.write_text(ONE + "nomad_remote_states = network ./second")
    night()
    Path("second/boot.sh").write_text("changed")
    assert [(one["section"], one["key"]) for one in night()["changes"]] == [("files of lower roots", "second/boot.sh")]
    assert nights.old_inputs[0].remote_states == {"network": ["second"]}
