"""Use each basic function of a cluster once. These are actions as in `scenarios.actions`, for the run's own cluster."""

from nomad_testkit.scenarios.basics.daily import try_daily_operations
from nomad_testkit.scenarios.basics.drains import try_drain
from nomad_testkit.scenarios.basics.job_types import try_job_types
from nomad_testkit.scenarios.basics.leaks import try_reading_secrets
from nomad_testkit.scenarios.basics.restarts import IsWaived, try_restarts

__all__ = ["IsWaived", "try_daily_operations", "try_drain", "try_job_types", "try_reading_secrets", "try_restarts"]
