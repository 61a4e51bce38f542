"""Clusters for the command line: their hosts are instances of moto's account, which have no agents to ask."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from support.fakes.account_run import AccountTarget
from support.fakes.made_nights import Nights, made_nights

from nomad_testkit.cli import status
from nomad_testkit.cluster.state import state_of


@pytest.fixture(autouse=True)
def no_agents(account: AccountTarget, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(status, "state_of", partial(state_of, within=0.0))


@pytest.fixture
def nights(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Nights]:
    with made_nights(monkeypatch, tmp_path) as made:
        yield made
