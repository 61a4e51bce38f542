"""Check that Consul's key/value store is linearizable during a sequence of faults, which a seed chooses."""

from nomad_testkit.faults.linearizability.check import Outcome, check_kv
from nomad_testkit.faults.linearizability.history import Operation, OperationHistory
from nomad_testkit.faults.linearizability.sequence import Done, FaultStep, steps

__all__ = ["Done", "FaultStep", "Operation", "OperationHistory", "Outcome", "check_kv", "steps"]
