"""List what a release lets its users write, a line each: names with their arguments, commands, settings, fixtures.

Run it with the Python of an environment that has the release, and redirect what it prints to
``tests/releases/N/surface.txt``.
"""

import importlib
import inspect
import re
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import click

WORKLOAD = ("Workload", "writing")
MODULES: dict[str, tuple[str, ...]] = {
    "nomad_testkit": (),
    "nomad_testkit.audit": (),
    "nomad_testkit.checks": (),
    "nomad_testkit.checks.healing": (),
    "nomad_testkit.cluster.check": (),
    "nomad_testkit.cluster.clients": ("ConsulClient", "NomadClient"),
    "nomad_testkit.cluster.host": ("UnitState",),
    "nomad_testkit.cluster.http": (),
    "nomad_testkit.jobs.probes": (),
    "nomad_testkit.cluster.steps": (),
    "nomad_testkit.cluster.timeline": ("HostTimeline",),
    "nomad_testkit.errors": (),
    "nomad_testkit.faults": (),
    "nomad_testkit.faults.linearizability": (),
    "nomad_testkit.faults.workload": WORKLOAD,
    "nomad_testkit.modules.bundle": (),
    "nomad_testkit.operations": (),
    "nomad_testkit.operations.vault": (),
    "nomad_testkit.ssh": ("CommandResult",),
    "nomad_testkit.targets": ("Target",),
    "nomad_testkit.targets.embedded.registry": ("Registry",),
    "nomad_testkit.wait": (),
    # in release 0.1
    "nomad_testkit.bundle": (),
    "nomad_testkit.checks.base": (),
    "nomad_testkit.clients": (),
    "nomad_testkit.lifecycle": ("deployed",),
    "nomad_testkit.linearizability": (),
    "nomad_testkit.timeline": (),
    "nomad_testkit.workload": WORKLOAD,
}
"""The modules that the documentation imports from; with the names that are meant for users, if not all are."""
_BUILT_IN = {"add_note", "args", "with_traceback"}


def lines() -> Iterator[str]:
    """Yield the whole surface of the installed release."""
    for name in MODULES:
        try:
            module = importlib.import_module(name)
        except ImportError:
            continue
        if module.__name__ == name:  # and not an old name of a module
            yield from _names(module)
    yield from commands()
    yield from plugin()


def _names(module: ModuleType) -> Iterator[str]:
    own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
    for name in sorted(MODULES[module.__name__] or getattr(module, "__all__", own)):
        if name.startswith("_"):
            continue
        value = getattr(module, name)
        yield f"{module.__name__}.{name}{arguments(value) if callable(value) else ''}"
        if not inspect.isclass(value):
            continue
        fields = {field for parent in value.__mro__ for field in getattr(parent, "__annotations__", {})}
        for member in sorted({*dir(value), *fields} - _BUILT_IN):
            if not member.startswith("_"):
                found = getattr(value, member, None)
                shown = arguments(found) if inspect.isroutine(found) else ""
                yield f"{module.__name__}.{name}.{member}{shown}"


def arguments(function: Any) -> str:
    """Return the names of a function's arguments and which have a default, as Python writes them."""
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except (TypeError, ValueError):
        return ""
    plain = [
        one.replace(annotation=one.empty, default=one.default if one.default is one.empty else ...)
        for one in signature.parameters.values()
    ]
    text = str(signature.replace(parameters=plain, return_annotation=signature.empty))
    return text.replace("=Ellipsis", "=...")


def commands() -> Iterator[str]:
    """Yield every command with each of its options and arguments."""
    from nomad_testkit.cli import main

    def below(command: click.Command, path: str, parent: click.Context | None) -> Iterator[str]:
        with click.Context(command, info_name=path, parent=parent) as context:
            yield path
            for parameter in command.get_params(context):
                if isinstance(parameter, click.Option):
                    yield from (f"{path} {one}" for one in (*parameter.opts, *parameter.secondary_opts))
            if isinstance(command, click.Group):
                for name in command.list_commands(context):
                    if (found := command.get_command(context, name)) is not None:
                        yield from below(found, f"{path} {name}", context)

    yield from sorted(below(main, "nomad-testkit", None))


def plugin() -> Iterator[str]:
    """Yield the settings by all their names, the fixtures and the markers."""
    from nomad_testkit.settings import table

    for setting in table():
        yield f"setting {setting.option} {setting.key} {setting.variable}"
    for home in ("nomad_testkit.plugin.fixtures", "nomad_testkit.fixtures"):
        try:
            fixtures = importlib.import_module(home)
        except ImportError:
            continue
        text = inspect.getsource(fixtures)
        yield from sorted(f"fixture {name}" for name in re.findall(r"@pytest\.fixture.*\ndef (\w+)", text))
        break
    yield from sorted(f"marker {name}" for name in importlib.import_module("nomad_testkit.plugin")._MARKERS)


if __name__ == "__main__":
    print(*lines(), sep="\n")
