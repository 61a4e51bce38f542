"""Generate the pages of the reference from the code, so that they are never out of date."""

from __future__ import annotations

import ast
import importlib
import inspect
import re
import tomllib
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib.resources import files
from itertools import pairwise
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import architecture_picture

from nomad_testkit import audit, faults, operations, plugin
from nomad_testkit import checks as bundled_checks
from nomad_testkit.checks import healing
from nomad_testkit.checks.diagnosis import named_checks
from nomad_testkit.cli import group
from nomad_testkit.cluster.check import Check
from nomad_testkit.downloads.source_images.catalogue import CATALOGUE
from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.aws_services import REFUSED, SERVICES
from nomad_testkit.examples.variables import RESERVED, TYPES
from nomad_testkit.faults import linearizability
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.settings import table

FOLDER = "reference"
OTHER_VARIABLES = (
    ("nomad_testkit.downloads.cache", "ENVIRONMENT_VARIABLE"),
    ("nomad_testkit.runs.run", "ENVIRONMENT_VARIABLE"),
    ("nomad_testkit.downloads.base_image", "MIRROR_VARIABLE"),
    ("nomad_testkit.downloads.source_images.published", "KEY_VARIABLE"),
    ("nomad_testkit.downloads.agents.release", "SITE_VARIABLE"),
    ("nomad_testkit.downloads.agents.release", "KEY_VARIABLE"),
    ("nomad_testkit.downloads.agents.release", "OPENTOFU_SITE_VARIABLE"),
    ("nomad_testkit.downloads.agents.release", "OPENTOFU_KEY_VARIABLE"),
)
"""Environment variables that are not settings, each by the module and constant that hold its name."""
PUBLIC: Mapping[str, Sequence[str]] = tomllib.loads((files("nomad_testkit") / "public_api.toml").read_text())
TOPICS = {
    "checks.md": ("checks", "checks.healing", "cluster.check"),
    "audit.md": ("audit",),
    "linearizability.md": ("faults.linearizability",),
    "faults.md": ("faults",),
    "operations.md": ("operations", "operations.vault", "cluster.steps"),
    "errors.md": ("errors",),
}
"""The page of each public module that is not on objects.md."""
GIVEN = {
    *(f"nomad_testkit.{name}" for name in ("Example", "Cluster", "Host", "Agent", "Job", "Settings", "targets.Target")),
    *(f"nomad_testkit.cluster.clients.{name}" for name in ("ConsulClient", "NomadClient")),
    *(f"nomad_testkit.audit.{name}" for name in ("HostFacts", "AgentFacts", "ClusterFacts", "Report", "Finding")),
    "nomad_testkit.faults.Fault",
    "nomad_testkit.faults.Faults",
}
"""Classes whose objects come from fixtures or methods, so that their constructors are not documented."""
EXAMPLES = sorted(path.parent.name for path in examples_dir().glob("*-*/README.md"))
_WRONG = {str: "\n", int: -1}
"""A wrong value for a type, whose error message states the rule."""


def pages() -> dict[str, str]:
    """Return every page by its file name."""
    made = {
        "fixtures.md": _fixtures(),
        "settings.md": _settings(),
        "checks.md": _checks(),
        "audit.md": _audit(),
        "faults.md": _faults(),
        "operations.md": _page("Operations", _docstring(operations)),
        "linearizability.md": _page("Linearizability", _docstring(linearizability)),
        "command-line.md": _command_line(),
        "markers.md": _markers(),
        "example-files.md": _example_files(),
        "aws-services.md": _aws_services(),
        "launches.md": _launches(),
        "objects.md": _page("Objects in tests", "For example, `nomad_cluster` is a `Cluster`."),
        "errors.md": _page("Errors", _rst("automodule:: nomad_testkit.errors")),
        **{f"examples/{name}.md": _include(name) for name in EXAMPLES},
        "index.md": _index(),
        "architecture.svg": architecture_picture.svg(),
    }
    return _with_public_names(made)


def _with_public_names(made: dict[str, str]) -> dict[str, str]:
    """Add every public object that no page has yet to the page of its module."""
    shown = [
        resolve_name(name) for name in re.findall(r"auto(?:class|function|exception):: (\S+)", "".join(made.values()))
    ]
    homes = {f"nomad_testkit.{module}": page for page, modules in TOPICS.items() for module in modules}
    more: dict[str, list[str]] = {}
    for module in dict.fromkeys(["nomad_testkit", "nomad_testkit.wait", *homes, *PUBLIC]):
        for name in (f"{module}.{name}" for name in PUBLIC[module]):
            found = resolve_name(name)
            if not any(found is one for one in shown):
                shown.append(found)
                more.setdefault(homes.get(module, "objects.md"), []).append(_documented(name, found))
    for page, parts in more.items():
        made[page] += "\n" + "\n\n".join([*["## Other names"] * ("\n## " in made[page]), *parts]) + "\n"
    return made


def _documented(name: str, found: object) -> str:
    if inspect.isclass(found):
        return (
            _autodoc(f"autoexception:: {name}")
            if issubclass(found, Exception)
            else _autodoc(f"autoclass:: {name}", ":members:")
        )
    if inspect.ismodule(found):
        return f"`{name}`: {_cell(_docstring(found))}"
    return _autodoc(f"autofunction:: {name}") if inspect.isfunction(found) else f"`{name}` is `{found!r}`."


def write(folder: Path) -> None:
    """Write every page that has changed, and remove pages that no longer exist."""
    made = {folder / name: text for name, text in pages().items()}
    for path in (*folder.rglob("*.md"), *folder.rglob("*.svg")):
        if path not in made:
            path.unlink()
    for path, text in made.items():
        if not path.exists() or path.read_text() != text:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)


def fixtures() -> dict[str, Any]:
    """Return the plugin's fixtures by name, in the order of the code."""
    module = importlib.import_module("nomad_testkit.plugin.fixtures")
    kind = type(module.nomad_cluster)
    return {name: one for name, one in vars(module).items() if isinstance(one, kind)}


def checks() -> list[type[Check[Any]]]:
    """List the checks that `nomad_testkit.checks` exports."""
    exported = [getattr(bundled_checks, name) for name in PUBLIC[bundled_checks.__name__]]
    return [one for one in exported if inspect.isclass(one) and issubclass(one, Check) and one is not Check]


def other_variables() -> dict[str, str]:
    """Return the environment variables that are not settings, with their descriptions."""
    found = {}
    for module_name, constant in OTHER_VARIABLES:
        module = importlib.import_module(module_name)
        found[getattr(module, constant)] = _constant_docstring(module, constant)
    return found


def _fixtures() -> str:
    rows = []
    for name, fixture in fixtures().items():
        function: Callable[..., Any] = fixture.__wrapped__
        scope = str(fixture._fixture_function_marker.scope)
        gives = str(inspect.signature(function).return_annotation).removeprefix("Iterator[").removesuffix("]")
        rows.append([f"`{name}`", scope, f"`{_cell(gives)}`", _one_line(function)])
    return _page(
        "Fixtures",
        "You can override every fixture in a `conftest.py`. Only what the selected tests use is deployed.",
        _table(["fixture", "scope", "type", "description"], rows),
    )


def _settings() -> str:
    rows = []
    for setting in table():
        value = f" {setting.metavar}" if setting.metavar else ""
        names = f"`{setting.option}{value}`<br>`{setting.key}`<br>`{setting.variable}`"
        default = _default(setting.default, repeatable=setting.repeatable)
        rows.append([names, default, _cell(setting.help)])
    others = [[f"`{name}`", _cell(what)] for name, what in other_variables().items()]
    return _page(
        "Settings",
        "Each setting is a pytest option, an ini key and an environment variable. An option overrides the "
        "environment variable, which overrides the ini key. `nomad-testkit config show` prints the effective values "
        "and their sources.",
        "Write the values of a repeatable setting on separate lines of the ini file, or separated by `;` in the "
        "environment variable. Relative paths in the ini file are relative to its directory. The "
        "`nomad-testkit` commands that deploy take the same options without the prefix, such as `--clients`, and read "
        "the same environment variables and ini keys. A key comes from pytest's configuration file, or else from "
        "`nomad-testkit.ini`. If that file sets `nomad_target = aws`, these commands use its settings only with "
        "`--target aws`.",
        "An empty value counts as none. But an empty option that says what is tested, such as `--nomad-ami`, is a "
        "usage error, and such an environment variable gets a warning. So does a key in a section or file that pytest "
        "does not read, and an ini value with a comment or quotes, which stay part of it.",
        _table(["option, ini key, environment variable", "default", "description"], rows),
        "The `nomad_template` keys exist only in the ini file; see [nightly runs](../how-to/nightly.md).",
        "## Other environment variables",
        _table(["variable", "description"], others),
    )


def _checks() -> str:
    names = _table(
        ["name", "check"],
        [[f"`{name}`", f"`{type(make(_sizes())).__name__}`"] for name, make in named_checks().items()],
    )
    return _page(
        "Checks",
        "A check queries every server, and passes only if they all agree. `nomad_cluster.require(CHECK, ..., "
        "within=SECONDS)` waits until all checks pass at the same time. It fails early if one can no longer pass.",
        _autodoc("autofunction:: nomad_testkit.checks.require"),
        "## Clusters and jobs",
        *[
            _autodoc(f"autoclass:: nomad_testkit.checks.{one.__name__}")
            for one in checks()
            if one.__module__ != healing.__name__
        ],
        "## Healing",
        "These checks are for tests that inject faults.",
        *[
            _autodoc(f"autoclass:: nomad_testkit.checks.{one.__name__}")
            for one in checks()
            if one.__module__ == healing.__name__
        ],
        *[_autodoc(f"autofunction:: nomad_testkit.checks.{name}") for name in ("leader_of", "node_ids")],
        "## Names for nomad-testkit check",
        "The expected numbers of hosts are those of the deployed example.",
        names,
        "## Your own checks",
        _autodoc("autoclass:: nomad_testkit.checks.Check", ":members:"),
        *[
            _autodoc(f"autoclass:: nomad_testkit.checks.{name}", ":members:")
            for name in ("Answer", "HostRef", "ClusterView")
        ],
        _autodoc("autofunction:: nomad_testkit.cluster.check.ask_every"),
    )


def _audit() -> str:
    facts = ("HostFacts", "AgentFacts", "ClusterFacts")
    topics: dict[str, list[list[str]]] = {}
    for one in audit.rules():
        kind = f"{one.severity}, also on images" if one.on_images else one.severity
        reason = _prose(one.reason) + (f"<br>**Proof:** {_prose(one.proof)}" if one.proof else "")
        topics.setdefault(one.topic, []).append([f"`{one.id}`<br>{kind}", reason, _prose(one.remedy)])
    return _page(
        "Audit rules",
        "A rule reports an error only with the proof that is listed here. With less evidence it reports a warning "
        "that says what was not confirmed. Other warnings may be intentional. [The guide](../how-to/audit.md) "
        "shows how to run the audit, and how to waive a finding with the ini key `nomad_audit_waivers`.",
        *[f"## {topic}\n\n{_table(['rule', 'reason', 'remedy'], rows)}" for topic, rows in topics.items()],
        "## Your own rules",
        _autodoc("autofunction:: nomad_testkit.audit.rule"),
        *[_autodoc(f"autoclass:: nomad_testkit.audit.{name}", ":members:") for name in facts],
        _autodoc("autoexception:: nomad_testkit.audit.NotChecked"),
        "## In Python",
        "These functions apply no waivers.",
        *[_autodoc(f"autofunction:: nomad_testkit.audit.{name}") for name in ("audit", "audit_image", "rules")],
        *[_autodoc(f"autoclass:: nomad_testkit.audit.{name}", ":members:") for name in ("Report", "Finding")],
    )


def _prose(text: str) -> str:
    """Return a text as a cell; in its code spans, Markdown would show the escapes."""
    parts = re.split(r"(`[^`]+`)", " ".join(text.split()))
    escaped = (part if part.startswith("`") else part.replace("<", "&lt;").replace("*", "\\*") for part in parts)
    return "".join(escaped).replace("|", "\\|")


def _faults() -> str:
    return _page(
        "Faults",
        "The `nomad_faults` fixture is a `Faults` object. Each method returns a `Fault`, which lasts for a `with` "
        "block.",
        _autodoc(f"autoclass:: {faults.__name__}.Faults", ":members:"),
        _autodoc(f"autoclass:: {faults.__name__}.Fault", ":members:"),
        "## Writes during a fault",
        _autodoc("autofunction:: nomad_testkit.faults.writing"),
        _autodoc("autoclass:: nomad_testkit.faults.Workload", ":members:"),
    )


def _command_line() -> str:
    return _page(
        "Command line",
        _rst("click:: nomad_testkit.cli:main", ":prog: nomad-testkit", ":nested: full"),
        "## Exit codes",
        _table(["exit code", "meaning"], [[f"`{code}`", _cell(what)] for code, what in exit_codes().items()]),
        "`nomad-testkit ssh` and `exec` return their command's exit code, or with 255 if the connection "
        "fails. pytest has its usual exit codes: 0 passed, 1 failed, 2 interrupted, 3 internal error, 4 usage error, "
        "5 no tests.",
    )


def exit_codes() -> dict[int, str]:
    """Read the exit codes from the help of the command line."""
    lines = [line.strip() for line in group.EXIT_CODES.splitlines()]
    pairs = [line.split(maxsplit=1) for line in lines if line[:1].isdigit()]
    return {int(code): what for code, what in pairs}


def _markers() -> str:
    rows = [[f"`{name}`", _cell(meaning)] for name, meaning in plugin._MARKERS.items()]
    return _page("Markers", "`pytest -m MARKER` selects tests.", _table(["marker", "meaning"], rows))


def _example_files() -> str:
    rows = []
    for name, type_ in TYPES.items():
        value = _WRONG.get(type_.python)
        rule = "" if value is None else type_.refused(value) or ""
        rows.append([f"`{name}`", _cell(type_.described), _cell(rule)])
    reserved = [[f"`${{{name}}}`", _cell(what)] for name, what in RESERVED.items()]
    return _page(
        "example.toml",
        "```{include} ../../examples/README.md\n:start-line: 2\n```",
        "## Types of variables",
        _table(["type", "in TOML", "allowed values"], rows),
        "## Predefined names",
        _table(["name", "description"], reserved),
    )


def _aws_services() -> str:
    rows = [(one.title, one.acts or "nothing", one.records or "nothing") for one in SERVICES.values()]
    return _page(
        "AWS services in the embedded EC2",
        "Resources that are only recorded can be created and described, but have no effect. "
        "[AWS services](../explanation/aws-services.md) explains what this means for a test.",
        _table(
            ["service", "takes effect", "only recorded"], [*rows, ("other services of moto", "nothing", "everything")]
        ),
        f"These moto services are refused: {', '.join(REFUSED.values())}.",
    )


def _launches() -> str:
    names = ("RootDeviceName", "ImdsSupport", "BootMode")
    images = [
        [release.title, *(release.launch_attributes.get(name, "none") for name in names)]
        for release in CATALOGUE
        if release.architecture == "amd64" and "minimal" not in release.title
    ]
    refusals = [[_cell(one.request), f"`{one.code}`", f"<{one.source}>"] for one in Refusal]
    return _page(
        "Launches in the embedded EC2",
        "## Attributes of the vendors' AMIs",
        "AMIs inherit these from their source. With `ImdsSupport` v2.0, an instance requires a metadata token and has "
        "a hop limit of 2, unless its launch says otherwise. On arm64, the boot mode is always uefi.",
        _table(["system", *(f"`{name}`" for name in names)], images),
        "## Refused requests",
        "Besides unknown resources and malformed values, these get AWS's error. The kit's own image fits every "
        "instance type, and so does a stand-in for an AMI of an unknown architecture.",
        _table(["request", "error code", "source"], refusals),
    )


def _index() -> str:
    listed = "\n".join(f"examples/{name}" for name in EXAMPLES)
    return _page(
        "Reference",
        "These pages are generated from the code. They show the whole public API, which "
        "`nomad_testkit/public_api.toml` lists; any other name may change in any release.",
        "```{toctree}\n:maxdepth: 1\n\nfixtures\nsettings\nchecks\naudit\nfaults\noperations\nlinearizability\n"
        f"command-line\nmarkers\nobjects\nerrors\nexample-files\naws-services\nlaunches\n{listed}\n```",
    )


def _include(name: str) -> str:
    return f"```{{include}} ../../../examples/{name}/README.md\n```\n"


def _sizes() -> Any:
    from nomad_testkit.examples.roles import AgentCounts

    return AgentCounts(consul_servers=3, nomad_servers=3, nomad_clients=6)


def _constant_docstring(module: Any, constant: str) -> str:
    body = ast.parse(inspect.getsource(module)).body
    for statement, after in pairwise(body):
        named = isinstance(statement, ast.Assign) and ast.unparse(statement.targets[0]) == constant
        if named and isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant):
            return str(after.value.value)
    raise ValueError(f"{module.__name__}.{constant} has no docstring")


def _default(value: object, *, repeatable: bool) -> str:
    if repeatable or value is None:
        return ""
    if isinstance(value, bool):
        return "on" if value else "off"
    return f"`{value:g}`" if isinstance(value, float) else f"`{value}`"


def _docstring(module: Any) -> str:
    return inspect.cleandoc(module.__doc__ or "").split("\n\n")[0]


def _one_line(thing: Any) -> str:
    return _cell(" ".join(inspect.cleandoc(thing.__doc__ or "").split()).replace("``", "`"))


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|").replace("<", "&lt;").replace("*", "\\*")


def _page(title: str, *parts: str) -> str:
    return "\n\n".join([f"# {title}", *parts]) + "\n"


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _autodoc(directive: str, *options: str) -> str:
    return _rst(directive, *options)


def _rst(directive: str, *options: str) -> str:
    body = "\n".join([f".. {directive}", *(f"   {option}" for option in options)])
    return f"```{{eval-rst}}\n{body}\n```"
