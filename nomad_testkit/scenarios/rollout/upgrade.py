"""Apply tonight's configuration and AMIs to a cluster that Terraform has deployed from earlier ones."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.host_news import may_lose_grant, plan_reaches_hosts
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.wording import general
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CheckFailed, TerraformError, full_message, headline
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.rollout.replacement import Replacer, in_order
from nomad_testkit.operations.rollout.rolling import stages
from nomad_testkit.provision.terraform.changes.next_apply import NextApply, NextInputs, next_apply_of
from nomad_testkit.provision.terraform.changes.plan_verdict import PlanVerdict, instance_of, judge_plan, renewals
from nomad_testkit.provision.terraform.changes.quorum_guard import host_losses
from nomad_testkit.provision.terraform.hosts.groups import holders
from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.redaction import redact
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import DEFECT, FAILED, Result, merged
from nomad_testkit.results.values import value_of
from nomad_testkit.runs.run import Run
from nomad_testkit.scenarios.views import views_without_hosts
from nomad_testkit.targets.base import as_target

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]

REFUSED = "upgrade: the plan or the apply fails"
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

    def plan(self) -> None:
        """Judge the plan, and change nothing."""
        with self._next_apply() as next_apply:
            self._whole_plan(next_apply)

    def apply_at_once(self, is_accepted: Callable[[Result], bool]) -> None:
        """Apply it to a cluster that is too small for a rollout, which has to stay healthy unless it loses hosts."""
        with self._next_apply() as next_apply:
            next_apply.allow_quorum_loss = True
            plan = next_apply.first_plan()
            next_apply.accept(plan)
            if not self.obstacles(is_accepted):
                loses_hosts = any(host_losses(plan, dict.fromkeys(holders(next_apply.state), 1)))
                next_apply.apply(plan, settles=not (loses_hosts or next_apply.context.settings.apply_first))

    def apply_around_hosts(self, is_accepted: Callable[[Result], bool], start_over: Callable[[], object]) -> bool:
        """Judge the plan, and apply it if it gives the hosts nothing new. Return whether that makes a rollout needless.

        Only the apply shows a lost grant. It then calls `start_over`, since a rollout has to begin before the loss.
        """
        with self._next_apply() as next_apply:
            plan = self._whole_plan(next_apply)
            if plan_reaches_hosts(plan) or next_apply.context.settings.apply_first:
                return False
            if self.obstacles(is_accepted):
                return True
            old = self._views()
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
        with self._next_apply() as next_apply:
            plan = self._whole_plan(next_apply)
            require_none(self.quorum_losses)
            singles = self._singles(plan or _unchanged(next_apply.state))
            if not (singles or next_apply.context.settings.apply_first):
                next_apply.accept(plan)
                begin()
                next_apply.apply(plan)
                return
        begin()
        if singles and any("previous_address" in one for one in plan.get("resource_changes", ())):
            self._apply("-refresh-only")  # a plan with targets refuses to move other resources
        for stage in stages(self.cluster, list(self.cluster.sizes)):
            while left := [host for host in singles if host.instance.group in stage]:
                self._renew(in_order(self.cluster, left)[0], singles)
        self._apply()

    @contextmanager
    def _next_apply(self) -> Iterator[NextApply]:
        try:
            with next_apply_of(self.cluster, self.inputs, _SECONDS, lambda line: logger.info(redact(line))) as made:
                made.on_plan = partial(self._judge, made)
                yield made
        except TerraformError as error:
            raise with_results(error, [_refusal(error)]) from None

    def _whole_plan(self, next_apply: NextApply) -> Json:
        try:
            plan = next_apply.first_plan(in_stages=False)
        except TerraformError:
            if not next_apply.context.settings.apply_first:
                raise
            plan = next_apply.first_plan()  # the rest is judged once it can be planned
        self._judge(next_apply, plan)
        return plan

    def _judge(self, next_apply: NextApply, plan: Json) -> None:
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
            if address in renewed or host.instance.image_id in self.old_amis:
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
