"""What the health checks of a load balancer keep over a reload."""

import pytest

from nomad_testkit.ec2.balancers.haproxy_config import backend, with_new_servers_down
from nomad_testkit.ec2.balancers.spec import Balancer, Forward, HealthCheck, Listener, Pool, Rule, Server


@pytest.mark.parametrize(("check_status", "state"), [("1", "0"), ("15", "2")], ids=["unchecked", "passed"])
def test_only_a_checked_server_stays_up(check_status: str, state: str) -> None:
    pool = Pool("web", "HTTP", 80, HealthCheck("HTTP"), (Server("a", "10.0.0.1", 80),))
    balancer = Balancer((), (Listener(80, "HTTP", (Rule(Forward(((pool, 1),))),)),), 60)
    row = f"3 {backend(pool)} 1 a 10.0.0.1 2 0 1 1 0 {check_status} 0 1 7 0 0 0 - 80"
    assert with_new_servers_down(row, balancer).split()[5] == state
