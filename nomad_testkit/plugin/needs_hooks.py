"""The marker `nomad_needs`: skip a test whose cluster lacks what it needs."""

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.errors import TestkitError, UsageError, errors_as
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.planning import PLANNED, subject_of
from nomad_testkit.plugin.session import SETTINGS
from nomad_testkit.settings import Settings

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster

MARKER = "nomad_needs"
_CLUSTER = "nomad_cluster"
_ONLY_FOR_TERRAFORM = Path(__file__).parents[1] / "suite" / "test_terraform.py"


@pytest.fixture
def _nomad_needs(request: pytest.FixtureRequest, nomad_cluster: Cluster) -> None:
    from nomad_testkit.cluster.needs import unmet

    if missing := unmet(nomad_cluster, *_needs_of(request.node)):
        raise pytest.skip.Exception(f"needs {missing}", _use_item_location=True)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Check the needs of each marked test before any fixture that uses the cluster, and that may fail without them.

    An autouse fixture would come after all fixtures of a wider scope.
    """
    if moot := [item for item in items if item.path == _ONLY_FOR_TERRAFORM and _has_no_terraform(item)]:
        # A skip would tell every user of an example.toml about a test that can never apply to it.
        config.hook.pytest_deselected(items=moot)
        for item in moot:
            config.stash.get(PLANNED, {}).pop(subject_of(item), None)
        items[:] = [item for item in items if item not in moot]
    for item in items:
        if isinstance(item, pytest.Function) and item.get_closest_marker(MARKER):
            names = list(item.fixturenames)
            users = (index for index, name in enumerate(names) if _CLUSTER in topologies.taken_by(item, [name]))
            first = next(users, len(names))
            item.fixturenames = [*names[:first], "_nomad_needs", *names[first:]]


def check_markers(items: list[pytest.Item]) -> None:
    """Raise UsageError for a marker with an unknown need, or on a test without a cluster."""
    for item in items:
        if not isinstance(item, pytest.Function) or not (marks := list(item.iter_markers(MARKER))):
            continue
        from nomad_testkit.cluster.needs import check_needs

        with errors_as(UsageError, f"{item.nodeid}: the marker {MARKER}", UsageError):
            if any(mark.kwargs or not mark.args for mark in marks):
                raise UsageError(f'expected only names of needs, such as {MARKER}("consul", "shell")')
            check_needs(*_needs_of(item))
            if not topologies.uses(item, _CLUSTER):
                raise UsageError(f"expected a test that uses the fixture {_CLUSTER}")


def _has_no_terraform(item: pytest.Item) -> bool:
    """Return whether the settings show that a test's cluster is not Terraform's; the user's fixtures may hide it."""
    settings = item.config.stash[SETTINGS]
    if not isinstance(settings, Settings):
        return False
    if settings.attach:
        from nomad_testkit.plugin.attaching import attached_run
        from nomad_testkit.provision.terraform.secrets import FOLDER

        try:
            return not (attached_run(settings).folder / FOLDER).exists()
        except TestkitError:  # reported after the collection
            return False
    definitions = item._fixtureinfo.name2fixturedefs  # type: ignore[attr-defined]
    chosen = [
        definitions[name][-1].func for name in (_CLUSTER, "nomad_example", "nomad_settings") if name in definitions
    ]
    if not all(function.__module__.startswith("nomad_testkit.") for function in chosen):
        return False
    if not (settings.example and Path(settings.example).is_dir()):
        return True
    from nomad_testkit.provision.terraform.config.module_tree import source_files

    return not source_files(Path(settings.example))


def _needs_of(item: pytest.Item) -> list[str]:
    return [need for mark in item.iter_markers(MARKER) for need in mark.args]
