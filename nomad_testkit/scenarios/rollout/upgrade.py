"""Apply tonight's configuration and AMIs to a cluster that Terraform has deployed from earlier ones."""

import logging
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Any

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.host_news import may_lose_grant, plan_reaches_hosts
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.wording import general
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CheckFailed, DeployError, TerraformError, full_message, headline
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.rollout.replacement import Replacer, in_order
from nomad_testkit.operations.rollout.rolling import stages
from nomad_testkit.provision.terraform.changes.launch_sources import LaunchSource
from nomad_testkit.provision.terraform.changes.next_apply import NextApply, NextInputs, next_apply_of
from nomad_testkit.provision.terraform.changes.plan_verdict import PlanVerdict, instance_of, judge_plan, renewals
from nomad_testkit.provision.terraform.changes.quorum_guard import host_losses
from nomad_testkit.provision.terraform.changes.routes import Route, planned_route, refreshes, renew_templates
from nomad_testkit.provision.terraform.hosts.groups import holders
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.redaction import redact
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import DEFECT, FAILED, Result, merged
from nomad_testkit.results.values import value_of
from nomad_testkit.runs.run import Run
from nomad_testkit.scenarios.rollout.extra_hosts import not_launched, try_extra_hosts
from nomad_testkit.scenarios.rollout.next_hosts import applied_state, judge_next_hosts, observe_next_host, sources_of
from nomad_testkit.scenarios.views import views_without_hosts
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.base import as_target

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]

REFUSED = "upgrade: the plan or the apply fails"
ROUTE = "route"
"""The property of the rollout's test that has `Upgrade.route` as JSON."""
_SECONDS = 3600.0


@dataclass
class Upgrade:
    """Plans and applies, and judges each plan. Methods raise as `reapply`."""

    cluster: Cluster
    inputs: NextInputs
    old_amis: Collection[str] = ()
    """Those that no host may keep."""
    why_too_small: str = ""
    """Why the cluster, as it was deployed, allows no rollout."""
    verdicts: list[PlanVerdict] = field(default_factory=list)
    replaced: set[str] = field(default_factory=set)
    """The addresses of the resources that any plan replaces."""
    route: dict[str, str] = field(default_factory=dict)
    """How `roll_out` has replaced hosts so far."""
    _repeated: Route = field(default_factory=dict)
    _plan_options: Sequence[str] = ()
    _first_state: State | None = None
    """The state before `roll_out`."""
    _sources: Mapping[str, LaunchSource] | None = None
    """The groups as they were before the first apply; None until then."""
    _has_settled: bool = True
    _kept: tuple[NextApply, Json] | None = None
    """A plan that is judged and not applied yet."""
    _cleanup: ExitStack = field(default_factory=ExitStack)

    @property
    def failures(self) -> list[Result]:
        """Those of all plans so far."""
        return merged(one for verdict in self.verdicts for one in (*verdict.of_quorum, *verdict.of_data))

    @property
    def warnings(self) -> list[Result]:
        """Those of all plans so far."""
        return merged(one for verdict in self.verdicts for one in verdict.warnings)

    @property
    def quorum_losses(self) -> list[Result]:
        """The failures after which no cluster would be left to judge."""
        return merged(one for verdict in self.verdicts for one in verdict.of_quorum)

    def obstacles(self, is_accepted: Callable[[Result], bool]) -> list[Result]:
        """List the failures for which an operator would not apply the plan."""
        return self.quorum_losses or [one for one in self.failures if not is_accepted(one)]

    def repeat(self, route: Route) -> None:
        """Lead an unchanged configuration along the route of another upgrade. Call this before the first plan."""
        self._repeated = route
        with aws_errors_as(DeployError, "the launch templates cannot get a new version"):
            ec2 = as_target(self.cluster.target).client("ec2")
            self._plan_options = renew_templates(ec2, applied_state(self.cluster)[1], route)

    def plan(self) -> None:
        """Judge the plan, and change nothing."""
        with self._planned():
            pass

    def prepare(self) -> tuple[NextApply, Json]:
        """Judge the plan, and keep it for `roll_out`. Until that or `close`, no other apply can begin."""
        if self._kept is None:
            with ExitStack() as stack:
                next_apply = stack.enter_context(self._next_apply())
                self._kept = next_apply, self._whole_plan(next_apply)
                self._cleanup = stack.pop_all()
        return self._kept

    def close(self) -> None:
        """Discard a plan that was kept."""
        self._kept = None
        self._cleanup.close()

    def apply_at_once(self, is_accepted: Callable[[Result], bool]) -> None:
        """Apply it to a cluster that is too small for a rollout, which has to stay healthy unless it loses hosts."""
        with self._next_apply() as next_apply:
            next_apply.allow_quorum_loss = True
            plan = next_apply.first_plan()
            next_apply.accept(plan)
            if not self.obstacles(is_accepted):
                loses_hosts = any(host_losses(plan, dict.fromkeys(holders(next_apply.state), 1)))
                self._has_settled = not (loses_hosts or next_apply.context.settings.apply_first)
                self._note_sources()
                next_apply.apply(plan, settles=self._has_settled)

    def apply_around_hosts(self, is_accepted: Callable[[Result], bool], start_over: Callable[[], object]) -> bool:
        """Judge the plan, and apply it if it gives the hosts nothing new. Return whether that makes a rollout needless.

        Only the apply shows a lost grant. It then calls `start_over`, since a rollout has to begin before the loss.
        """
        next_apply, plan = self.prepare()
        if plan_reaches_hosts(plan) or next_apply.context.settings.apply_first:
            return False
        with self._planned():
            if self.obstacles(is_accepted):
                return True
            old = self._views()
            self._note_sources()
            next_apply.accept(plan)
            next_apply.apply(plan)
        new = self._views()
        if loses_grant := may_lose_grant(old, new, compare_views(old, new).differences):
            start_over()
        return not loses_grant

    def _views(self) -> Record:
        return Record({}, views=views_without_hosts(Run.find(self.cluster.run_id), as_target(self.cluster.target), {}))

    def roll_out(self, begin: Callable[[], object]) -> None:
        """Apply it as an operator would: single instances one at a time, and then the rest. Call `begin` before."""
        with self._planned() as (next_apply, plan):
            require_none(self.quorum_losses)
            self._note_sources()
            self._first_state = next_apply.state
            resources = plan or _unchanged(next_apply.state)
            singles = self._singles(resources)
            route = planned_route(resources, [host.instance_id for host in singles])
            if not (singles or next_apply.context.settings.apply_first):
                next_apply.accept(plan)
                begin()
                self.route |= route
                next_apply.apply(plan)
                return
        begin()
        self.route |= route
        if singles and any("previous_address" in one for one in plan.get("resource_changes", ())):
            self._apply("-refresh-only")  # a plan with targets refuses to move other resources
        for stage in stages(self.cluster, list(self.cluster.sizes)):
            while left := [host for host in singles if host.instance.group in stage]:
                self._renew(in_order(self.cluster, left)[0], singles)
        self._apply(*self._plan_options)

    def next_hosts(self) -> Iterator[Result]:
        """Judge what the groups launch, once a new configuration is applied.

        A rollout goes on to launch these hosts. In a cluster that is too small for one, each group launches one here.
        """
        if self._sources is None:
            return
        fresh_plan = cache(self._plan_ignoring_nothing)
        with aws_errors_as(DeployError, "the groups' next hosts cannot be checked"):
            hosts = {
                name: observe_next_host(self.cluster, source, self.old_amis, fresh_plan)
                for name, source in sources_of(self.cluster).items()
            }
            yield from judge_next_hosts(hosts, self._sources)
            if hosts and not self._has_settled:
                not_launched(self.cluster, f"the apply may replace hosts, and waiting for them {self.why_too_small}")
            elif self.why_too_small:
                suspended = [name for name, source in self._sources.items() if source.is_suspended]
                yield from try_extra_hosts(self.cluster, suspended)

    def _note_sources(self) -> None:
        if self.inputs.directory:  # a new AMI alone is rolled out with copies of the launch templates
            self._sources = sources_of(self.cluster)

    def _plan_ignoring_nothing(self) -> Json:
        inputs = replace(self.inputs, remote_states=())  # the lower roots are applied already
        with next_apply_of(self.cluster, inputs, _SECONDS, _log) as next_apply:
            return next_apply.plan_ignoring_nothing()

    @contextmanager
    def _planned(self) -> Iterator[tuple[NextApply, Json]]:
        """Use up the plan that was kept, or else a new one."""
        planned, self._kept = self.prepare(), None
        with self._cleanup:
            yield planned

    @contextmanager
    def _next_apply(self) -> Iterator[NextApply]:
        try:
            with next_apply_of(self.cluster, self.inputs, _SECONDS, _log) as made:
                made.on_plan = partial(self._judge, made)
                try:
                    yield made
                finally:
                    if made.watch and self._first_state:
                        self.route |= refreshes(self._first_state, made.watch.refreshed)
        except TerraformError as error:
            raise with_results(error, [_refusal(error)]) from None

    def _whole_plan(self, next_apply: NextApply) -> Json:
        try:
            plan = next_apply.first_plan(*self._plan_options, in_stages=False)
        except TerraformError:
            if not next_apply.context.settings.apply_first:
                raise
            plan = next_apply.first_plan()  # the rest is judged once it can be planned
        self._judge(next_apply, plan)
        return plan

    def _judge(self, next_apply: NextApply, plan: Json) -> None:
        changes = plan.get("resource_changes", ())
        self.replaced.update(one["address"] for one in changes if {"create", "delete"} <= {*one["change"]["actions"]})
        hosts = {host.instance_id for host in self.cluster.hosts}
        self.verdicts.append(judge_plan(plan, next_apply.servers, hosts, next_apply.state.outputs))

    def _singles(self, plan: Json) -> dict[Host, list[str]]:
        """Return each outdated host without an auto scaling group, with the options of a plan for it alone."""
        hosts = {host.instance_id: host for host in self.cluster.hosts}
        resources, renewed, singles = plan.get("resource_changes", ()), renewals(plan), {}
        for one in resources:
            host, address = hosts.get(instance_of(one)), one["address"]
            if host is None or one["change"]["actions"] in (["delete"], ["forget"]):
                continue
            if address in renewed or address in self._repeated or host.instance.image_id in self.old_amis:
                # Replaced even if it would be restarted: user data runs only at the first boot.
                targets = [address, *(other["address"] for other in resources if _is_attached(other, host))]
                singles[host] = [f"-replace={address}", *(f"-target={target}" for target in targets)]
        return singles

    def _renew(self, host: Host, singles: dict[Host, list[str]]) -> None:
        """Replace one of the `singles`, after those that it depends on, and take them out."""
        options = singles.pop(host)
        while host in self.cluster.hosts:
            with self._next_apply() as next_apply:
                plan = next_apply.first_plan(*options, in_stages=False)
                # A plan with targets has their dependencies too, such as the server whose address the others join.
                first = next((other for other in self._singles(plan) if other in singles), None)
                if first is None:
                    next_apply.accept(plan)
                    replacer = Replacer(self.cluster, True, WITHIN, lambda host: None)
                    with replacer.in_place(host):
                        next_apply.apply(plan, then=replacer.settle)
                    return
            self._renew(first, singles)

    def _apply(self, *options: str) -> None:
        with self._next_apply() as next_apply:
            plan = next_apply.first_plan(*options, in_stages=not options)
            next_apply.accept(plan)
            next_apply.apply(plan)


def _log(line: str) -> None:
    logger.info(redact(line))


def _unchanged(state: State) -> Json:
    """Return the resources of an empty plan, as when the instances ignore a change of their AMI."""
    return {
        "resource_changes": [
            {"address": one.address, "type": one.type, "change": {"actions": ["no-op"], "before": one.values}}
            for one in state.resources
        ]
    }


def _is_attached(resource: Json, host: Host) -> bool:
    """Return whether a resource refers to a host, as the attachment of a volume or a DNS record does."""
    own = {host.instance_id, *host.addresses}
    return not instance_of(resource) and not own.isdisjoint(strings_in(resource["change"].get("before")))


def _refusal(error: TerraformError) -> Result:
    """Describe a failed plan or apply by the program's first error, without the paths of this run."""
    message = full_message(error)
    first = next(iter(re.findall(r"Error: (.*)", message)), headline(error))
    cause, values = f"the upgrade fails: {first}", (value_of(general(first)),)
    return Result(DEFECT, REFUSED, FAILED, cause, values=values, details=message, is_of_plan=True)


def require_none(failures: Sequence[Result]) -> None:
    """Raise CheckFailed with some failures, if there are any."""
    __tracebackhide__ = True
    if failures:
        raise with_results(CheckFailed("\n".join(f"{one.cause}. {one.remedy}" for one in failures)), failures)
