"""Errors that boto3's clients raise once botocore has given up: an API that refuses, throttles or does not answer."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from botocore.exceptions import ClientError

Client = Callable[[str], Any]

SERVICES = ("ec2", "autoscaling", "iam")
REFUSED = ("UnauthorizedOperation", "not you")
THROTTLED = ("RequestLimitExceeded", "Request limit exceeded.")


def refusal(code: str, message: str, operation: str = "Any") -> ClientError:
    """Return the error that boto3 raises for this answer of AWS."""
    return ClientError({"Error": {"Code": code, "Message": message}}, operation)


@contextmanager
def faults(client: Client, strike: Callable[[str, bool], Exception | None]) -> Iterator[None]:
    """Make calls fail, including those of paginators, as if botocore had given up.

    `strike` gets the operation, such as ``TerminateInstances``, and returns the error or None. It is called before the
    request, and again after AWS has carried it out, when only a lost answer makes sense.
    """

    def before(model: Any, **_: Any) -> None:
        if (error := strike(model.name, False)) is not None:
            raise error

    def after(model: Any, **_: Any) -> None:
        if (error := strike(model.name, True)) is not None:
            raise error

    registered = [(client(service).meta.events, service) for service in SERVICES]
    for events, service in registered:
        events.register(f"before-call.{service}", before)
        events.register(f"after-call.{service}", after)
    try:
        yield
    finally:
        for events, service in registered:
            events.unregister(f"before-call.{service}", before)
            events.unregister(f"after-call.{service}", after)


class Failing:
    """Fails the first calls of each operation, or of one, with an error each; `calls` counts them all."""

    def __init__(self, *errors: Exception, only: str = "", carried_out: bool = False) -> None:
        self.errors, self.only, self.carried_out = errors, only, carried_out
        self.calls: dict[str, int] = {}

    def __call__(self, operation: str, carried_out: bool) -> Exception | None:
        if carried_out is not self.carried_out or self.only not in ("", operation):
            return None
        count = self.calls[operation] = self.calls.get(operation, 0) + 1
        return self.errors[count - 1] if count <= len(self.errors) else None
