"""Find options that a fixture overridden in conftest.py ignores; the run would test something else than they say."""

import re
import warnings
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import ExampleError
from nomad_testkit.settings import AGENTS, EC2_OPTIONS, Settings

if TYPE_CHECKING:
    import pytest

WATCHED = (
    "nomad_settings",
    "nomad_example",
    "nomad_target",
    "nomad_cluster",
    "nomad_ami",
    "nomad_template",
    "nomad_fault_seed",
)
_FOR_THIS_RUN = ("option", "environment variable")
"""Sources of settings that the user chose for this run. A conftest.py may override those of an ini file."""
_APPLIED_BY = {
    "nomad_target": re.compile("|".join(("aws_.*", *EC2_OPTIONS, *AGENTS))),
    "nomad_cluster": re.compile(r"keep|timeout"),
}
"""The settings that a fixture applies without a trace in its value."""


def warn(config: pytest.Config, nodeid: str, location: tuple[str, int], text: str, kind: type[Warning]) -> None:
    """Add a warning to pytest's summary, also that of xdist's controller; ``-W error`` does not make it an error."""
    file, line = location
    warning = warnings.WarningMessage(kind(text), kind, file, line)
    arguments = {"warning_message": warning, "when": "runtest", "nodeid": nodeid, "location": None}
    config.hook.pytest_warning_recorded.call_historic(kwargs=arguments)


def ignored_template(value: Any, asked: Path | None, where: str) -> str | None:
    """Return an error if an overridden `nomad_template` ignores the option, or else None."""
    if not asked or (value is not None and Path(value).resolve() == asked.resolve()):
        return None
    found = f"option --nomad-template: asked for {asked}, but nomad_template, overridden at {where}, gives {value}"
    return f"{found}\n{_remedy('nomad_template')}"


def _remedy(fixture: str) -> str:
    return f"Leave the option out, or let {fixture} take the original {fixture} as an argument and change that."


def ignored_options(fixture: str, value: Any, settings: Settings, where: str, arguments: Collection[str]) -> str | None:
    """Return which options an overridden fixture ignores, or None if it honours all.

    `where` is the place of the override, and `arguments` are the fixtures that it takes, directly or through others.
    With the original fixture or `nomad_settings` among them, it can honour what its value does not show.
    """
    chosen = {name: source for name, source in settings.sources.items() if source.startswith(_FOR_THIS_RUN)}
    wrong = [
        f"{chosen[name]}: asked for {asked}, but {fixture}, overridden at {where}, gives {found}"
        for name, asked, found in _without_secrets(_differing(fixture, value, settings), settings)
        if name in chosen
    ]
    if fixture in _APPLIED_BY and not {fixture, "nomad_settings", "pytestconfig", "request"} & set(arguments):
        wrong += [
            f"{source}: {fixture}, overridden at {where}, ignores it"
            for name, source in chosen.items()
            if _APPLIED_BY[fixture].fullmatch(name.partition(" ")[0])
        ]
    if not wrong:
        return None
    return "\n".join([*wrong, _remedy(fixture)])


def _without_secrets(
    differences: Iterator[tuple[str, object, object]], settings: Settings
) -> Iterator[tuple[str, object, object]]:
    for name, asked, found in differences:
        setting, _, key = name.partition(" ")
        secret = setting == "var" and settings.is_secret(key)
        yield (name, "a sensitive value", "another") if secret else (name, asked, found)


def _differing(fixture: str, value: Any, settings: Settings) -> Iterator[tuple[str, object, object]]:
    """Yield the name of each setting that the fixture's value contradicts, with the expected and the found value."""
    if fixture == "nomad_settings":
        for name in settings.sources:
            setting, _, key = name.partition(" ")
            asked, found = getattr(settings, setting), getattr(value, setting)
            if key:
                asked, found = asked[key], found.get(key)
            if asked != found:
                yield name, asked, found
    elif fixture == "nomad_example":
        yield from _of_example(value, settings)
    elif fixture == "nomad_target":
        for name in ("target", "region"):
            found = getattr(value, "name" if name == "target" else name, None)
            if found not in (None, getattr(settings, name)):
                yield name, getattr(settings, name), found
    elif fixture == "nomad_cluster":
        yield from _of_cluster(value, settings)
    else:
        name = fixture.removeprefix("nomad_")
        if value != (asked := getattr(settings, name)):
            yield name, asked, value


def _of_example(example: Any, settings: Settings) -> Iterator[tuple[str, object, object]]:
    from nomad_testkit.examples.example import Example

    if settings.example is None or settings.attach or not isinstance(example, Example):
        return
    asked = Example.load(settings.example).folder
    if example.folder.resolve() != asked.resolve():
        yield "example", settings.example, example.folder


def _of_cluster(cluster: Any, settings: Settings) -> Iterator[tuple[str, object, object]]:
    from nomad_testkit.cluster.cluster import Cluster

    if not isinstance(cluster, Cluster):
        return
    if settings.attach:
        from nomad_testkit.plugin.attaching import attached_run

        if (asked := attached_run(settings)).run_id != cluster.run_id:
            yield "attach", asked, cluster.run_id
        return
    from nomad_testkit.examples.example import Example

    if isinstance(cluster.example, Example):
        yield from _of_example(cluster.example, settings)
        for name, text in settings.var.items():
            found = cluster.example.variables.get(name)
            if found is not None and (declared := cluster.example.declarations.get(name)):
                with suppress(ExampleError):
                    if found == declared.checked(cluster.example.file, declared.read(text)):
                        continue
                yield f"var {name}", text, found
    images = {host.instance.image_id for host in cluster.hosts}
    if settings.ami and images and images.isdisjoint((settings.ami, settings.from_ami)):
        yield "ami", settings.ami, ", ".join(sorted(images))
    for name, hosts in (("servers", cluster.nomad_servers), ("clients", cluster.nomad_clients)):
        size = getattr(settings, name)
        if size is not None and len(hosts) != size:
            yield name, size, f"{len(hosts)} {name}"
