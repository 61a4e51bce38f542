"""The kit itself in the jobs of both runners, for a project in a subdirectory."""

import shlex
import sys
from pathlib import Path

import pytest
from support.labs.ci_projects import set_up
from support.labs.ci_runners import Lab
from support.labs.tutorial import with_opentofu, write_tutorial
from support.labs.workflows import write_program

from nomad_testkit.downloads.cache import Cache


@pytest.mark.parametrize("ci", ["github", "gitlab"])
def test_a_review_of_a_document_passes(ci: str, lab: Lab, tmp_path: Path) -> None:
    """`doctor` would boot a host, and the first tier shows that it can."""
    variables = with_opentofu(tmp_path) | {"NOMAD_TESTKIT_CACHE": str(Cache().root)}
    kit = shlex.join(["env", *(f"{name}={value}" for name, value in variables.items()), sys.executable])
    script = f'#!/bin/sh\n[ "$1" = doctor ] || exec {kit} -m nomad_testkit "$@"\n'
    write_program(lab.folder / "installed/nomad-testkit", script)
    # Unlike GitLab's own runner, gitlab-ci-local keeps files in the checkout.
    checkout = lab.repository("platform", {".gitignore": ".gitlab-ci-local\n"}, "trunk")
    write_tutorial(checkout / "our infra")
    set_up(checkout / "our infra", ci)
    lab.push(checkout)
    base = lab.git(checkout, "rev-parse", "HEAD")
    lab.git(checkout, "switch", "--quiet", "--create", "change")
    (checkout / "our infra/README.md").write_text("How we run Nomad.\n")
    lab.push(checkout)
    if ci == "github":
        run = lab.github(checkout, "nomad-review-our-infra.yml", "pull_request")
        assert "night.json" in run.artifacts["nomad-artifacts-review-our-infra-1"]
    else:
        run = lab.gitlab(checkout, "merge_request_event", CI_MERGE_REQUEST_DIFF_BASE_SHA=base)
        assert (checkout / "our infra/nomad-artifacts/night.json").exists()
    assert run.passed
    assert "there is nothing to destroy" in run.output
