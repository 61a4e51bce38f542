"""A host's own firewall rules, from `nft list ruleset` and `iptables-save`."""

import re
from collections.abc import Iterator

from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.wording import safe_key

_CHAIN_OF_A_PROGRAM = re.compile(
    r"\b(DOCKER(?!-USER)|docker-bridges|CNI-|cni_|NOMAD-ADMIN|(?i:netavark)|f2b-|sshguard)"
)
"""Runtimes and ban lists add and remove rules as tasks and callers come and go."""
_RULE_OF_A_RUNTIME = re.compile(
    r"""(?x) \b(docker0|podman\d+)\b.*(?i:accept|masquerade)  # a team's own rules on these links deny or redirect
    | \bbr-[0-9a-f]{12}\b | dport.*(?i:masquerade)
    | ^-d\ \S+/32\ !\ -i\ .*-j\ DROP  # since Docker 28, for each published port
    | ^-j\ RETURN$"""
)
_NO_CONDITION = re.compile(r' ?(counter packets \d+ bytes \d+|(-m comment --)?comment ("[^"]*"|\S+))')


def rules(nftables: str, iptables: str, general: General) -> Facts:
    """Return the rules of each chain that has some. A policy that drops counts as a rule."""
    # With its usual backend, iptables keeps its rules in nftables.
    shown_twice = {f"ip {name}" for name in re.findall(r"^\*(\w+)", iptables, re.MULTILINE)}
    chains: dict[str, set[str]] = {}
    for chain, rule in (*_of_nftables(nftables, shown_twice), *_of_iptables(iptables)):
        rule = _NO_CONDITION.sub("", rule).strip()
        if not _is_of_a_program(chain, rule):
            chains.setdefault(safe_key(general(chain)), set()).add(safe_key(general(rule)))
    return {chain: sorted(found) for chain, found in chains.items()}


def _is_of_a_program(chain: str, rule: str) -> bool:
    jump = re.search(r"(?:-j|-g|jump|goto) (\S+)", rule)
    names = f"{chain} {jump[1] if jump else ''}"
    return bool(_CHAIN_OF_A_PROGRAM.search(names) or _RULE_OF_A_RUNTIME.search(rule))


def _of_nftables(text: str, skipped_tables: set[str]) -> Iterator[tuple[str, str]]:
    for table, body in re.findall(r"^table (\w+ \S+) \{.*?$(.*?)^\}", text, re.MULTILINE | re.DOTALL):
        if table in skipped_tables:
            continue
        for chain, lines in re.findall(r"^\tchain (\S+) \{.*?$(.*?)^\t\}", body, re.MULTILINE | re.DOTALL):
            for line in lines.split("\n"):
                if not line.strip().startswith("type "):
                    rule = line.strip()
                else:
                    rule = "policy drop" if "policy drop" in line else ""
                if rule:
                    yield f"{table} {chain}", rule


def _of_iptables(text: str) -> Iterator[tuple[str, str]]:
    table = ""
    for line in text.splitlines():
        if line.startswith("*"):
            table = line.removeprefix("*")
        elif policy := re.match(r":(\S+) DROP", line):
            yield f"ip {table} {policy[1]}", "policy drop"
        elif rule := re.match(r"-A (\S+) (.*)", line):
            yield f"ip {table} {rule[1]}", rule[2]
