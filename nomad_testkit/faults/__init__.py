"""Faults of a cluster, each for the time of a `with` block.

>>> with nomad_faults.kill("consul", leader), nomad_faults.partition([a], [b, c]):  # doctest: +SKIP
...     nomad_cluster.require(...)
"""

from nomad_testkit.faults import agent_config, balancers, changes, scaling  # noqa: F401 (they register their undos)
from nomad_testkit.faults.fault import Fault
from nomad_testkit.faults.injector import Faults
from nomad_testkit.faults.leader_watch import watching_leaders
from nomad_testkit.faults.linearizability import FaultStep, check_kv
from nomad_testkit.faults.linearizability.checker import get_checker
from nomad_testkit.faults.workload import Workload, writing

__all__ = [
    "Fault",
    "FaultStep",
    "Faults",
    "Workload",
    "agent_config",
    "changes",
    "check_kv",
    "get_checker",
    "scaling",
    "watching_leaders",
    "writing",
]
