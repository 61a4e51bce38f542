# mypy: allow-untyped-defs, allow-untyped-calls
"""A night reads in its snapshot what pytest reads in the checkout, and what it writes ends up where pytest's would."""

import os
import random
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from commits import commit_all, save

from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.example import Example
from nomad_testkit.files import snapshot_plan
from nomad_testkit.files.git import git
from nomad_testkit.files.snapshot_plan import Need
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.review.inputs import Change
from nomad_testkit.nightly.snapshot import Checkout

pytestmark = pytest.mark.integration

INI = "[pytest]\nnomad_infrastructure = infra\nnomad_template = packer/a.pkr.hcl\nnomad_tests = tests\n"
MAIN, TEMPLATE, TEST = "infra/main.tf", "packer/a.pkr.hcl", "tests/test_a.py"
FILES = {"pytest.ini": INI, MAIN: "", TEMPLATE: "", TEST: "", ".gitignore": "*.bin\nbuild\nnomad-artifacts\n"}


@pytest.fixture(autouse=True)
def top(tmp_path, monkeypatch):
    (tmp_path / "around/a [team]").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "around/a [team]")
    monkeypatch.setattr("nomad_testkit.nightly.snapshot.preflight", lambda project, *_: plan_of(project))
    save(FILES)
    return Path.cwd()


@pytest.fixture
def little_room(monkeypatch):
    monkeypatch.setattr(snapshot_plan, "_MOST_BYTES", dict.fromkeys((Need.CERTAIN, Need.LIKELY, Need.POSSIBLE), 2000))
    monkeypatch.setattr(snapshot_plan, "_MOST_ENTRIES", dict.fromkeys((Need.LIKELY, Need.POSSIBLE), 4))


def plan_of(project):
    return Plan(Example.load(str(project.settings.example)), [], project.recipes, {})


def new_night():
    night = Night(ExampleRun(Request(), Places.without_settings(Request())))
    night.first.plan = plan_of(night.first.read_project())
    return night


@contextmanager
def in_snapshot(night=None):
    night = night or new_night()
    with night.resources:
        checkout = Checkout(night)
        checkout.enter_snapshot()
        yield checkout


def link(name, target):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).symlink_to(target)


def content_of(path):
    """Return what a program finds that opens a path."""
    if os.path.isfile(path):  # noqa: PTH113 - a loop of links raises nothing
        return path.read_bytes(), os.access(path, os.X_OK)
    return "a directory" if os.path.isdir(path) else None  # noqa: PTH112


def walked(folder, without=()):
    """Return what `rglob`, `find` and `tar` enter, and what is read there."""
    found: dict[Path, object] = {}
    for place, below, names in os.walk(folder):
        below[:] = [name for name in below if name not in (".git", "nomad-artifacts")]
        found |= {Path(place, name): content_of(Path(place, name)) for name in (*below, *names) if name != ".git"}
        below[:] = [name for name in below if Path(place, name) not in without]
    return found


def grow(chance, folder, depth, directories):
    """Add random files, directories and links."""
    folder.mkdir(parents=True, exist_ok=True)
    directories.append(folder)
    for number in range(chance.randint(0, 6)):
        kind = chance.choice(["file", "file", "large", "ignored", "log", "link", "directory", "directory"])
        if kind == "directory":
            name = chance.choice([f"d{number}", f"a b[{number}]", "build", "node_modules", "a-cache", "__pycache__"])
            if depth and not os.path.lexists(folder / name):
                grow(chance, folder / name, depth - 1, directories)
        elif kind == "link":
            target = chance.choice([*directories, Path("../beside"), Path(MAIN), Path("../beside/a"), Path("gone")])
            (folder / f"l{number}").symlink_to(chance.choice([target.absolute(), os.path.relpath(target, folder)]))
        else:
            file = folder / f"f{number}{ {'ignored': '.bin', 'log': '.log'}.get(kind, '') }"
            file.write_bytes(chance.randbytes(chance.choice([10, 3000]) if kind != "file" else 10))
            file.chmod(chance.choice([0o644, 0o755]))


def random_checkout(chance):
    directories: list[Path] = []
    save({"../beside/a": "beside"})
    for name in ("infra", "packer", "tests", "app", "docs/deep/er", "sub", "sub/inner"):
        grow(chance, Path(name), 3, directories)
    save({"sub/.gitignore": FILES[".gitignore"], "sub/inner/a": ""})
    for repository in (Path("sub/inner"), Path("sub"), Path()):
        git(repository, "init", "-q", "-b", "main")
        if repository == Path() and chance.random() < 0.5:
            git(repository, "add", "--force", "app")  # tracked, although it is ignored
        commit_all(repository)
    grow(chance, Path("untracked"), 2, directories)
    return directories


def has_file_in_git(folder):
    return bool(git(folder, "ls-files", "--cached", "--others", "--exclude-standard"))


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.usefixtures("little_room")
def test_walking_and_reading_gives_what_the_checkout_gave(seed):
    directories = random_checkout(random.Random(seed))
    in_git = set(filter(has_file_in_git, directories))
    tracked = git(Path(), "ls-files", "--", "*__pycache__*").splitlines()
    status = git(Path(), "status", "--porcelain", "-uno")
    with in_snapshot():
        linked = {folder for folder in directories if folder.is_symlink()}
        found = walked(Path())
        assert git(Path(), "status", "--porcelain", "-uno") == status
    expected = walked(Path(), without=linked)
    assert linked & in_git == set()
    # Untracked bytecode has the paths of its sources, and is left out.
    assert all("__pycache__" in path.parts for path in expected.keys() - found.keys())
    assert all(Path(name) in found for name in tracked)
    is_of_bytecode = lambda path: "__pycache__" in os.path.realpath(path)  # noqa: E731
    assert [path for path in found if found[path] != expected[path] and not is_of_bytecode(path)] == []


def test_without_git_every_directory_is_a_real_one(little_room):
    save({f"shop/{number}": "" for number in range(9)})
    with in_snapshot():
        assert len(list(Path().rglob("shop/*"))) == 9
        assert not Path("shop").is_symlink()


@pytest.mark.parametrize("name", ["packer/disk.bin", "app/disk"])
def test_a_file_above_the_limit_is_linked_and_has_to_stay(top, little_room, name):
    save({TEMPLATE: 'source = "disk.bin"', name: "a" * 2001})
    commit_all(top)
    with in_snapshot() as checkout:
        assert (Path(name).is_symlink(), Path(TEMPLATE).is_symlink(), checkout.changed_inputs()) == (True, False, [])
        (top / name).write_text("edited")
        assert checkout.changed_inputs()[0].cause.startswith(f"{name} changed during the run")


@pytest.mark.parametrize(("name", "length"), [("d", 1400), ("d" * 20, 4085)])
def test_a_deep_directory_is_refused_unless_git_ignores_it(top, name, length):
    commit_all(top)
    path = Path("app", *[name] * ((length - len(f"{top}/app/a")) // (len(name) + 1)), "a")
    save({str(path): ""})
    with pytest.raises(TestkitError, match="is nested too deeply for a snapshot"), in_snapshot():
        pass
    Path("app").rename("build")
    with in_snapshot():
        assert Path("build").is_symlink()


@pytest.mark.parametrize("files", [{}, {"tmp/.gitkeep": ""}])
def test_a_temporary_directory_in_the_checkout_is_neither_copied_nor_a_change(top, monkeypatch, files):
    save(files)
    commit_all(top)
    (top / "tmp").mkdir(exist_ok=True)
    monkeypatch.setenv("TMPDIR", "tmp")
    monkeypatch.setattr(tempfile, "tempdir", None)
    with in_snapshot():
        assert (list(Path().rglob("main.tf")), os.environ["TMPDIR"]) == ([Path(MAIN)], f"{top}/tmp")
        assert list(Path("tmp").glob("*/snapshot")) == []
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.chdir(top)
            assert change().parts == set()


def act():
    save({"../new.txt": "new", "../inventory.txt": "tonight", "../out/a/b": "", "old/a": None, "a": None, "a/b": ""})
    Path("old").rmdir()
    Path("empty/too").mkdir(parents=True)
    Path("current").unlink()
    link("current", "packer")
    link("absolute", Path(MAIN).absolute())
    Path(MAIN).chmod(0o755)


def test_what_a_run_does_in_and_beside_the_checkout_is_kept_and_is_no_edit(top):
    def everything():
        return {path: (one, path.is_symlink() and path.readlink()) for path, one in walked(top.parent).items()}

    save({TEST: 'Path("../inventory.txt")', "../inventory.txt": "earlier", "old/a": "", "a": ""})
    link("current", "infra")
    commit_all(top)
    shutil.copytree(top.parent, top.parents[1] / "before", symlinks=True)
    with in_snapshot() as checkout:
        act()
        assert checkout.changed_inputs() == []
    found = everything()
    shutil.rmtree(top.parent)
    (top.parents[1] / "before").rename(top.parent)
    os.chdir(top)
    act()
    assert found == everything()


def test_the_caches_and_outputs_that_a_test_searches_are_no_inputs(top):
    save({TEST: '["*/a.*", ".", "nomad-artifacts/a.log"]', ".pytest_cache/a.json": "", "nomad-artifacts/a.log": ""})
    save({"terraform.tfstate": ""})
    git(top, "init", "-q")
    with in_snapshot() as checkout:
        save(dict.fromkeys([".pytest_cache/a.json", "nomad-artifacts/a.log", "terraform.tfstate"], "new"))
        assert checkout.changed_inputs() == []


def test_a_file_that_the_user_has_edited_is_not_deleted(top):
    commit_all(top)
    with in_snapshot(night := new_night()):
        Path(MAIN).unlink()
        (top / MAIN).write_text("# edited")
    assert (Path(MAIN).exists(), night.warnings) == (
        True,
        [f"the run has changed {MAIN}, but your later version is kept"],
    )


@pytest.mark.parametrize("files", [{}, {"terraform.tfstate": "new"}])
def test_a_linked_file_that_a_run_renames_is_not_lost(top, files):
    commit_all(top)
    save({"terraform.tfstate": "earlier"})
    with in_snapshot():
        Path("terraform.tfstate").rename("backup")
        save(files)
    assert Path("backup").read_text() == "earlier"


def test_what_cleans_the_temporary_directory_deletes_nothing_of_the_users(top):
    commit_all(top)
    os.utime(MAIN, (10**9, 10**9))
    with in_snapshot():
        scratch = next(folder for folder in Path.cwd().parents if folder.name == "snapshot").parent
        subprocess.run(["find", scratch, "-type", "f", "-mtime", "+1", "-delete"], check=True)
        assert not Path(MAIN).exists()
    assert Path(MAIN).exists()


def change():
    checkout = Checkout(new_night())
    assert checkout.repository
    return Change.since("HEAD", checkout.repository, Request())


OUTSIDE = {
    "a module": ({MAIN: 'module "a" { source = "../../lib" }'}, {}, False),
    "a relative path": ({TEMPLATE: 'script = "../../lib/a.tf"'}, {}, False),
    "a directory": ({TEMPLATE: 'source = "${path.root}/../../lib/"'}, {}, False),
    "a glob": ({TEMPLATE: 'scripts = fileset(path.root, "../../lib/*.tf")'}, {}, False),
    "a linked file": ({}, {"infra/a.auto.tfvars": "../../lib/a.tf"}, False),
    "a linked directory": ({TEMPLATE: 'source = "files"'}, {"packer/files/lib": "../../../lib"}, False),
    "a link that nothing names": ({}, {"app/lib": "../../lib"}, False),
    "an absolute link": ({}, {"tests/site.txt": "{lib}/a.tf"}, True),
    "an absolute path": ({TEMPLATE: 'script = "{lib}/a.tf"'}, {}, True),
    "an absolute path in a function": ({MAIN: 'locals { a = file("{lib}/a.tf") }'}, {}, True),
}


@pytest.mark.parametrize(("files", "links", "is_live"), OUTSIDE.values(), ids=OUTSIDE)
def test_an_input_outside_git_is_in_the_fingerprint_is_named_and_is_copied_or_watched(top, files, links, is_live):
    lib = top.with_name("lib")
    save({"../lib/a.tf": "# first", **{name: text.replace("{lib}", str(lib)) for name, text in files.items()}})
    for name, target in links.items():
        link(name, target.format(lib=lib))
    commit_all(top)
    before = change()
    assert before.not_compared == ["../lib/a.tf (outside the repository); the base gets today's"]
    with in_snapshot() as checkout:
        (lib / "a.tf").write_text("# second")
        assert (Path("../lib/a.tf").read_text(), len(checkout.changed_inputs())) == ("# first", is_live)
    assert change().of_branch != before.of_branch


@pytest.mark.parametrize(
    "template",
    [
        'post-processor "manifest" { output = "../../lib/a.tf" }',
        'inline = ["cat {lib}/a.tf"]',
        'a = "../lib"',
        'source = "../.."',
    ],
)
def test_what_is_written_or_on_hosts_or_also_in_the_checkout_is_no_input_outside(top, template):
    save({"../lib/a.tf": "", "lib/a": "", TEMPLATE: template.replace("{lib}", str(top.with_name("lib")))})
    commit_all(top)
    assert change().not_compared == []


def test_a_script_that_is_named_by_its_absolute_path_in_the_checkout_has_to_stay(top):
    save({TEMPLATE: f'script = "{top}/a.sh"', "a.sh": ""})
    commit_all(top)
    with in_snapshot() as checkout:
        save({f"{top}/a.sh": "edited"})
        assert checkout.changed_inputs()[0].cause.startswith("a.sh changed")


BY_A_FINDER = """
import importlib.util, sys
class Finder:
    def find_spec(name, path, target=None):
        return importlib.util.spec_from_file_location(name, {!r} + "/team/__init__.py") if name == "team" else None
sys.meta_path.append(Finder)
"""


@pytest.mark.parametrize("startup", ["import sys; sys.path.append({!r})", BY_A_FINDER], ids=["path", "finder"])
def test_an_editable_package_is_imported_from_the_snapshot(top, monkeypatch, startup):
    save({"src/team/__init__.py": "", "src/team/a.py": "A = 'first'", "../site/sitecustomize.py": ""})
    Path("../site/sitecustomize.py").write_text(startup.format(f"{top}/src"))
    monkeypatch.setenv("PYTHONPATH", str(top.with_name("site")))
    commit_all(top)
    with in_snapshot():
        (top / "src/team/a.py").write_text("A = 'edited'")
        assert subprocess.check_output([sys.executable, "-c", "import team.a; print(team.a.A)"]) == b"first\n"


def test_a_module_of_the_project_is_forgotten_on_the_way_in_and_out(top, monkeypatch):
    def imported_from(file):
        monkeypatch.setitem(sys.modules, "of_the_team", SimpleNamespace(__file__=str(file)))

    imported_from(top / TEST)
    with in_snapshot():
        assert "of_the_team" not in sys.modules
        imported_from(Path.cwd() / TEST)
    assert "of_the_team" not in sys.modules
