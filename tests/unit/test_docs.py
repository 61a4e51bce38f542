"""What README and documentation say is true as far as that can be seen without a cluster.

tests/journeys/docs runs the rest.
"""

import ast
import dataclasses
import doctest
import importlib
import inspect
import json
import re
import tomllib
from pathlib import Path
from urllib.parse import urlsplit

import click
import pytest
import reference_pages
from reference_api import members
from reference_plumbing import listed_plumbing
from support.documents import COMMANDS, DOCS, ROOT, Block, anchors, blocks, commands, links, pages, tokens

import nomad_testkit
from nomad_testkit import plugin
from nomad_testkit.amis.inspection import defects
from nomad_testkit.cli import main
from nomad_testkit.cluster.needs import NEEDS
from nomad_testkit.examples.example import Example
from nomad_testkit.modules.extra_modules import EXTRA_MODULES
from nomad_testkit.settings import table

PACKAGE = Path(nomad_testkit.__file__).parent
EVERY_PAGE = [*pages(), *sorted(reference_pages.FOLDER.glob("*.md")), *sorted({*ROOT.glob("*.md")} - {*pages()})]
ALL = [block for page in pages() for block in blocks(page)]
VALUES = {"$ami": "ami-0123456789abcdef0"}
"""What a variable of a page's shell holds."""
MEMBER = re.compile(r"^(?:- `|### \w+\.)(\w+)", re.MULTILINE)
"""An attribute or a method in the reference."""


def of(language: str) -> list[Block]:
    return [block for block in ALL if block.language == language]


@pytest.fixture
def scratch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with no runs."""
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "disk.raw").touch()
    return tmp_path


@pytest.mark.parametrize("block", of(COMMANDS), ids=str)
def test_every_command_line_is_one(block: Block, scratch: Path, pytestconfig: pytest.Config) -> None:
    found = commands(block.text)
    assert found, "there is no command in it"
    for words in [[VALUES.get(word, word) for word in words] for words in found]:
        if words[:3] == ["python", "-m", "nomad_testkit"]:
            parse_own(words[3:])
        elif words[0] == "nomad-testkit":
            parse_own(words[1:])
        elif words[0] == "pytest":
            parse_pytest(words[1:], pytestconfig)
        elif words[0] == "tox" or "nomad_testkit.setup" in words:
            assert_environments(words)


def parse_own(words: list[str]) -> None:
    """Parse a command as click does, without running it."""
    command: click.Command = main
    parent, name, left = None, "nomad-testkit", list(words)
    while isinstance(command, click.Group):
        context = command.make_context(name, left, parent=parent)
        name, found, left = command.resolve_command(context, [*context._protected_args, *context.args])  # type: ignore[assignment]
        assert found is not None
        command, parent = found, context
    if left in (["--help"], ["--help-all"]):
        return
    command.make_context(name, left, parent=parent)


def parse_pytest(words: list[str], config: pytest.Config) -> None:
    known, unknown = config._parser.parse_known_and_unknown_args(words)
    assert unknown == []
    given = {setting.key: getattr(known, setting.key) for setting in table()}
    for setting in table():
        value = given[setting.key]
        if setting.name != "terraform":  # a file of this machine's
            for text in [value] if isinstance(value, str) else value or ():
                setting.parse(text)
    if known.markexpr:
        names = {name.partition("(")[0] for name in plugin._MARKERS}
        assert set(re.findall(r"\w+", known.markexpr)) - {"not", "and", "or"} <= names


def assert_environments(words: list[str]) -> None:
    ini = (ROOT / "tox.ini").read_text()
    for after, word in zip(words[1:], words, strict=False):
        if word == "-e":
            for name in after.split(","):
                assert re.search(rf"(?m)^\[testenv:.*\b{name}\b|^    {name.removeprefix('ci-')}: ", ini), name


@pytest.mark.parametrize("page", pages(), ids=lambda page: str(page.relative_to(ROOT)))
def test_commands_for_bundled_suites_collect_them_outside_a_checkout(page: Path) -> None:
    """Without --pyargs, `pytest -m colocated` collects nothing in a user's directory."""
    scripts = [block.text.replace("\\\n", " ") for block in blocks(page) if block.language in (COMMANDS, "yaml")]
    spans = [child.content for token in tokens(page) for child in token.children or () if child.type == "code_inline"]
    markers = "|".join(name for name in plugin._MARKERS if name.isidentifier())
    selects = re.compile(rf"""\bpytest\b.* -m ["']?({markers})\b""")
    lines = [line for text in (*scripts, *spans) for line in text.splitlines() if selects.search(line)]
    if page == ROOT / "README.md":  # its first commands run in a checkout
        lines = [line for line in lines if not re.match("pytest -m (colocated|separate)", line)]
    assert [line for line in lines if "--pyargs nomad_testkit.suite" not in line] == []


def test_no_page_has_a_directive() -> None:
    """A repository browser shows MyST's directives raw."""
    fences = [(page, token.info) for page in EVERY_PAGE for token in tokens(page) if token.type == "fence"]
    assert [page for page, info in fences if info.startswith("{")] == []


def test_the_reference_is_current() -> None:
    files = [path for path in reference_pages.FOLDER.iterdir() if path.is_file()]
    committed = {path.name: path.read_text() for path in files}
    made = reference_pages.pages()
    stale = sorted(name for name in {*committed, *made} if committed.get(name) != made.get(name))
    assert not stale, f"docs/reference is out of date; run `{reference_pages.COMMAND}`, and commit the result"


def test_the_reference_shows_no_object_as_python_prints_it() -> None:
    """Such text differs between processes, or between versions of Python."""
    text = "".join(reference_pages.pages().values())
    assert re.findall(r" at 0x|<class |<factory>|\btyping\.|\bcollections\.abc\.|PosixPath\('/", text) == []


def test_the_index_lists_every_page() -> None:
    listed = {DOCS / link for link in links(DOCS / "index.md")}
    guides = {page for page in pages() if page.is_relative_to(DOCS) and page.parent != reference_pages.TABLES}
    assert guides - listed == {DOCS / "index.md"}


def test_few_blocks_are_not_run_and_each_says_why() -> None:
    reasons = [block.notes["not run"] for block in ALL if "not run" in block.notes]
    assert len(reasons) <= len(of(COMMANDS)) / 4, reasons
    assert all(len(reason.split()) > 3 for reason in reasons)


def test_text_is_what_a_command_prints() -> None:
    """Commands in such a block would escape the tests."""
    assert [str(block) for block in of("text") if not {"prints", "sample"} & set(block.notes)] == []
    samples = [block for block in of("text") if "sample" in block.notes]
    assert [str(block) for block in samples if re.search(r"^(nomad-testkit|pytest) ", block.text, re.MULTILINE)] == []


@pytest.mark.parametrize("block", of("python"), ids=str)
def test_a_python_block_compiles_and_its_imports_and_fixtures_are_there(block: Block) -> None:
    own = {Path(one.notes["file"]).stem for one in ALL if "file" in one.notes and one.page == block.page}
    known = {*reference_pages.fixtures(), "self", "request", "tmp_path", "cluster", "observed", "host"}
    for node in ast.walk(ast.parse(block.text)):
        if isinstance(node, ast.ImportFrom) and node.module not in own:
            module = importlib.import_module(node.module or "")
            for name in node.names:
                assert hasattr(module, name.name), f"{node.module} has no {name.name}"
        elif isinstance(node, ast.Import):
            for name in node.names:
                importlib.import_module(name.name)
        elif isinstance(node, ast.FunctionDef) and (node.name.startswith("test_") or node.decorator_list):
            assert {argument.arg for argument in node.args.args} <= known


@pytest.mark.parametrize("block", [*of("toml"), *of("json")], ids=str)
def test_data_is_valid(block: Block) -> None:
    assert (tomllib.loads if block.language == "toml" else json.loads)(block.text)


@pytest.mark.parametrize("page", EVERY_PAGE, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_lead_somewhere(page: Path) -> None:
    for link in links(page):
        url = urlsplit(link)
        if url.scheme:
            continue
        path = (page.parent / url.path).resolve() if url.path else page
        assert path.exists(), link
        if url.fragment:
            assert url.fragment in anchors(path), link


def test_every_file_and_folder_that_developers_are_sent_to_exists() -> None:
    page = ROOT / "CONTRIBUTING.md"
    named = set(re.findall(r"`([\w./*-]+(?:/|\.py))`", page.read_text()))
    assert len(named) > 10
    assert [name for name in named if not any(ROOT.glob(name)) and not any(PACKAGE.glob(f"**/{name}"))] == []


def test_every_variable_of_the_environment_that_is_named_is_one() -> None:
    known = {*(setting.variable for setting in table()), *reference_pages.other_variables()}
    for page in pages():
        named = set(re.findall(r"\bNOMAD_TESTKIT_[A-Z_]+", page.read_text()))
        assert named <= known, page


def test_every_setting_variable_fixture_marker_and_type_is_in_the_reference() -> None:
    package = "\n".join(path.read_text() for path in PACKAGE.rglob("*.py"))
    fixtures = (PACKAGE / "plugin" / "fixtures.py").read_text()
    listed = {
        "settings.md": [
            *(name for setting in table() for name in (setting.option, setting.key, setting.variable)),
            *re.findall(r'"(NOMAD_TESTKIT_[A-Z]+[A-Z_]*[A-Z])"', package),
        ],
        "fixtures.md": re.findall(r"^@pytest\.fixture.*\ndef (\w+)", fixtures, re.MULTILINE),
        "markers.md": [*plugin._MARKERS, *NEEDS],
        "example-files.md": [one.type for one in Example.load("nomad-consul-colocated-cluster").declarations.values()],
    }
    made = reference_pages.pages()
    for page, names in listed.items():
        assert names, page
        for name in names:
            assert re.search(f"`{re.escape(name)}[ `]", made[page]), f"{page} has no {name}"
    assert "|  |" not in made["fixtures.md"], "a fixture has no docstring"


def test_every_command_option_and_public_name_is_in_the_reference() -> None:
    made = reference_pages.pages()
    for name, command in reference_pages.commands():
        section = made["command-line.md"].partition(f"\n## {name}\n")[2].partition("\n## ")[0]
        assert section, name
        if other := reference_pages.VARIANTS.get(name):
            section += made["command-line.md"].partition(f"\n## {other}\n")[2].partition("\n## ")[0]
        options = [one.opts[0] for one in command.params if isinstance(one, click.Option) and not one.hidden]
        assert [option for option in options if f"`{option}" not in section] == [], name
    headings = set(re.findall(r"^## (\w+)$", "".join(made.values()), re.MULTILINE))
    assert {name for names in reference_pages.PUBLIC.values() for name in names} - headings == set()


def test_the_reference_omits_plumbing() -> None:
    text = "".join(reference_pages.pages().values())
    for kind, names in listed_plumbing().items():
        attributes, methods = members(kind, with_constructor=False)
        assert names - {*attributes, *methods} == set(), f"{kind.__name__} has no such members"
        sections = re.findall(rf"^## {kind.__name__}\n(.*?)(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
        assert sections, kind
        assert names & set(MEMBER.findall("".join(sections))) == set(), kind
    assert re.findall(r"^### (\w+)\.(?:observe|judge)", text, re.MULTILINE) == ["Check", "Check"]


def test_no_page_or_example_uses_plumbing() -> None:
    """Only names are compared, so one that another class shows, or that a dictionary has, is not found."""
    shown = {*MEMBER.findall("".join(reference_pages.pages().values())), *dir(dict)}
    omitted = set().union(*listed_plumbing().values()) - shown
    assert "fresh_evidence" in omitted
    spans = [
        child.content
        for page in pages()
        for token in tokens(page)
        for child in token.children or ()
        if child.type == "code_inline" and not child.content.endswith(".com")  # a host name has dots too
    ]
    programs = [*(block.text for block in of("python")), *map(Path.read_text, ROOT.glob("examples/**/*.py"))]
    assert set(re.findall(r"\.(\w+)", "\n".join([*spans, *programs]))) & omitted == set()


def test_the_reference_of_a_review_has_only_what_differs_from_a_night() -> None:
    shared = [one for one in main.commands["nightly"].params if one.name not in ("name", "expect_last_good")]
    own = [click.Option(["--base"]), click.Option(["--name"], help="Another meaning.")]
    section = reference_pages._command("nomad-testkit review", click.Command("review", params=[*shared, *own]))
    assert re.findall(r"(except )?`(--[\w-]+)", section) == [
        ("except ", "--expect-last-good"),
        ("", "--base"),
        ("", "--name"),
    ]


def test_the_tables_have_every_cause_obstacle_and_rule_of_an_ami() -> None:
    package = "\n".join(path.read_text() for path in PACKAGE.rglob("*.py"))
    names = re.findall(r'(?:\bCause|\breview\.add)\(\s*"([a-z-]+)"', package)
    assert len(names) > 40
    names += [rule for rule in defects.RULES if rule not in defects.BOOT_RULES]
    tables = "".join(path.read_text() for path in reference_pages.TABLES.glob("*.md"))
    assert [name for name in names if f"`{name}`" not in tables] == []


def test_every_check_has_an_example() -> None:
    for check in reference_pages.checks():
        assert doctest.DocTestParser().get_examples(inspect.getdoc(check) or ""), f"{check.__name__} has no example"


def test_the_readmes_of_examples_tell_what_is_added_to_each_group() -> None:
    text = (ROOT / "examples/README.md").read_text()
    rows = re.findall(r"^\| `([\w-]+-[\w-]+)` \| (.*) \|$", text, re.MULTILINE)
    variables = {name: {item.name for item in dataclasses.fields(module)} for name, module in EXTRA_MODULES.items()}
    assert {name: set(re.findall(r"`(\w+)`", cells)) for name, cells in rows} == variables
    for topology in ("colocated", "separate"):
        folder = ROOT / f"examples/nomad-consul-{topology}-cluster"
        rows = re.findall(r"^\| `(\w+)` \| ([\w-]+) \| ([\w, -]*)\|", (folder / "README.md").read_text(), re.MULTILINE)
        told = {group: [module, sorted(added.replace(",", "").split())] for group, module, added in rows}
        groups = tomllib.loads((folder / "example.toml").read_text())["groups"]
        declared = {name: [one["module"], sorted(one.get("extra_modules", []))] for name, one in groups.items()}
        assert told == declared
