"""Give tests separate clusters if they override the cluster's inputs differently.

pytest keeps a session's fixture even if a later test resolves one of its arguments to another fixture, as when two
directories each override `nomad_example`. A *variant* names the overrides that a test's fixture is built from.
"""

import hashlib
import inspect
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pytest

from nomad_testkit.plugin.session import CURRENT_TEST

_SHARED = ("nomad_cluster", "nomad_example", "nomad_target", "nomad_ami", "nomad_ami_host", "nomad_registry")
"""The fixtures that are set up again, with their inputs, when a test has another variant."""
_CLUSTER_INPUTS = ("nomad_settings", "nomad_topology", "nomad_example", "nomad_target")
_Definition = pytest.FixtureDef[Any]
_BUILT = pytest.StashKey[dict[_Definition, tuple[str, Any]]]()
"""The variant and the request of each fixture that has been set up for the session."""


def variant_of(item: pytest.Item, *fixtures: str) -> str:
    """Return a key for the user's fixtures among these and their inputs; empty without any. All workers agree on it."""
    functions = [definition.func for definition in _definitions(item, fixtures)]
    places = sorted({_place(function) for function in functions if not is_bundled(function)})
    return hashlib.sha256(" ".join(places).encode()).hexdigest()[:8] if places else ""


def cluster_variant(item: pytest.Item) -> str:
    """Return the variant of the session's cluster that a test gets."""
    return variant_of(item, *_CLUSTER_INPUTS)


def current_variant(config: pytest.Config, *fixtures: str) -> str:
    """Return the variant for the test that is being set up; by default, that of its cluster."""
    return variant_of(config.stash[CURRENT_TEST], *(fixtures or _CLUSTER_INPUTS))


def is_bundled(function: Callable[..., object]) -> bool:
    """Return whether a fixture is the plugin's, or that of a bundled suite."""
    return function.__module__.startswith("nomad_testkit.")


def note_built(definition: _Definition, request: Any) -> None:
    """Remember from which fixtures a session's fixture is built."""
    if definition.scope == "session":
        built = request.config.stash.setdefault(_BUILT, {})
        built[definition] = (_variant_of_inputs(request._pyfuncitem, definition), request)


def finish_other_variants(item: pytest.Item, uses: Callable[[str], bool]) -> None:
    """Tear down the shared fixtures that this test would build from other inputs, as pytest does for a parameter."""
    built = item.config.stash.get(_BUILT, {})
    for definition in _definitions(item, [name for name in _SHARED if built and uses(name)]):
        if definition in built and definition.cached_result is not None:
            variant, request = built[definition]
            if variant != _variant_of_inputs(item, definition):
                definition.finish(request)


def _variant_of_inputs(item: pytest.Item, definition: _Definition) -> str:
    return variant_of(item, *(name for name in definition.argnames if name != definition.argname))


def _definitions(item: pytest.Item, fixtures: Sequence[str]) -> Iterator[_Definition]:
    """Yield the definitions that a test gets for some fixtures, and for all that these take."""
    info: Any = getattr(item, "_fixtureinfo", None)
    known = info.name2fixturedefs if info else {}
    todo, seen = list(fixtures), set(fixtures)
    while todo:
        name = todo.pop(0)
        # A test that calls `getfixturevalue` does not list the fixture.
        for definition in reversed(known.get(name) or item.session._fixturemanager.getfixturedefs(name, item) or ()):
            yield definition
            todo += [taken for taken in definition.argnames if taken not in seen]
            seen.update(definition.argnames)
            if name not in definition.argnames:  # it does not extend the one that it overrides
                break


def _place(function: Callable[..., object]) -> str:
    """Identify a fixture by its code, since several modules may import the same one."""
    function = inspect.unwrap(function)
    code = getattr(function, "__code__", None)
    return f"{code.co_filename}:{code.co_firstlineno}" if code else function.__module__
