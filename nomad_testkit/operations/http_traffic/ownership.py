"""Which allocations may get the requests to a service: if the test's jobs register its name, only theirs."""

from contextlib import suppress

from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.own_jobs import OwnJobs

_JobKey = tuple[str, str]
"""A job's namespace and id."""


class Ownership:
    """It runs in the traffic's thread, so it queries `cluster`, and never through the test's own jobs."""

    def __init__(self, cluster: Cluster, service: str, jobs: OwnJobs) -> None:
        self._cluster, self._service, self._jobs = cluster, service, jobs
        self._owners: list[Job] = []
        """Also those that have ended since: their end is an outage, and no reason to turn to the jobs of others."""
        self._jobs_of: dict[str, set[_JobKey]] = {}
        """By the id of an allocation, its job and that job's parent."""
        self.has_refused = False

    def admits(self, allocation: str) -> bool:
        """Return whether an instance counts; `allocation` is empty if Nomad has not registered it."""
        self._owners += [job for job in self._jobs.owners(self._service) if job not in self._owners]
        if not self._owners or any(allocation in job.history.allocation_ids for job in self._owners):
            return True
        if allocation and allocation not in self._jobs_of:
            self._ask_about(allocation)
        if any((job.namespace, job.id) in self._jobs_of.get(allocation, ()) for job in self._owners):
            return True
        self.has_refused = True
        return False

    def _ask_about(self, allocation: str) -> None:
        """Any server will do, also without a leader. If none knows it, the next look-up asks again."""
        for server in self._cluster.nomad_servers:
            with suppress(AgentApiError):
                job = server.nomad.get(f"/v1/allocation/{in_path(allocation)}", stale="true")["Job"]
                self._jobs_of[allocation] = {(job["Namespace"], job[key]) for key in ("ID", "ParentID")}
                return
