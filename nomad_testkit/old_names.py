"""Names of earlier releases. They work in every later one, with a DeprecationWarning that names their successors.

Only this module knows them: modules and names by old_names.txt, members of classes by bases of those classes.
CONTRIBUTING.md says how to rename something public.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Sequence
from functools import cache, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any, TypeVar

from nomad_testkit import errors

CallableT = TypeVar("CallableT", bound=Callable[..., Any])

_PACKAGE = __name__.partition(".")[0]
_LINES = Path(__file__).with_suffix(".txt").read_text().splitlines()
_PAIRS = [line.split() for line in _LINES if line and not line.startswith("#")]
MODULES = {old: new for old, new in _PAIRS if ":" not in old}
NAMES = {old.replace(":", "."): new for old, new in _PAIRS if ":" in old}
PUBLISHED_BELOW = {
    f"operations.{name}": f"scenarios.rollout.rehearsal:{name}" for name in ("Baseline", "rehearsal", "take_baseline")
}
"""Public names whose code is in a higher layer than their module. They are current, and do not warn."""
NEED_NAMES = {"terraform": "reapply"}
"""Needs that were named after a provisioner. They do not warn, since they stand in markers."""


def deprecated(old: str, new: str) -> None:
    """Warn the caller's caller that a name is old. One filter, ``ignore:nomad_testkit``, is for all these warnings."""
    warnings.warn(f"{_PACKAGE}: {old} is deprecated, use {new}", DeprecationWarning, stacklevel=3)


@cache
def warn_of_input(file: Path, text: str) -> None:
    """Do as `warn_of_mistake`, once."""
    warn_of_mistake(file, text)


def warn_of_mistake(file: Path, text: str) -> None:
    """Warn of a probable mistake in a user's file that releases accept; ``-W error`` does not make it an error."""
    message = f"{_PACKAGE}: {text}"
    try:
        # Line 0 keeps Python from quoting the file, which may contain secrets.
        warnings.warn_explicit(message, UserWarning, str(file), 0)
    except UserWarning:
        warnings.showwarning(message, UserWarning, str(file), 0)


def provide_old_names(module: str, successor: ModuleType | None = None) -> None:
    """Let a module have its old names, and all names of its successor.

    Type checkers do not see them, as they would not see a typo either in a module with a ``__getattr__`` of its own.
    """

    def __getattr__(name: str) -> Any:
        old = f"{module}.{name}"
        short = old.removeprefix(f"{_PACKAGE}.")
        if (new := NAMES.get(short) or PUBLISHED_BELOW.get(short)) is None:
            if successor is not None and hasattr(successor, name):
                return getattr(successor, name)
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        if short in NAMES:
            deprecated(old, f"{_PACKAGE}.{new}")
        from pkgutil import resolve_name

        return resolve_name(f"{_PACKAGE}.{new}")

    sys.modules[module].__dict__["__getattr__"] = __getattr__


# It stands below this module, and so cannot ask for them itself.
provide_old_names(errors.__name__)


class MovedModules:
    """Finds and loads old modules. It comes first, since a checkout keeps old folders with their `__pycache__`."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return the spec of a module that has moved."""
        if not name.startswith(f"{_PACKAGE}.") or (new := _moved(name)) is None:
            return None
        place = Path(__file__).parents[1].joinpath(*name.split("."))
        if place.with_suffix(".py").exists() or (place / "__init__.py").exists():  # the name is in use again
            return None
        from importlib.util import find_spec

        try:
            exists = find_spec(new) is not None
        except ModuleNotFoundError:  # its parent is no package
            exists = False
        return ModuleSpec(name, self, is_package=True) if exists else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Leave it to Python."""

    def exec_module(self, module: ModuleType) -> None:
        """Let a module pass on what its successor has."""
        new = str(_moved(module.__name__))
        deprecated(module.__name__, new)
        provide_old_names(module.__name__, import_module(new))


def _moved(name: str) -> str | None:
    """Return the present name of an old module.

    >>> _moved("nomad_testkit.linearizability.checker")
    'nomad_testkit.faults.linearizability.checker'
    """
    package, _, module = name.partition(".")
    old = module
    while old and old not in MODULES:
        old = old.rpartition(".")[0]
    return f"{package}.{MODULES[old]}{module.removeprefix(old)}" if old else None


def find_moved_modules() -> None:
    """Let old modules be imported."""
    if not any(isinstance(finder, MovedModules) for finder in sys.meta_path):
        sys.meta_path.insert(0, MovedModules())


def renamed_arguments(**old: str) -> Callable[[CallableT], CallableT]:
    """Let a function or class take old names of its arguments, such as ``place="host"``."""

    def decorate(made: CallableT) -> CallableT:
        function: Callable[..., Any] = made.__init__ if isinstance(made, type) else made  # type: ignore[misc]

        @wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            for name in old.keys() & kwargs.keys():
                deprecated(f"{made.__name__}({name}=)", f"{old[name]}=")
                kwargs[old[name]] = kwargs.pop(name)
            return function(*args, **kwargs)

        if not isinstance(made, type):
            return call  # type: ignore[return-value]
        made.__init__ = call  # type: ignore[misc]
        return made

    return decorate


class OldAnswer:
    """Old members of `Answer`."""

    __slots__ = ()

    @property
    def place(self: Any) -> Any:
        """The host."""
        deprecated("Answer.place", "Answer.host")
        return self.host


class OldCluster:
    """Old members of `Cluster`."""

    @property
    def disturbances(self: Any) -> Any:
        """What this process has done to it."""
        deprecated("Cluster.disturbances", "Cluster.changes")
        return self.changes

    def obstacles(self: Any) -> Sequence[str]:
        """List the security group rules that its agents need and lack."""
        deprecated("Cluster.obstacles()", "Cluster.missing_rules()")
        rules: Sequence[str] = self.missing_rules()
        return rules


class OldConnectedSource:
    """Releases typed a connected cluster's source as a `Target`, and raised Lacking for what it does not have."""

    if not TYPE_CHECKING:

        def __getattr__(self, member):
            lacks = {"console": "no console", "network": "no VPC"}.get(member, "no EC2 API")
            raise errors.Lacking(f"expected a cluster that nomad_testkit deployed, found {self}: it has {lacks}")


class OldConsulClient:
    """Old members of `ConsulClient`."""

    def consistent_key(self: Any, key: str) -> tuple[bytes, int] | None:
        """Read a key's value and the index of its last change from a leader that has confirmed that it leads."""
        deprecated("ConsulClient.consistent_key(key)", 'read_key(key, "consistent")')
        pair: tuple[bytes, int] | None = self.read_key(key, "consistent")
        return pair


class OldDone:
    """Old members of `Done`, a fault that is over."""

    __slots__ = ()

    def facts(self: Any) -> dict[str, Any]:
        """Return its fields."""
        from dataclasses import asdict

        deprecated("Done.facts()", "dataclasses.asdict(done)")
        return asdict(self)


class OldHost:
    """Old members of `Host`."""

    def hide(self, text: str) -> str:
        """Mask the secrets in a text."""
        from nomad_testkit.redaction import hide_known

        deprecated("Host.hide(text)", "nomad_testkit.redaction.hide_known(text)")
        return hide_known(text)


class OldJob:
    """Old members of `Job`."""

    @property
    def datacenters(self: Any) -> tuple[str, ...]:
        """The datacenters that the job names."""
        deprecated("Job.datacenters", 'Job.spec["Datacenters"]')
        return tuple(self.spec.get("Datacenters") or ())


class OldNomadClient:
    """Old members of `NomadClient`."""

    def agent_health(self: Any) -> dict[str, Any]:
        """Return whether the agent can work (GET /v1/agent/health)."""
        deprecated("NomadClient.agent_health()", 'get("/v1/agent/health")')
        return dict(self._session.get_json("/v1/agent/health", accept=(500,)))

    def allocation(self: Any, alloc_id: str) -> dict[str, Any]:
        """Return an allocation (GET /v1/allocation/:id)."""
        deprecated("NomadClient.allocation(id)", 'get(f"/v1/allocation/{id}")')
        return dict(self.get(f"/v1/allocation/{alloc_id}"))

    def regions(self: Any) -> list[str]:
        """List the regions (GET /v1/regions)."""
        deprecated("NomadClient.regions()", 'get("/v1/regions")')
        return list(self.get("/v1/regions"))
