"""The bundled tests of TLS, gossip encryption and ACLs run in CI."""

import pytest

from nomad_testkit.suite.test_encrypted import *  # noqa: F403

pytestmark = [pytest.mark.ci, pytest.mark.encrypted]
