"""All load balancers of a cloud: keeps their targets and their HAProxies in line with the API's objects."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from nomad_testkit.ec2.api.hardware import Alarm
from nomad_testkit.ec2.api_failures import log_failure
from nomad_testkit.ec2.balancers import from_moto, targets
from nomad_testkit.ec2.balancers.spec import Balancer, Pool, Server
from nomad_testkit.ec2.balancers.targets import Health, Target, Targets
from nomad_testkit.ec2.vpc.security_groups import ALL, Rule, SecurityGroups
from nomad_testkit.errors import TestkitError
lazy from nomad_testkit.ec2.balancers.certificates import Certificates
lazy from nomad_testkit.ec2.balancers.haproxy import Haproxy

_UNFILTERED = "unfiltered"
"""In place of the security groups of a network load balancer that has none."""
_POLL_SECONDS = 1.0


class Balancers:
    """The load balancers of a region. Callers hold the cloud's lock.

    `proxy` makes the HAProxy for a load balancer; without it, nothing is forwarded. Groups of targets are
    named by the ARN of a target group or by the name of a classic load balancer.
    """

    def __init__(self, autoscaling: Any, certificates: Certificates, proxy: Callable[[], Haproxy] | None) -> None:
        self._autoscaling, self._ec2 = autoscaling, autoscaling.ec2_backend
        self._classic, self._current = autoscaling.elb_backend, autoscaling.elbv2_backend
        self.certificates, self.proxy = certificates, proxy
        self.targets: dict[str, Targets] = defaultdict(Targets)
        self._specs: dict[str, Balancer] = {}
        self._proxies: dict[str, Haproxy] = {}
        self._alarm, self._polling = Alarm(self._ec2.hardware.lock, self._poll), False

    def _all(self) -> list[Any]:
        return [*self._classic.load_balancers.values(), *self._current.load_balancers.values()]

    def addresses(self, name: str) -> list[str]:
        """Return the private addresses of the load balancer with a DNS name in lower case, if there is one."""
        named = [one for one in self._all() if one.dns_name.lower() == name.removeprefix("dualstack.")]
        return [address for one in named for address in one.interfaces.addresses]

    def protect(self, groups: SecurityGroups) -> SecurityGroups:
        """Add what is special about network load balancers to the security groups of the cloud."""
        network = [one for one in self._current.load_balancers.values() if one.type == "network"]
        unfiltered = [address for one in network if not one.security_groups for address in one.interfaces.addresses]
        everything = {_UNFILTERED: (Rule(ALL, cidr="0.0.0.0/0"),)}
        return replace(
            groups,
            hosts={**groups.hosts, **dict.fromkeys(unfiltered, frozenset([_UNFILTERED]))},
            inbound={**groups.inbound, **everything},
            outbound={**groups.outbound, **everything},
            relays=frozenset(one.interfaces.addresses[0] for one in network),
        )

    # After each change.

    def settle(self) -> None:
        """Update all that follows from other objects of the API."""
        for balancer in self._all():
            balancer.interfaces.protect(balancer.security_groups)
        for arn, group in self._current.target_groups.items():
            group.load_balancer_arns = [one.arn for one in self._current.load_balancers.values() if _uses(one, arn)]
        existing = {*self._classic.load_balancers, *self._current.target_groups}
        for name in self.targets.keys() - existing:
            del self.targets[name]
        members: dict[str, set[Target]] = {name: set() for name in existing}
        for group in self._autoscaling.autoscaling_groups.values():
            for name in existing.intersection(group.attachments):
                members[name].update(self._target(name, one.instance.id) for one in group.balanced_instances())
        for name, wanted in members.items():
            known = self.targets[name]
            known.follow(wanted)
            for target in [one for one in known.registered if self._state(one) in ("shutting-down", "terminated")]:
                known.deregister(target)
        for name, balancer in self._classic.load_balancers.items():
            balancer.instance_sparse_ids = [target.id for target in self.targets[name].registered]

    def apply(self) -> None:
        """Start, reload and stop HAProxies. A load balancer whose HAProxy fails gets the state `failed`."""
        balancers = {balancer.dns_name: balancer for balancer in self._all()}
        for name in self._specs.keys() - balancers.keys():
            del self._specs[name]
            if proxy := self._proxies.pop(name, None):
                proxy.stop()
        for name, balancer in balancers.items():
            crashed = name in self._proxies and self._proxies[name].exited and not balancer.failure
            if (spec := self._spec(balancer)) != self._specs.get(name) or crashed:
                self._specs[name] = spec
                self._forward(balancer, spec)
        for name, known in self.targets.items():
            _, pools = self._pools(name)
            checked = {server.name for pool in pools[:1] for server in pool.servers}
            for target, since in known.registered.items():
                known.registered[target] = (since or time.monotonic()) if target.name in checked else None
        if not self._polling and self._needs_polling():
            self._polling = True
            self._alarm.set(_POLL_SECONDS)

    def _forward(self, balancer: Any, spec: Balancer) -> None:
        if self.proxy is None:
            return
        name = balancer.dns_name
        if name not in self._proxies:
            self._proxies[name] = self.proxy()
        try:
            self._proxies[name].apply(spec)
        except (TestkitError, OSError) as error:
            log_failure(f"the load balancer {balancer.name} failed: {error}")
            balancer.failure = str(error)
        else:
            balancer.failure = None

    def _spec(self, balancer: Any) -> Balancer:
        servers = partial(self._servers, balancer)
        if self._classic.load_balancers.get(balancer.name) is balancer:
            return from_moto.classic(balancer, servers, self.certificates.pem)
        return from_moto.current(balancer, self._current.target_groups, servers, self.certificates.pem)

    def _servers(self, balancer: Any, group: str) -> tuple[Server, ...]:
        usable = [target for target in self.targets[group].registered if self._unused(balancer, target) is None]
        return tuple(Server(one.name, address, one.port) for one in usable if (address := self._address(one)))

    def _address(self, target: Target) -> str | None:
        if target.id.startswith("i-"):
            return str(self._ec2.get_instance_by_id(target.id).private_ip)
        if target.id.startswith("arn:"):  # also a function, which cannot be called
            behind = self._current.load_balancers.get(target.id)
            return str(behind.interfaces.addresses[0]) if behind else None
        return target.id

    def _target(self, group: str, instance_id: str) -> Target:
        return Target(instance_id, int(getattr(self._current.target_groups.get(group), "port", None) or 0))

    def _state(self, target: Target) -> str:
        return str(self._ec2.get_instance_by_id(target.id).state) if target.id.startswith("i-") else "running"

    # Health.

    def _pools(self, group: str) -> tuple[str, list[Pool]]:
        """Return the DNS name of the load balancer that uses a group, and its pools for that group."""
        for name, spec in self._specs.items():
            if pools := [pool for pool in spec.pools if pool.group == group]:
                return name, pools
        return "", []

    def _unused(self, balancer: Any, target: Target) -> Health | None:
        if self._state(target) not in ("pending", "running"):
            return targets.STOPPED
        instance = self._ec2.get_instance_by_id(target.id) if target.id.startswith("i-") else None
        return targets.OTHER_ZONE if instance and instance.placement.zone not in balancer.interfaces.zones else None

    def health(self, group: str) -> dict[Target, Health]:
        """Return the health of all targets of a group, as the latest checks found it."""
        known, (name, pools) = self.targets[group], self._pools(group)
        balancer = next((one for one in self._all() if one.dns_name == name), None)
        results = self._proxies[name].results(pools[0]) if name in self._proxies else {}
        found = dict.fromkeys(known.draining, targets.DRAINING)
        for target, since in known.registered.items():
            seconds = time.monotonic() - since if since else 0.0
            unused = targets.NOT_IN_USE if balancer is None else self._unused(balancer, target)
            found[target] = unused or targets.judge(results.get(target.name), pools[0].check, seconds)
        return found

    # What takes time: draining, and the health checks of auto scaling groups.

    def _needs_polling(self) -> bool:
        groups = self._autoscaling.autoscaling_groups.values()
        return any(known.draining for known in self.targets.values()) or any(
            group.draining_instances() or (group.attachments and "ELB" in group.health_check_type) for group in groups
        )

    def _poll(self) -> None:
        self._polling = False  # `apply` sets the alarm again when the lock is released
        for name, known in self.targets.items():
            for target, since in list(known.draining.items()):
                if self._is_drained(name, target, time.monotonic() - since):
                    del known.draining[target]
        draining = {target.id for known in self.targets.values() for target in known.draining}
        for group in list(self._autoscaling.autoscaling_groups.values()):
            group.drained([state for state in group.draining_instances() if state.instance.id not in draining])
            if "ELB" in group.health_check_type:
                group.failed_balancer_checks(set(self._unhealthy(group)))

    def _unhealthy(self, group: Any) -> Iterator[str]:
        for name in self.targets.keys() & group.attachments:
            yield from (target.id for target, health in self.health(name).items() if health.state == "unhealthy")

    def _is_drained(self, group: str, target: Target, seconds: float) -> bool:
        """Whether a deregistered target has no connections any more, or its time is over; then they may be closed."""
        if balancer := self._classic.load_balancers.get(group):
            draining = balancer.attributes["ConnectionDraining"]
            delay, closes = int(draining["Timeout"]) if draining["Enabled"] else 0, True
        else:
            attributes = self._current.target_groups[group].attributes
            delay = int(attributes["deregistration_delay.timeout_seconds"])
            closes = from_moto.is_true(attributes.get("deregistration_delay.connection_termination.enabled", True))
        name, pools = self._pools(group)
        over, proxy = seconds >= delay, self._proxies.get(name)
        left = sum(proxy.connections(pool, target.name, close=over and closes) for pool in pools) if proxy else 0
        return over or not left

    def close(self) -> None:
        """Stop all HAProxies."""
        self._alarm.stop()
        for proxy in self._proxies.values():
            proxy.stop()


def _uses(balancer: Any, group: str) -> bool:
    rules = [rule for listener in balancer.listeners.values() for rule in listener.rules.values()]
    return any(group in from_moto.forwarded(action.data) for rule in rules for action in rule.actions)
