"""The environment of an AWS user with fake credentials, without the credentials of the person who runs the tests."""

import os
from pathlib import Path

import pytest

from nomad_testkit.settings import Settings

ACCOUNT, REGION, AMI = "123456789012", "us-east-1", "ami-0123456789abcdef0"
SOURCE = "203.0.113.7/32"


def be_a_user(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    """Set a user's access key in the environment; tests can write profiles to ``config`` in the folder."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "AKIAIOSFODNN7EXAMPLE")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "nobodys")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(folder / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(folder / "credentials"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(folder / "state"))


def settings_for(url: str, **options: str | None) -> Settings:
    """Load settings for the target `aws` at an endpoint."""
    usual = {"target": "aws", "region": REGION, "aws_account": ACCOUNT, "aws_source_cidr": SOURCE, "ami": AMI}
    given: dict[str, str | None] = {**usual, "aws_endpoint_url": url, **options}
    return Settings.load(options={f"nomad_{name}": value for name, value in given.items()})
