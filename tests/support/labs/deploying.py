"""Helpers for tests that deploy clusters of their own."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Protocol

from nomad_testkit import Cluster, Example
from nomad_testkit.runs.run import Run
from support.resources import resources

Deploy = Callable[..., AbstractContextManager[Cluster]]
Variant = Callable[..., Example]


class Account(Protocol):
    """A target, or an embedded EC2."""

    def client(self, service: Any) -> Any:
        """Return a boto3 client."""


def everything(account: Account) -> dict[str, list[str]]:
    """List everything in an account of the kinds that runs and Packer create, with any tag."""
    found = {kind: sorted(these) for kind, these in resources(_administrator(account)).items()}
    return found | {"runs": sorted(run.run_id for run in Run.every())}


def left_of(run_id: str, account: Account) -> list[str]:
    """List the resources of an account that contain a run's id, in a tag or a name."""
    found = resources(_administrator(account)).items()
    return [f"{kind} {name}" for kind, these in found for name, one in these.items() if run_id in str(one)]


def _administrator(account: Account) -> Callable[[str], Any]:
    """Return a factory of clients with all permissions; a target's own clients may do only what the kit does."""
    return getattr(account, "ec2", account).client
