"""The family of `release_failures` for what a night finds by using the cluster."""

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import JOB_SPECS
from nomad_testkit.baseline.views.job_services import LOOKS_UP, REGISTERS, SERVICES, lost_services
from nomad_testkit.cluster.calls import Response
from nomad_testkit.provision.terraform.changes.launch_sources import LaunchSource
from nomad_testkit.scenarios.balancers.diagnosis import diagnose
from nomad_testkit.scenarios.balancers.observation import Member, Observation
from nomad_testkit.scenarios.balancers.routes import CLASSIC, Balancer, HealthCheck, Pool, Route
from nomad_testkit.scenarios.balancers.services import Services
from nomad_testkit.scenarios.balancers.verdicts import Trial
from nomad_testkit.scenarios.jobs import limits
from nomad_testkit.scenarios.reboot import next_boot
from nomad_testkit.scenarios.reboot.changed_starts import Change
from nomad_testkit.scenarios.rollout.next_hosts import NextHost, judge_next_hosts
from support.cases.release_losses import Cases


def uses() -> Cases:
    route = Route("HTTP", 80, Pool("web", "HTTP", 80, HealthCheck("HTTP", 80, "/healthz")))
    balancer = Balancer("aws_elb.web", CLASSIC, [route])
    seen = Observation([Member(80, False, "clients-0", listens=True, check=Response(404))])
    trial = Trial("nt-1", balancer, route, Services(), (), is_embedded=True)
    yield "a health check", trial.conclude(seen, diagnose(balancer, route, seen, ()))

    source = LaunchSource("a", stuck_on="1", ignored={"aws_launch_template.a": {"image_id"}})
    yield "the next host", judge_next_hosts({"clients": NextHost(source)}, {})
    yield "the next boot", next_boot.failures({"clients-0": [Change("a.service", "--level", "changes")]})
    (cut,) = limits.cuts_of({"Tasks": [{"KillTimeout": 300 * 10**9}]}, {"Client": {"MaxKillTimeout": "30s"}})
    yield "a limit", [limits.failure_of([f"job web {cut}"])]

    lost = lost_services({"job api": {REGISTERS: ["api|Consul|"]}}, {"job proxy": {LOOKS_UP: ["api|Consul|"]}})
    yield "a service", [Difference(JOB_SPECS, SERVICES, **one._asdict()).result() for one in lost]
