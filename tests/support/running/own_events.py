"""A fixture for the directories whose tests have fakes in place of clusters."""

from collections.abc import Iterator

import pytest

from nomad_testkit import events, substitutions


@pytest.fixture(scope="module", autouse=True)
def hidden_from_the_plugin() -> Iterator[None]:
    """Keep this session's own plugin from taking the tests' fakes for clusters to report on.

    It listens as soon as any selected test has a cluster's fixture, and would wait 10 s for each fake host's SSH.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(events, "_listeners", [])
        patch.setattr(substitutions, "_collecting", {})
        yield
