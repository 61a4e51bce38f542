"""Reviews in a real repository, with made-up builds and sessions that behave as the files of their directory say."""

import json
import shutil
import subprocess
import sys
import tempfile
from contextlib import chdir, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.command_line import call, json_answer
from support.commits import commit_all, encrypt_in_git, save

from nomad_testkit.bundled_suites import UPGRADE
from nomad_testkit.errors import ExampleError, TestkitError
from nomad_testkit.files import disk_space
from nomad_testkit.files.git import git
from nomad_testkit.nightly import preflight, steps
from nomad_testkit.nightly.review import base_night
from nomad_testkit.nightly.review.base_night import run_task
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.nightly.session import suites
from nomad_testkit.nightly.session.child import run_child
from nomad_testkit.nightly.steps import run_night
from nomad_testkit.plugin.baseline_hooks import STOPPED_WATCHING
from nomad_testkit.report.model import TestRecord
from nomad_testkit.results.result import DEFECT, FAILED, STEP, Result
from nomad_testkit.scenarios.rollout.change import UNDEPLOYABLE
from nomad_testkit.scenarios.rollout.upgrade import ROUTE

pytestmark = pytest.mark.ci

MAIN = 'variable "ami_id" {}\nresource "aws_instance" "nomad" { ami = var.ami_id }\n'
READ = ("boot.sh", "class", "defect", "outage", "dead", "deselected", "route")
MAIN += "".join(
    f'output "o{at}" {{ value = try(file("${{path.module}}/{name}"), "") }}\n' for at, name in enumerate(READ)
)
INI = "[pytest]\nnomad_infrastructure = infra\nnomad_template = packer/a.pkr.hcl\n"
FILES = {
    ".gitignore": "state\nnomad-artifacts\n*.auto.tfvars\n",
    "pytest.ini": INI,
    "packer/a.pkr.hcl": "",
    "infra/main.tf": MAIN,
    "infra/class": "web",
    "infra/boot.sh": "first",
}


def failing(module, name, value, **more):
    nodeid = f"{module}.py::{name}"
    failure = Result(DEFECT, name, FAILED, f"it is {value}", values=(value,), tests=(nodeid,))
    return TestRecord(nodeid, "failed", subject=f"{module}::{name}", results=(failure,), **more)


class Sessions:
    """A file `defect`, `outage` or `dead` in the deployed directory fails a test, the rollout or the deployment.

    A file `route` has the group that its apply refreshes.
    """

    def __init__(self, nights):
        self.nights, self.deployed, self.told = nights, [], None
        self.checkout, self.meanwhile = Path.cwd(), lambda: None
        """What the user does in the checkout as each session begins."""
        self.more = []
        """Further tests of each session."""

    def __call__(self, options, asked=None, *, quiet, watch):
        nights = self.nights
        nights.options = options
        with chdir(self.checkout):
            self.meanwhile()
        folder = Path(["infra", *nights.given("--nomad-infrastructure")][-1])
        files = {file.name: file.read_text() for file in folder.iterdir()}
        self.deployed.append(files)
        self.told = asked
        nights.node_class, nights.tests = files["class"], []
        if "defect" in files:
            nights.tests.append(failing("test_cluster", "a", files["defect"]))
        route = ((ROUTE, json.dumps({files["route"]: "refreshed"} if "route" in files else {})),)
        if "outage" in files and nights.given("--nomad-from-infrastructure"):
            nights.tests.append(TestRecord("test_rollout.py::a", "passed", subject="test_rollout::a"))
            nights.tests.append(failing("test_rollout", "b", files["outage"], properties=route))
        if any(Path(old, "dead").exists() for old in nights.given("--nomad-from-infrastructure")):
            gap = Result(STEP, UNDEPLOYABLE, FAILED, "no leader", values=("it cannot be applied",))
            nights.tests.append(TestRecord("test_rollout.py::c", "error", subject=UPGRADE, results=(gap,)))
        if "dead" in files:
            nights.tests.append(TestRecord("a::b", "error", headline="no leader", reporter="a::b"))
        has_failed = bool(nights.tests)
        if options[:2] == ["-m", "rollout"] and "outage" not in files:
            nights.tests.append(TestRecord("test_rollout.py::b", "passed", subject="test_rollout::b", properties=route))
        for test in self.more:
            is_spared = asked and test.bundled_module in asked.spared
            nights.tests.append(
                TestRecord(test.nodeid, "skipped", subject=test.subject, is_excused=True) if is_spared else test
            )
            has_failed |= test.bad and not is_spared
        tested = nights.run_session(options, quiet=quiet)
        if "deselected" in files:
            tested = replace(tested, report=replace(tested.report, tests=tested.report.tests[1:]))
        return replace(tested, status=1, report=replace(tested.report, outcome="failed")) if has_failed else tested

    @property
    def versions(self):
        return [files["boot.sh"] for files in self.deployed]


@pytest.fixture(autouse=True)
def sessions(nights, monkeypatch):
    def in_this_process(task, screen):
        with chdir(task.folder):
            run_night(task.request, screen.output)

    nights.example = "Terraform"
    monkeypatch.setattr(base_night, "run_task", in_this_process)
    monkeypatch.setattr(suites, "run_session", made := Sessions(nights))
    save(FILES)
    commit_all(Path())
    return made


def on_main(files):
    save(files)
    commit_all(Path())


def review(files, *options, exits=0):
    save(files)
    return json_answer("review", "--target", "aws", *options, exits=exits)


def screen(*options):
    return call("review", "--target", "aws", *options).stdout


@pytest.mark.parametrize(("added", "is_said"), [("locals { a = 1 }", True), ('output "a" { value = 1 }', False)])
def test_an_edit_without_effect_is_named(added, is_said):
    save({"infra/main.tf": f"{MAIN}{added}\n"})
    assert ("shows no change from infra/main.tf" in screen()) == is_said


def test_an_edit_that_no_line_accounts_for_ends_the_changes():
    save({"infra/boot.sh": "second", "infra/more.tf": 'output "a" {\n  value = 1\n}\n'})
    lines = [line for line in screen().splitlines() if line.startswith(("changed", "also edited"))]
    assert ("the output a" in lines[0], lines[1:]) == (True, ["also edited: infra/boot.sh"])


def test_the_base_is_tested_once_and_shares_its_ami(nights, sessions):
    commit_all(Path(), then_branch="change")
    save({"infra/boot.sh": "second"})
    commit_all(Path())
    first = review({"infra/new.tf": "", "infra/secret.auto.tfvars": ""})
    assert (first["passed"], first["releasable"], first["from_amis"].get("default")) == (True, False, first["ami"])
    assert sessions.deployed[1].keys() - sessions.deployed[0].keys() == {"new.tf"}
    assert (nights.old_user_data, sessions.told.may_leave) == (["first"], True)

    second = review({"infra/boot.sh": "third", "infra/class": ""}, exits=1)
    assert [one["key"] for one in second["losses"]] == ["node_class"]
    assert (sessions.versions, nights.amis() - nights.others) == (["first", "second", "third"], {first["ami"]})
    assert second["review"]["left_to_night"] == ["build"]
    assert not Path("nomad-artifacts/amis.env").exists()


def test_a_night_is_reused_and_stays_the_last_good_one(nights, sessions):
    def contents():
        folders = (".git", "state/nights", "state/baselines")
        return {file: file.read_bytes() for one in folders for file in Path(one).rglob("*") if file.is_file()}

    good = nights.night(True)
    on_main({"README.md": "a later commit"})
    before = contents()
    built = [review({"packer/install.sh": text}) for text in ("a", "b", "b")]
    assert [one["from_amis"].get("default") for one in built] == [good["ami"]] * 3
    assert (len(sessions.deployed), sessions.told.may_leave, built[0].keys()) == (4, False, good.keys())
    assert (contents(), nights.amis() - nights.others) == (before, {good["ami"], built[1]["ami"]})
    assert nights.night(True)["from_amis"].get("default") == good["ami"]


@pytest.mark.parametrize("why", ["main has moved", "another option", "another secret", "damaged"])
def test_a_night_of_another_version_is_not_reused(nights, sessions, why):
    nights.night(True, *(["--job-settle-time", "1"] if why == "another option" else []))
    if why == "main has moved":
        on_main({"infra/boot.sh": "merged"})
    if why == "another secret":
        save({"infra/a.auto.tfvars": ""})
    for file in Path("state/versions").rglob("*.json") if why == "damaged" else ():
        file.write_text("[]")
    review({"infra/boot.sh": "second"})
    assert len(sessions.deployed) == 3


def stored_files():
    files = [file for one in ("nights", "baselines", "versions") for file in Path("state", one).rglob("*")]
    return {file: file.read_bytes() for file in files if file.is_file() and file.suffix != ".lock"}


def test_a_commit_during_a_night_fails_it_and_nothing_is_stored(nights, sessions):
    nights.night(True)
    before = stored_files(), nights.amis()
    sessions.meanwhile = lambda: on_main({"infra/boot.sh": "edited"})
    answer = nights.lost()
    (failure,) = answer["failures"]
    assert failure["cause"] == "HEAD, infra/boot.sh changed during the run, so nothing is proven or stored"
    assert (failure["accept"], answer["releasable"], (stored_files(), nights.amis())) == (None, False, before)
    assert not Path("nomad-artifacts/amis.env").exists()


def test_a_switch_of_branches_during_a_review_hides_no_defect(nights, sessions):
    def away_and_back():
        if sessions.deployed:  # the base has been tested
            git(Path(), "switch", "-q", "main")
            git(Path(), "switch", "-q", "change")

    commit_all(Path(), then_branch="change")
    on_main({"infra/defect": "slow", "packer/b.sh": ""})
    sessions.meanwhile = away_and_back
    (failure,) = review({}, exits=1)["failures"]
    assert failure["cause"].startswith("infra/defect, packer/b.sh changed during the run")
    assert (stored_files(), nights.amis()) == ({}, nights.others)


def test_an_edit_stops_a_session_and_is_no_interruption(nights, sessions):
    def edit_and_wait():
        save({"infra/boot.sh": "edited"})
        ended.append(run_child(["sleep", "600"]))

    ended = []
    sessions.meanwhile = edit_and_wait
    assert nights.lost()["failures"][0]["cause"].startswith("infra/boot.sh changed")
    assert [one.interrupted for one in ended] == [True]


def test_an_edit_during_the_search_for_a_culprit_leaves_the_failures(nights, monkeypatch):
    nights.night(True)
    on_main({"infra/defect": "slow"})
    before = stored_files(), nights.amis()
    monkeypatch.setattr(steps, "investigate", lambda *_: save({"infra/defect": "mended"}))
    causes = sorted(one["cause"].split()[0] for one in nights.lost()["failures"])
    assert (causes, (stored_files(), nights.amis())) == (["infra/defect", "it"], before)


def test_a_night_runs_in_the_checkout_and_what_it_does_there_stays(nights, monkeypatch):
    def session(*arguments, **keywords):
        seen.append(Path.cwd())
        Path("terraform.tfstate").rename("backup")
        return nights.run_session(*arguments, **keywords)

    seen = []
    save({"terraform.tfstate": "production"})
    monkeypatch.setattr(suites, "run_session", session)
    nights.night(True)
    assert (seen, Path("backup").read_text()) == ([Path.cwd()], "production")


def test_a_night_that_has_waited_reads_its_settings_again(nights, monkeypatch):
    @contextmanager
    def after_another_night(store, on_wait, **_):
        on_wait("waiting")
        on_main({"pytest.ini": INI.replace("= infra", "= other"), "other/main.tf": MAIN.partition("output")[0]})
        yield

    monkeypatch.setattr(Store, "locked", after_another_night)
    nights.night(True)
    assert list(Path("state/nights").rglob("other/main.tf"))


@pytest.mark.parametrize("layout", ["src", "."])
def test_the_base_imports_its_own_editable_package(sessions, monkeypatch, tmp_path_factory, layout):
    def with_its_environment(task, screen):
        program = f"import sys; sys.path.append({str(Path(layout).absolute())!r}); import team"
        said.append(subprocess.check_output([sys.executable, "-P", "-c", program], env=task.environ, cwd=task.folder))
        run_base(task, screen)

    said, run_base, site = [], base_night.run_task, tmp_path_factory.mktemp("site")
    monkeypatch.setattr(base_night, "run_task", with_its_environment)
    if layout == "src":  # a .pth file
        monkeypatch.setattr(sys, "path", [*sys.path, str(Path(layout).absolute())])
    else:  # setuptools' finder
        source = {"url": Path.cwd().as_uri(), "dir_info": {"editable": True}}
        save({f"{site}/team-1.dist-info/direct_url.json": json.dumps(source)})
        monkeypatch.setattr(sys, "path", [*(one for one in sys.path if one), str(site)])
    on_main({f"{layout}/team.py": "print('base')"})
    review({f"{layout}/team.py": "print('branch')"})
    assert said == [b"base\n"]


def test_the_base_reads_what_is_beside_the_checkout_and_nothing_is_copied_back(sessions, monkeypatch, tmp_path_factory):
    def writing(task, screen):
        with chdir(task.folder):
            seen.extend(Path(name).read_text() for name in ("../inventory.txt", "../unnamed/a"))
            save(dict.fromkeys(["../inventory.txt", "../out/manifest.json", "../new", "new"], "of the base"))
        run_base(task, screen)

    seen, run_base = [], base_night.run_task
    monkeypatch.chdir(shutil.copytree(Path.cwd(), tmp_path_factory.mktemp("around") / "team"))
    monkeypatch.setattr(base_night, "run_task", writing)
    beside = {"../inventory.txt": "earlier", "../unnamed/a": "read", "../out/manifest.json": "{}"}
    template = 'source "amazon-ebs" "a" {}\nbuild {\n sources = ["amazon-ebs.a"]\n'
    template += ' post-processor "manifest" { output = "../out/manifest.json" }\n}'
    on_main({**beside, "conftest.py": "'../inventory.txt'", "packer/a.pkr.hcl": template})
    review({"infra/boot.sh": "second"})
    assert (seen, {name: Path(name).read_text() for name in beside}) == (["earlier", "read"], beside)
    assert not any(Path(name).exists() for name in ("../new", "new"))


@pytest.mark.parametrize("temporary", ["", "tmp"])
def test_the_base_has_a_module_outside_the_repository_and_is_tested_again_once_that_changes(
    sessions, monkeypatch, tmp_path_factory, temporary
):
    monkeypatch.chdir(shutil.copytree(Path.cwd(), tmp_path_factory.mktemp("around") / "team"))
    if temporary:
        Path(temporary).mkdir()
        monkeypatch.setattr(tempfile, "tempdir", str(Path(temporary).absolute()))
    on_main({"infra/a.tf": 'module "a" { source = "../../lib" }', "../lib/main.tf": ""})
    for module in ("", "", "# edited"):
        review({"infra/boot.sh": "second", "../lib/main.tf": module})
    assert sessions.versions == ["first", "second", "second", "first", "second"]


def test_no_decrypted_file_is_stored(nights):
    encrypt_in_git(Path(), "*.key")
    on_main({"infra/a.key": "swordfish"})
    nights.night(True)
    files = [file for one in ("state", "nomad-artifacts") for file in Path(one).rglob("*") if file.is_file()]
    assert not [file for file in files if b"swordfish" in file.read_bytes()]


def test_a_review_that_has_run_all_suites_is_the_next_ones_base(sessions):
    commit_all(Path(), then_branch="one")
    on_main({"packer/install.sh": "a", "infra/boot.sh": "second"})
    review({})
    commit_all(Path(), then_branch="two")
    review({"infra/boot.sh": "third"}, "--base", "one")
    assert sessions.versions == ["first", "second", "third"]


def test_a_full_disk_is_one_failure_that_cannot_be_accepted(nights, sessions, monkeypatch):
    save({"infra/defect": "[Errno 28]"})
    sessions.meanwhile = lambda: monkeypatch.setattr(disk_space, "free_bytes", lambda _: 0)
    (failure,) = nights.lost()["failures"]
    assert (f"the disk of {Path.cwd()}/state was full" in failure["cause"], failure["accept"]) == (True, None)


def test_a_change_of_no_input_needs_nothing(nights, sessions):
    answer = review({"infra/README.md": "text", "pytest.ini": f"{INI}# a comment\n"})
    assert (answer["review"]["left_to_night"], sessions.deployed, nights.amis()) == (["everything"], [], nights.others)
    assert Path("nomad-artifacts/junit.xml").exists()


def test_only_the_changed_example_is_tested(nights, sessions):
    more = {"more/main.tf": MAIN, "more/class": "web", "more/boot.sh": "more"}
    on_main({**more, "pytest.ini": f"{INI}nomad_more_examples = more more\n"})
    (loss,) = review({"more/class": ""}, exits=1)["losses"]
    assert (loss["example"], sessions.versions) == ("more", ["first", "more", "more"])
    assert "the example more" in review({"pytest.ini": INI}, exits=1)["failures"][0]["cause"]


def test_a_failure_of_the_base_is_not_the_branchs(sessions):
    on_main({"infra/defect": "slow"})
    answer = review({"infra/boot.sh": "second"})
    assert ([one["cause"] for one in answer["review"]["inherited"]], answer["acceptances"]) == (["it is slow"], [])
    assert list(sessions.told.inherited.values()) == [["slow"]]
    assert [line for line in screen().splitlines() if "slow" in line] == ["the base fails too: it is slow"]
    review({"infra/defect": "down"}, exits=1)


@pytest.mark.parametrize(("of_base", "exits"), [("long", 0), ("short", 1), (None, 1)])
def test_a_failed_rollout_is_tried_once_on_the_base_with_its_own_files(sessions, of_base, exits):
    on_main({"infra/route": "clients", **({"infra/outage": of_base} if of_base else {})})
    files = {"packer/a.pkr.hcl": "# new", "conftest.py": "", "infra/outage": "long", "infra/boot.sh": "second"}
    review(files, exits=exits)
    assert (sessions.versions, sessions.told.route) == (["first", "second", "first"], {"clients": "refreshed"})
    save({"infra/boot.sh": "third"})
    lines = screen()
    assert (sessions.versions[3:], sessions.told.route, sessions.told.is_review) == (["third"], {}, True)
    assert ("the base fails too: it is long" in lines, "may fail" in lines) == (exits == 0, False)
    assert ("the rollout has failed, so it was repeated on the base" in lines) == (exits == 1)


def test_a_base_that_takes_another_route_may_fail_too(sessions):
    on_main({"infra/route": "servers"})
    review({"infra/outage": "long"}, exits=1)
    save({"infra/route": "clients"})
    (line,) = [line for line in screen().splitlines() if line.startswith("the base may fail too: ")]
    assert (line.endswith("start an instance refresh of clients"), len(sessions.deployed)) == (True, 5)


def test_a_rollout_of_the_base_that_did_not_begin_is_tried_again(sessions, monkeypatch):
    review({"infra/boot.sh": "second"})
    with monkeypatch.context() as patch:
        patch.setattr(base_night, "run_task", lambda *_: None)
        save({"infra/outage": "long"})
        assert "the base may fail too: the rollout could not be repeated on it, since its night came" in screen()
    assert ("may fail" in screen(), sessions.versions[-1]) == (False, "first")


def test_an_added_acceptance_is_shown_and_a_withdrawn_one_is_tested():
    review({"infra/defect": "slow"}, exits=1)
    assert call("accept", "--all", "--reason", "Known.").exit_code == 0
    save({"pytest.ini": f"{INI}nomad_audit_waivers = no-drain: By hand.\n"})
    lines = screen().splitlines()
    assert [line for line in lines if "Known." in line] == ["the branch accepts: it is slow (Known.)"]
    assert (lines[0][:7], "the branch waives: no-drain: By hand." in lines) == ("passed:", True)
    on_main({})
    shutil.rmtree("nomad-accepted")
    review({}, exits=1)


def accept_all():
    assert call("accept", "--all", "--reason", "Known.").exit_code == 0


def test_the_review_after_accept_needs_no_session(sessions):
    red = review({"infra/defect": "slow", "infra/class": ""}, exits=1)
    sessions.deployed.clear()
    assert call("accept", red["failures"][0]["id"], "--reason", "Known.").exit_code == 0
    half = review({}, exits=1)
    assert [one["id"] for one in half["failures"]] == [red["failures"][1]["id"]]
    accept_all()
    commit_all(Path(), then_branch="change")
    git(Path(), "branch", "-f", "main", "HEAD~")
    lines = screen().splitlines()
    assert (lines[0][:7], sessions.deployed) == ("passed:", [])
    assert "judged again: the results of the last review, since only acceptances were added" in lines
    facts = json.loads(Path("nomad-artifacts/night.json").read_text())
    assert [one["id"] for one in facts["results"]] == [one["id"] for one in red["results"]]
    assert (facts["review"]["judged_again"], red["review"]["judged_again"]) == (True, False)


@pytest.mark.parametrize(
    "why", ["nothing is accepted", "an edit", "another base", "a rollout", "a watch", "a missing test", "a night"]
)
def test_any_other_review_after_a_red_one_runs(nights, sessions, why):
    if why == "a watch":
        sessions.more = [TestRecord("c::w", "passed", subject="test_compare::w", properties=((STOPPED_WATCHING, ""),))]
    if why == "another base":  # with an AMI of its own, the branch is the same as before
        save({"packer/a.pkr.hcl": "# new"})
    options = ["--suite", "compare"] if why == "a missing test" else []
    review({"infra/outage" if why == "a rollout" else "infra/defect": "slow"}, *options, exits=1)
    if why != "nothing is accepted":
        accept_all()
    if why == "an edit":
        save({"infra/boot.sh": "second"})
    if why == "another base":
        git(Path(), "stash", "-u")
        nights.night(True)
        git(Path(), "stash", "pop")
    sessions.deployed.clear()
    call("nightly" if why == "a night" else "review", "--target", "aws", *options)
    assert sessions.deployed


JOB = {"pytest.ini": f"{INI}nomad_jobs = a.nomad\nnomad_servers = 1\n", "a.nomad": 'job "a" {}'}
EDITED_JOB = {"a.nomad": 'job "a" { priority = 1 }'}
RAW_JOB = {"a.nomad": 'job "a" {\ntask "a" { driver = "raw_exec" }\n}'}
WARNING = {"rule": "a-rule", "status": "warning", "found": "it is so", "hosts": [], "remedy": ""}


def with_suites(sessions, files=None):
    on_main({**JOB, **(files or {})})
    sessions.more = [
        TestRecord("test_ami.py::a", "passed", subject="test_ami::a", findings=(WARNING,)),
        TestRecord("test_basics.py::a", "passed", subject="test_basics::a"),
    ]


@pytest.mark.parametrize(
    ("of_base", "files", "spared"),
    [
        ({}, EDITED_JOB, ["test_ami", "test_basics", "test_rollout"]),
        ({"pytest.ini": f"{INI}nomad_jobs = a.nomad\n"}, EDITED_JOB, ["test_ami", "test_basics"]),
        ({}, {**EDITED_JOB, "infra/boot.sh": "second"}, ["test_ami"]),
        ({}, {**EDITED_JOB, "packer/a.pkr.hcl": "# new"}, []),
        ({}, {**EDITED_JOB, "pytest.ini": f"{JOB['pytest.ini']}nomad_timeout = 9"}, []),
        ({"conftest.py": 'JOB = "a.nomad"'}, EDITED_JOB, []),
        ({}, RAW_JOB, ["test_ami", "test_rollout"]),
        (RAW_JOB, EDITED_JOB, ["test_ami", "test_rollout"]),
        ({"pytest.ini": f"{JOB['pytest.ini']}nomad_setup = setup", "setup/a.tf": ""}, {"setup/a.tf": "# new"}, []),
    ],
)
def test_a_suite_with_the_same_inputs_has_the_bases_result(sessions, of_base, files, spared):
    with_suites(sessions, of_base)
    answer = review(files)
    assert sorted(sessions.told.spared) == spared
    assert answer["review"]["reused"] == [name.removeprefix("test_") for name in spared if name != "test_rollout"]
    outcomes = {one["subject"]: one["outcome"] for one in answer["results"]}
    assert (outcomes["test_ami::a"], outcomes["test_basics::a"]) == ("passed", "passed")


def test_a_suite_that_has_failed_on_the_base_runs_again(sessions):
    with_suites(sessions)
    sessions.more.append(failing("test_basics", "b", "slow"))
    assert review(EDITED_JOB)["review"]["reused"] == ["ami"]


def test_a_review_with_the_bases_results_is_the_next_ones_base(sessions):
    with_suites(sessions)
    commit_all(Path(), then_branch="one")
    on_main(EDITED_JOB)
    lines = screen().splitlines()
    assert "the base's result: ami, basics, whose inputs are the same" in lines
    assert "audit: 1 known warning" in lines
    commit_all(Path(), then_branch="two")
    sessions.deployed.clear()
    review({"packer/a.pkr.hcl": "# new"}, "--base", "one")  # the AMI's warning is not new
    assert len(sessions.deployed) == 1


def subjects(answer):
    return sorted(one["subject"] for failure in answer["failures"] for one in failure["results"])


def test_a_branch_that_repairs_its_base_needs_one_acceptance(nights):
    on_main({"infra/dead": ""})
    assert subjects(review({"infra/dead": None, "infra/boot.sh": "second"}, exits=1)) == ["the base"]
    assert nights.old_user_data == ["first"]  # the upgrade is planned all the same
    assert call("accept", "--all", "--reason", "It repairs main.").exit_code == 0
    assert review({})["not_compared"][0] == "everything: the base has no results: no leader"
    review({"infra/dead": ""}, exits=1)


@pytest.mark.parametrize(("failures", "expected"), [(1, ["node: node_class"]), (2, ["node: node_class", "the base"])])
def test_a_failed_build_of_the_base_hides_no_loss(nights, failures, expected):
    nights.builds = [None, *[TestkitError("the download has timed out")] * failures]
    answer = review({"packer/install.sh": "", "infra/class": ""}, exits=1)
    assert (subjects(answer), answer["review"]["called_for_build"]) == (expected, ["packer/install.sh"])


def test_a_branch_cannot_deselect_a_test():
    assert subjects(review({"infra/deselected": ""}, exits=1)) == ["test_a::test_a"]


def test_the_reviews_own_selection_loses_no_test_of_a_night(nights):
    nights.night(True)
    assert review({"infra/deselected": ""}, "--suite", "colocated")["failures"] == []


def test_a_base_that_cannot_be_tried_fails_closed(monkeypatch):
    monkeypatch.setattr(base_night, "run_task", run_task)  # its settings are refused before any request
    on_main({"pytest.ini": f"{INI}nomad_clients = many\n"})
    (failure,) = review({"pytest.ini": INI}, exits=1)["failures"]
    assert ("cannot be tested" in failure["cause"], "many" in failure["cause"], bool(failure["accept"])) == (True,) * 3


def test_the_steps_of_the_base_are_shown(monkeypatch):
    monkeypatch.setattr(base_night, "run_task", run_task)  # its preflight refuses it before any request
    on_main({"pytest.ini": INI.replace("= infra", "= packer")})
    save({"pytest.ini": INI})
    assert " s  base      preflight: checking the settings" in call("review", "--target", "aws").output


def test_the_cause_of_a_failed_base_has_no_path_of_its_checkout():
    on_main({"pytest.ini": f"{INI}nomad_var_file = gone.tfvars\n"})
    (failure,) = review({"pytest.ini": INI}, exits=1)["failures"]
    assert ("gone.tfvars" in failure["cause"], "/gone.tfvars" in failure["cause"]) == (True, False)


def test_a_base_from_before_init_gets_todays_settings(nights):
    on_main({"pytest.ini": None})
    assert review({"pytest.ini": INI, "infra/class": ""}, exits=1)["losses"]
    assert nights.old_user_data == ["first"]


def test_a_given_ami_is_not_the_bases(nights):
    given = review({"packer/install.sh": ""})["ami"]
    shutil.rmtree("state")
    assert review({"packer/install.sh": None}, "--ami", given)["from_amis"].get("default") not in (given, None)


def test_an_invalid_configuration_is_bad_input_as_in_a_night(nights, monkeypatch):
    def refuse(*_):
        raise ExampleError("it is invalid")

    nights.night(True)
    monkeypatch.setattr(preflight, "validate_example", refuse)
    review({"infra/dead": ""}, exits=2)


@pytest.mark.parametrize("is_input", [False, True])
def test_the_base_is_decrypted_and_a_missing_input_is_red(sessions, is_input):
    pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:{}\nsize 1\n".format("a" * 64)
    encrypt_in_git(Path(), "boot.sh")
    Path("infra/.gitattributes").write_text("*.bin filter=lfs\n")
    on_main(
        {
            "pytest.ini": f"{INI}nomad_review_ignore = app\n",
            "infra/boot.sh": "swordfish",
            "infra/a.bin": pointer if is_input else "old",
            "app/.gitattributes": "*.bin filter=lfs",
            "app/b.bin": pointer,
        }
    )
    verdict = review({"infra/boot.sh": "marlin", "infra/a.bin": "new", "app/b.bin": "new"}, exits=int(is_input))
    assert sessions.versions == ["swordfish", "marlin"]
    assert ("the content of infra/a.bin is missing" in str(verdict["failures"])) == is_input
    assert "app/b.bin" not in str(verdict)
    assert not [file for file in Path("state").rglob("*") if file.is_file() and b"swordfish" in file.read_bytes()]


def test_an_interrupted_review_keeps_no_ami(nights):
    nights.verdict = KeyboardInterrupt()
    save({"packer/install.sh": ""})
    call("review", "--target", "aws", interrupted=True)
    assert nights.amis() == nights.others


@pytest.mark.parametrize(
    ("how", "remedy"),
    [
        ("no repository", "run `git init`"),
        ("no git", "install it"),
        ("no commit", "commit first"),
        ("no default branch", "--base REF"),
        ("no such base", "fetch it"),
        ("--depth=1 --single-branch", "fetch-depth: 0"),
        ("--depth=1 --no-single-branch", "does not reach the merge base with origin/main; run `git fetch --unshallow`"),
    ],
)
def test_a_missing_base_gets_one_sentence(how, remedy, monkeypatch):
    if how in ("no repository", "no commit"):
        shutil.rmtree(".git")
    if how == "no commit":
        git(Path(), "init", "-q")
    if how == "no git":
        monkeypatch.setenv("PATH", "")
    if how == "no default branch":
        git(Path(), "branch", "-m", "ours")
    if how.startswith("--"):
        commit_all(Path(), then_branch="change")
        commit_all(Path())
        git(Path(), "switch", "-q", "main")
        git(Path(), "clone", "-q", "-b", "change", *how.split(), Path.cwd().as_uri(), "clone")
        monkeypatch.chdir("clone")
    (failure,) = review({}, *(["--base=--all"] if how == "no such base" else []), exits=2)["failures"]
    assert (remedy in failure["cause"], failure["details"]) == (True, ""), failure


def test_the_nights_start_is_not_the_reviews(nights):
    on_main({"pytest.ini": f"{INI}nomad_from_ami = ami-0123456789abcdef0\n"})
    answer = review({"infra/boot.sh": "second"})
    assert (answer["from_amis"].get("default"), nights.recorded) == (answer["ami"], [])
    assert "--base" in review({}, "--from-ami", answer["ami"], exits=2)["failures"][0]["cause"]


def artifacts():
    folder = Path("nomad-artifacts")
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_a_review_keeps_the_nights_files_and_a_refused_one_changes_nothing(nights):
    nights.night(True)
    before = artifacts()
    for wrong in (
        "--base=mian",
        "--clients=many",
        "--infrastructure=inrfa",
        "--from-ami=ami-0123456789abcdef0",
        "--name=?",
    ):
        assert (call("review", "--target", "aws", wrong).exit_code, artifacts()) == (2, before), wrong
    review({"NOTES.md": ""})
    review({"infra/class": ""}, exits=1)
    after = artifacts()
    for name in ("night.json", "junit.xml", "report.html"):
        assert (b"node_class" in after[name], b"node_class" in after[f"review/{name}"]) == (True, True)
        after[name] = after[name.replace(".", "-before-review.")]
    assert after["pytest.log"] == after["review/pytest.log"]
    after["pytest.log"] = after["pytest-before-review.log"]
    assert before.items() <= after.items()


@pytest.mark.parametrize(
    ("files", "options"),
    [
        ({"infra/needed.tf": 'variable "needed" {}'}, []),
        ({"pytest.ini": f"{INI}nomad_clients = many\n"}, ["--servers=1"]),
        ({"nomad-accepted/a.toml": "["}, []),
        ({"other/main.tf": None}, ["--infrastructure=other"]),
    ],
    ids=["a required variable", "a setting", "an acceptance", "a directory that the command names"],
)
def test_a_fault_of_the_branch_replaces_the_last_verdict(nights, files, options):
    on_main({"other/main.tf": MAIN})
    review({"NOTES.md": ""})
    review(files, *options, exits=2)
    after = artifacts()
    assert (json.loads(after["night.json"])["passed"], b"<failure" in after["junit.xml"]) == (False, True)
    assert after["review/night.json"] == after["night.json"]


@pytest.mark.parametrize(
    "bad", [{"infra/dead": "", "infra/class": "big"}, {"infra/defect": "slow", "infra/class": "big"}]
)
def test_reverting_what_made_the_nights_red_needs_no_acceptance(nights, bad):
    on_main({"infra/class": ""})
    good = nights.night(True)
    on_main(bad)
    revert = {**dict.fromkeys(bad), "infra/class": ""}
    review(revert, exits=1)  # it may have shipped from another machine
    save(bad)
    nights.lost()
    on_main({"infra/boot.sh": "a later commit"})
    answer = review(revert)
    assert (answer["review"]["revert"], answer["from_amis"].get("default"), nights.old_user_data) == (
        True,
        good["ami"],
        ["first"],
    )
    assert not review({"infra/boot.sh": "more than a revert"}, exits=1)["review"]["revert"]


@pytest.mark.parametrize(("is_fixed", "exits"), [(False, 0), (True, 1)])
def test_a_revert_inherits_only_the_failures_of_its_own_base(nights, is_fixed, exits):
    nights.night(True)
    on_main({"infra/defect": "slow", "infra/class": "big"})
    nights.lost()
    if is_fixed:
        on_main({"infra/boot.sh": "a workaround that needs the new class"})
    assert review({"infra/class": "web"}, exits=exits)["review"]["revert"]


def test_a_revert_cannot_leave_out_a_test(nights):
    nights.night(True)
    on_main({"infra/defect": "slow", "infra/deselected": ""})
    nights.lost()
    answer = review({"infra/defect": None}, exits=1)
    assert (answer["review"]["revert"], subjects(answer)) == (True, ["test_a::test_a"])


def test_a_night_that_writes_the_repositorys_baseline_is_reused(nights, sessions):
    on_main({"pytest.ini": f"{INI}nomad_baseline = known.json\n"})
    nights.night(True)
    on_main({})
    review({"infra/boot.sh": "second"})
    assert sessions.versions == ["first", "second"]


def test_an_inherited_failure_does_not_hide_a_deselected_test():
    on_main({"infra/outage": "down"})
    found = review({"infra/deselected": ""}, exits=1)
    assert [one["key"] for one in found["losses"]] == ["test_a::test_a"]


def test_an_untested_base_excuses_no_failed_rollout(nights):
    on_main({"infra/outage": "long"})
    nights.builds = [None, *[TestkitError("no such package")] * 2]
    assert subjects(review({"packer/a.pkr.hcl": "# new"}, exits=1)) == ["b", "the base"]
    assert "the base may fail too" in Path("nomad-artifacts/report.html").read_text()
