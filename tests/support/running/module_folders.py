"""A fixture for the directories that have thousands of tests."""

from collections.abc import Iterator

import pytest


@pytest.fixture(scope="module", autouse=True)
def folder_of_the_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep the temporary folders of a module's tests in one folder.

    A review's base links all that is beside the checkout, and would get slower with each test that has run.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tmp_path_factory, "_basetemp", tmp_path_factory.mktemp("module"))
        yield
