"""For runs in a checkout: a default, `pytester`, the scan of artifacts for secrets, and the least IAM policy."""

import sys
from pathlib import Path

import pytest

import nomad_testkit

# tests/support is on the path of this project's runs only. pytest also reads this file when another project runs the
# bundled suite of an installed checkout.
pytest_plugins = ["pytester"]
if str(Path(__file__).resolve().with_name("tests")) in sys.path:
    pytest_plugins += ["support.running.artifact_scan", "support.running.least_policy"]


_IS_PLAIN = pytest.StashKey[bool]()
_IS_REDIRECTED = pytest.StashKey[bool]()
_SUITE = Path(__file__).resolve().parent / "nomad_testkit/suite"
_INSTALLED_SUITE = Path(nomad_testkit.__file__).resolve().parent / "suite"
"""Another directory if the package was installed without -e. Python then imports only that one."""
_EDITABLE = "`pip install -e .` installs the checkout itself"


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Let a plain `pytest` run the main job, and not every bundled suite on every topology."""
    is_bundled_suite = config.rootpath == Path(__file__).parent and config.args == ["nomad_testkit/suite"]
    has_chosen = config.option.file_or_dir or config.option.markexpr or config.option.keyword
    if is_bundled_suite and not has_chosen:
        config.option.markexpr = "colocated"
        config.stash[_IS_PLAIN] = True
    if _INSTALLED_SUITE != _SUITE:
        _use_installed_suite(config)


def _use_installed_suite(config: pytest.Config) -> None:
    """Replace each path to the checkout's suite by the installed module, as if the user had typed --pyargs."""
    for index, argument in enumerate(config.args):
        place, separator, test = argument.partition("::")
        path = (config.invocation_params.dir / place).resolve()
        if path.exists() and path.is_relative_to(_SUITE):
            module = ".".join(path.relative_to(_SUITE.parents[1]).with_suffix("").parts)
            config.args[index] = f"{module}{separator}{test}"
            config.stash[_IS_REDIRECTED] = True
    if _IS_REDIRECTED in config.stash:
        config.option.pyargs, config.option.file_or_dir = True, config.args


def pytest_collect_directory(path: Path) -> None:
    """Refuse in one line what would end in an "import file mismatch" for each module, as `pytest .` would."""
    if path.resolve() == _SUITE != _INSTALLED_SUITE:
        remedy = f"run `pytest --pyargs nomad_testkit.suite`; {_EDITABLE}"
        raise pytest.Collector.CollectError(f"the suite is installed elsewhere: {remedy}")


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Say what a plain `pytest` runs, and which copy of the suite."""
    lines = []
    if _IS_PLAIN in config.stash:
        lines.append(
            "running `pytest -m colocated`; the project's own tests run with `python3 -m nomad_testkit.setup tox`"
        )
    if _IS_REDIRECTED in config.stash:
        lines.append(f"running the installed suite in {_INSTALLED_SUITE}; {_EDITABLE}")
    return lines
