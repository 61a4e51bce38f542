"""Scenarios judge by Nomad's own response, also where they call a method of a job or an allocation."""

from collections.abc import Iterator
from contextlib import contextmanager

from nomad_testkit.errors import AgentApiError, JobError


@contextmanager
def as_api_errors() -> Iterator[None]:
    """Raise the AgentApiError behind a JobError: its status decides the outcome, and acceptances hold its text."""
    try:
        yield
    except JobError as error:
        if isinstance(response := error.__cause__, AgentApiError):
            raise response from response.__cause__
        raise
