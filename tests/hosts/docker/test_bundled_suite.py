"""The bundled suite, on clients that have only the docker driver. It shares this folder's cluster."""

from nomad_testkit.suite.test_cluster import *  # noqa: F403
from nomad_testkit.suite.test_cluster import _sizes  # noqa: F401
