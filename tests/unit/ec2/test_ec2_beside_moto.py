"""The embedded EC2 replaces classes of moto for the whole process, in which a plain mock must still work."""

import importlib

import pytest
from support.fakes.moto_account import moto_account


def test_a_plain_mock_stores_a_parameter(monkeypatch: pytest.MonkeyPatch) -> None:
    importlib.import_module("nomad_testkit.ec2.api.ssm")
    with moto_account(monkeypatch) as client:
        ssm = client("ssm")
        ssm.put_parameter(Name="colour", Type="String", Value="red")
        assert ssm.get_parameter(Name="colour")["Parameter"]["Value"] == "red"
