"""A conftest.py with own rules, whose audits return a scripted report and log their calls."""

HOSTILE = "<script>alert(1)</script> | *50%* `x`"
SECRET = "hunter2hunter2"

CONFTEST = f'''
import os
from pathlib import Path

import nomad_testkit.audit
from nomad_testkit.audit import Finding, Report, rule

print("conftest.py says hello")
LOG = Path(__file__).with_name("log")
FINDINGS = (
    Finding("own-error", "error", ("clients-0", "servers-0"), "swap on /swapfile", "Remove the swap."),
    Finding("own-warning", "warning", ("servers-1",), {HOSTILE!r} + " postgres://app:{SECRET}@db", "Be careful."),
)

for name, severity in (("own-error", "error"), ("own-warning", "warning"), ("own-unseen", "error")):
    @rule(name, severity, remedy="Fix it.")
    def judge(host):
        """Our services need it."""

def audit(cluster, rules=None):
    ids = [one.id for one in (nomad_testkit.audit.rules() if rules is None else rules)]
    with LOG.open("a") as file:
        print("audit of", len(ids), file=file)
    if os.environ.get("BLIND"):
        return Report(not_checked=dict.fromkeys(ids, "needs a shell"))
    return Report(
        tuple(one for one in FINDINGS if one.rule in ids),
        {{one: "needs a shell" for one in ids if one == "own-unseen"}},
        tuple(one for one in ids if not one.startswith("own-")),
    )

nomad_testkit.audit.audit = audit
nomad_testkit.audit.audit_image = lambda host, target: audit(host)
'''
