"""Keep the internet out of an example.toml's security groups in an account."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.cluster.narrowed_rules import RANGES, NarrowedRule, ports_key, store_narrowed
from nomad_testkit.errors import ExampleError
from nomad_testkit.examples.example import Example
from nomad_testkit.modules.security_group_rules import joined_rules
from nomad_testkit.modules.steps import Step
from nomad_testkit.provision.admission import REMEDY, Admission, open_groups, substitution
from nomad_testkit.provision.apply import Context, Plan
from nomad_testkit.targets.network import address_blocks


@dataclass
class ExampleInbound:
    """Narrows one plan, and remembers how."""

    example: Example
    context: Context
    _narrowed: list[NarrowedRule] = field(default_factory=list)
    """Each has the name of the output with its group's id, in place of that id."""

    def narrowed(self, plan: Plan) -> Plan:
        """Return a plan that admits no stranger. Raise ExampleError for an existing security group that does."""
        subnets = address_blocks(subnet for launch in plan.launches for subnet in launch.subnets)
        admission = Admission(self.context.target.inbound_cidrs, subnets)
        self._judge_existing_groups(admission)
        steps = tuple(self._step(step, plan, admission) for step in plan.steps)
        if rules := self._narrowed:
            written, instead = (rule.written for rule in rules), (block for rule in rules for block in rule.instead)
            substitutions.state(substitution(written, instead, self.example.name), self.context.progress)
        return replace(plan, steps=steps)

    def record(self, outputs: Mapping[str, Any]) -> None:
        """Store the narrowed rules of the applied plan, for the audit and the comparison."""
        store_narrowed(self.context.run, [replace(rule, group_id=outputs[rule.group_id]) for rule in self._narrowed])

    def _judge_existing_groups(self, admission: Admission) -> None:
        ec2 = self.context.target.client("ec2")
        for group in self.example.rendered:
            key = f"groups.{group.name}.inputs.{group.module.security_groups_input}"
            for name in group.module.more_security_groups:
                for why in open_groups(ec2, {"group-id": [name]}, admission):
                    if not self.context.settings.aws_allow_anywhere:
                        raise ExampleError(f"{self.example.file}: {key}: {why}; {REMEDY}")
                    self.context.progress(f"allowed: {key}: {why}")

    def _step(self, step: Step, plan: Plan, admission: Admission) -> Step:
        if step.action != "authorize_security_group_ingress":
            return step
        written = step.arguments["IpPermissions"]
        blocks = [peer[key] for rule in written for kind, key in RANGES.items() for peer in rule.get(kind, ())]
        if all(map(admission.admits, blocks)):
            return step
        output = next(name for name, value in plan.outputs.items() if value == step.arguments["GroupId"])
        # Each further block counts against the group's quota of rules.
        rules = [self._rule(rule, output, admission) for rule in joined_rules(written)]
        return replace(step, arguments={**step.arguments, "IpPermissions": rules})

    def _rule(self, rule: Mapping[str, Any], output: str, admission: Admission) -> dict[str, Any]:
        found, ports = dict(rule), ports_key(rule["IpProtocol"], rule["FromPort"], rule["ToPort"])
        for kind, key in RANGES.items():
            if kind not in rule:
                continue
            taken = {peer[key] for peer in rule[kind]}
            found[kind] = [peer for peer in rule[kind] if admission.admits(peer[key])]
            for peer in (peer for peer in rule[kind] if not admission.admits(peer[key])):
                instead = admission.narrowed(peer[key], taken)
                found[kind] += [{**peer, key: block} for block in instead]
                self._narrowed.append(NarrowedRule(output, ports, peer[key], instead))
        return found
