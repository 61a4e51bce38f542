"""For runs in a checkout: a default, `pytester`, the scan of artifacts for secrets, and the least IAM policy."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path

import pytest

# The last two are in tests/support, which is on the path of this project's runs only. pytest also reads this file when
# another project runs the bundled suite of an installed checkout.
pytest_plugins = ["pytester", *filter(find_spec, ("artifact_scan", "least_policy"))]


_IS_PLAIN = pytest.StashKey[bool]()


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Let a plain `pytest` run the main job, and not every bundled suite on every topology."""
    is_bundled_suite = config.rootpath == Path(__file__).parent and config.args == ["nomad_testkit/suite"]
    has_chosen = config.option.file_or_dir or config.option.markexpr or config.option.keyword
    if is_bundled_suite and not has_chosen:
        config.option.markexpr = "colocated"
        config.stash[_IS_PLAIN] = True


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Say what a plain `pytest` runs."""
    line = "running `pytest -m colocated`; the project's own tests run with `python3 -m nomad_testkit.setup tox`"
    return [line] if _IS_PLAIN in config.stash else []
