"""Every place that takes a duration takes the same forms."""

from pathlib import Path

import click
import pytest

from nomad_testkit.cli import main
from nomad_testkit.errors import ExampleError, SettingsError
from nomad_testkit.examples.tables import read_table
from nomad_testkit.modules.cluster_tables import LifecycleHook
from nomad_testkit.modules.nomad_cluster import NomadCluster
from nomad_testkit.settings import Settings, table

FORMS = pytest.mark.parametrize("text", ["43200", "43200.0", "43200s", "720m", "11h60m", "0.5d", "43200000ms"])
SECONDS = 43200
OPTIONS = [
    "check --within",
    "job run --timeout",
    "logs --since",
    "events --since",
    "sweep --wait",
    "sweep --older-than",
    "nightly --culprit-time",
    "ami bisect --time-limit",
]


@FORMS
def test_settings_take_every_form(text: str) -> None:
    durations = [setting for setting in table() if setting.metavar == "DURATION"]
    assert len(durations) >= 6
    for one in durations:
        for level in ({"options": {one.key: text}}, {"environ": {one.variable: text}}, {"ini": {one.key: text}}):
            assert getattr(Settings.load(**level), one.name) == SECONDS  # type: ignore[arg-type]


@FORMS
def test_options_take_every_form(text: str) -> None:
    for line in OPTIONS:
        *path, name = line.split()
        command: click.Command = main
        for word in path:
            assert isinstance(command, click.Group)
            command = command.commands[word]
        option = next(one for one in command.params if name in one.opts)
        assert option.process_value(click.Context(command), text) == SECONDS, line


@FORMS
def test_an_example_takes_every_form(text: str) -> None:
    required: dict[str, object] = {"cluster_name": "a", "instance_type": "t3.micro", "allowed_inbound_cidr_blocks": []}
    required |= {"min_size": 1, "max_size": 1, "desired_capacity": 1}
    inputs = {**required, "health_check_grace_period": text, "wait_for_capacity_timeout": text}
    module = read_table(Path("example.toml"), "inputs", NomadCluster, inputs)
    assert (module.health_check_grace_period, module.capacity_seconds) == (SECONDS, SECONDS)


def test_an_example_refuses_a_fraction_where_aws_takes_whole_seconds() -> None:
    hook = {"name": "drain", "lifecycle_transition": "", "heartbeat_timeout": "1.5s"}
    with pytest.raises(ExampleError, match=r"hook\.heartbeat_timeout: .* expected a duration in whole seconds"):
        read_table(Path("example.toml"), "hook", LifecycleHook, hook)


@pytest.mark.parametrize("text", ["0s", "-5m", "m", "5 m", "5M", "1h30", "1e999", "\u0663m"])
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(SettingsError, match="expected a duration above 0"):
        Settings.load(options={"nomad_timeout": text})


def test_a_budget_is_not_a_duration() -> None:
    with pytest.raises(SettingsError, match="expected a sum in US dollars"):
        Settings.load(options={"nomad_aws_budget": "5m"})
