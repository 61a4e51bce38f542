"""Find the cluster that each test needs by its marks, and sort tests so that each cluster is deployed once.

Nothing here imports pytest: its items are passed in.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from types import CodeType
from typing import TYPE_CHECKING, Any

from nomad_testkit.bundled_suites import module_named
from nomad_testkit.errors import UsageError

if TYPE_CHECKING:
    from nomad_testkit.examples.example import Example

TOPOLOGIES: Mapping[str, str] = {
    "colocated": "nomad-consul-colocated-cluster",
    "separate": "nomad-consul-separate-cluster",
    "encrypted": "nomad-consul-encrypted-cluster",
}
"""The bundled example of each topology; a topology's name is also a marker."""
DEFAULT = "colocated"
"""The topology of tests without a mark, except in a night."""
CONNECTED = "connected"
"""The mark of tests for a cluster that `nomad-testkit connect` found, which no example describes."""
MARKER = "nomad_topology"


def of_night(config: Any) -> str | None:
    """Return the topology of a night's cluster; None in any other session."""
    return next((suite for suite in config.option.nomad_planned if suite in TOPOLOGIES), None)


def unmarked(config: Any) -> str:
    """Return the topology of tests without a mark. In a night they share the cluster of the marked ones."""
    return of_night(config) or DEFAULT


def bundled_module(path: Path) -> str:
    """Return the name of the bundled suite's module at a path, such as ``test_faults``; empty for any other file."""
    return path.stem if path.parts[-3:-1] == ("nomad_testkit", "suite") else ""


def disruption(item: Any) -> int:
    """Return 0 for a test that leaves the session's cluster running; the others run later, the higher the number."""
    return module_named(bundled_module(item.path)).disruption


def asked_for(node: Any, *, connected: bool = False) -> tuple[str, ...]:
    """Return the topologies of a test's marks. Raise UsageError for an unknown one.

    A test that also fits a connected cluster is for that alone if `connected` is true, and otherwise for the others.
    """
    marker, known = node.get_closest_marker(MARKER), (*TOPOLOGIES, CONNECTED)
    if marker is None:
        asked = tuple(name for name in known if node.get_closest_marker(name) is not None)
    else:
        if not marker.args or (unknown := [name for name in marker.args if name not in known]):
            found = ", ".join(map(repr, unknown)) if marker.args else "none"
            raise UsageError(f"{node.nodeid}: the marker {MARKER} has {found}; expected any of {', '.join(known)}")
        asked = tuple(dict.fromkeys(marker.args))
    if CONNECTED not in asked:
        return asked
    return (CONNECTED,) if connected else tuple(name for name in asked if name != CONNECTED) or asked


def is_selected_by_topology(node: Any) -> bool:
    """Return whether `-m colocated` and its like select a test: not one that breaks or changes a cluster."""
    return not any(node.get_closest_marker(name) for name in ("faults", "operations", "rollout"))


def taken_by(item: Any, fixtures: Iterable[str]) -> set[str]:
    """Return some fixtures of a test, and those that they take, directly or through others."""
    known = item._fixtureinfo.name2fixturedefs
    names, new = set[str](), set(fixtures)
    while new:
        names |= new
        new = {name for taken in new for fixture in known.get(taken, ())[-1:] for name in fixture.argnames} - names
    return names


def uses(item: Any, *fixtures: str) -> bool:
    """Return whether a test takes any of these fixtures, or may get one by `getfixturevalue`.

    It may if its code, or the code of a fixture that it takes, contains the fixture's name as a string.
    """
    taken = getattr(item, "fixturenames", ())
    if any(name in taken for name in fixtures):
        return True
    if "request" not in taken:
        return False
    info = getattr(item, "_fixtureinfo", None)
    chosen = [definitions[-1].func for definitions in info.name2fixturedefs.values() if definitions] if info else []
    codes = [getattr(function, "__code__", None) for function in (getattr(item, "function", None), *chosen)]
    return any(name in _texts(code) for code in codes if code is not None for name in fixtures)


def _texts(code: CodeType) -> Iterator[str]:
    """Yield the string constants of a function's code, including nested functions."""
    for constant in code.co_consts:
        if isinstance(constant, str):
            yield constant
        elif isinstance(constant, CodeType):
            yield from _texts(constant)


def used_by(item: Any) -> str | None:
    """Return the topology of the cluster that a test uses, or None if it uses none."""
    params = item.callspec.params if hasattr(item, "callspec") else {}
    late = MARKER in params and "request" in item.fixturenames
    if not (late or uses(item, "nomad_cluster")):
        return None
    return params.get(MARKER) or unmarked(item.config)


def sort_by_cluster(items: list[Any], variant_of: Callable[[Any], str]) -> dict[Any, str]:
    """Sort tests by topology, and then by variant. Return the name of the cluster of each test that uses one."""
    clusters = {item: (topology, variant_of(item)) for item in items if (topology := used_by(item))}
    used = sorted(dict.fromkeys(clusters.values()), key=lambda cluster: (*TOPOLOGIES, CONNECTED).index(cluster[0]))
    if len(used) > 1:
        items.sort(key=lambda item: used.index(clusters[item]) if item in clusters else 0)
    return {item: "-".join(filter(None, cluster)) for item, cluster in clusters.items()}


def groups(items: list[Any]) -> dict[int, str]:
    """Return the group of each test that is marked ``xdist_group``, by the test's index.

    If the bundled suite restarts agents or hosts, all tests with a cluster are one group: none may use it meanwhile.
    """
    group_of: dict[int, str] = {}
    reboots = any(map(disruption, items))
    for index, item in enumerate(items):
        marks = item.iter_markers("xdist_group")
        names = {str(mark.args[0] if mark.args else mark.kwargs.get("name", "default")) for mark in marks}
        if reboots and used_by(item):
            names = {"reboot"}
        if names:
            group_of[index] = "_".join(sorted(names))
    return group_of


def mark_for(example: Example) -> str:
    """Return the mark of the tests that suit an example: ``colocated`` also without Consul, or if servers overlap."""
    return DEFAULT if example.roles.topology in ("nomad", "mixed") else example.roles.topology


def refuse_another(example: Example, asked: tuple[str, ...], topology: str) -> None:
    """Raise UsageError if the example has another topology than the test's marks ask for."""
    if not asked:
        return
    if topology == "encrypted":
        if lacking := example.security.lacking:
            raise UsageError(
                f"{example.file}: security: found no {', '.join(lacking)}; tests marked encrypted need tls, "
                "gossip_encryption and acl to be true"
            )
        return
    if (found := mark_for(example)) == topology or not example.knows_roles:
        return
    roles = example.roles
    consul, nomad = (", ".join(groups) or "no group" for groups in (roles.consul_servers, roles.nomad_servers))
    raise UsageError(
        f"{example.file}: found a {roles.topology} cluster (Consul servers in {consul}, Nomad servers in {nomad}), "
        f"expected a {topology} one for tests marked {topology}. Run with -m {found}, or let the fixture nomad_example "
        "take nomad_topology and return an example for each"
    )
