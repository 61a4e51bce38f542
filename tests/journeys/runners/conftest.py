"""The lab in which act and gitlab-ci-local run the workflows."""

from pathlib import Path

import pytest
from support.labs.ci_runners import Lab, get_runners
from support.labs.workflows import write_program


@pytest.fixture(scope="session")
def runners() -> Path:
    return get_runners()


@pytest.fixture
def lab(tmp_path: Path, runners: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    # With this machine's Terraform, the workflows would download that version.
    write_program(tmp_path / "tofu", "#!/bin/sh\necho OpenTofu v1.11.5\n")
    monkeypatch.setenv("NOMAD_TESTKIT_TERRAFORM", str(tmp_path / "tofu"))
    return Lab(tmp_path, runners)
