"""The bundled tests of TLS, gossip encryption and ACLs run in CI."""

import pytest

from nomad_testkit.suite.test_encrypted import *  # noqa: F403
from nomad_testkit.suite.test_encrypted import _key, _secrets  # noqa: F401 - its fixtures

pytestmark = [pytest.mark.ci, pytest.mark.encrypted]
