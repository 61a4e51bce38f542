"""Jobs that depend on what Nomad's upgrade guide from 1.7 to 1.11 says has changed, each with a part of its cause.

Most are periodic, since the first broken service would stop the rollout and hide the others.
"""

import json

from support.cases.team_jobs import BATCH, NO_RETRY, job

FAILED = "Exit Code: 1"
API = "http://127.0.0.1:4646/v1"
METRICS = f"http://$(curl -s {API}/status/leader | grep -o '[0-9.]*:')4646/v1/metrics?format=prometheus"


def run(name: str, script: str = "true", *, top: str = "", more: str = "", memory: int = 64) -> str:
    periodic = f'{BATCH}periodic {{\n cron = "0 3 1 1 *"\n}}\n{top}'
    text = job(name, script.replace('"', '\\"'), top=periodic, group=NO_RETRY, more=more)
    return text.replace("memory = 32", f"memory = {memory}")


def constraint(attribute: str, condition: str = 'operator = "is_set"') -> str:
    return f'constraint {{\n attribute = "${{attr.{attribute}}}"\n {condition}\n}}'


def template(text: str) -> str:
    return f'template {{\n data = <<EOT\n{text}\nEOT\n destination = "local/out"\n}}'


def shows(url: str, pattern: str) -> str:
    """Return a script that waits some seconds for a text in a response."""
    return f"for _ in $(seq 15); do curl -s {url} | grep {pattern} && exit; sleep 1; done; false"


_APART = "constraint {\n distinct_hosts = true\n}\n"
_NEAR = 'affinity {\n attribute = "${meta.twin}"\n value = "yes"\n weight = 100\n}'
_MARK = f"""curl -d '{json.dumps({"Meta": {"twin": "yes"}})}' {API}/client/metadata""".replace('"', '\\"')
TWIN = job("twin", f"{_MARK}; exec flock /run/twin sleep 9999", top=_APART).replace('group "g"', 'group "first"')
"""A service that holds a lock on its host; the scheduler would avoid a group with the same name."""
ANCHOR = job("anchor", group='max_client_disconnect = "1h"')
"""A service with a setting that is ignored since 1.10.0."""
_REPLAN = f"""import json, urllib.request as web
job = json.load(web.urlopen("{API}/job/anchor"))
job["Affinities"] = [dict(LTarget="$" + "{{node.class}}", RTarget="big", Operand="=", Weight=50)]
plan = json.load(web.urlopen("{API}/job/anchor/plan", json.dumps(dict(Job=job)).encode()))
assert plan["Annotations"]["DesiredTGUpdates"]["g"]["DestructiveUpdate"], "the job stays where it is"
"""
_FROM_THE_TABLE = "\n".join(
    # A machine may really have this speed, but only a measured processor has the second attribute.
    [constraint("cpu.frequency", 'value = "2500"'), constraint("cpu.usablecompute", 'operator = "is_not_set"')]
)

UP_TO_1_9 = {
    # 1.7.0: the processor is measured, not looked up by the instance type. A t3.small had 2,500 MHz.
    "cpu-table": (run("cpu-table", top=_FROM_THE_TABLE), "attr.cpu."),
    # 1.7.0: a task with `cores` may use only those.
    "core-isolation": (run("core-isolation", "[ $(nproc) -gt 1 ]").replace("cpu = 20", "cores = 1"), FAILED),
    # 1.7.0: raw_exec enforces the memory limit.
    "memory-limit": (run("memory-limit", "python3 -c 'bytes([1]) * 200_000_000'", memory=32), "memory limit of 32 MB"),
    # 1.7.0: distinct_hosts no longer keeps a job from one with its id in another namespace.
    "twin in other": (
        job("twin", "flock -n /run/twin true", top=f'{BATCH}namespace = "other"\n{_APART}{_NEAR}', group=NO_RETRY),
        FAILED,
    ),
    # 1.8.3: the command needs -now or -prepublish.
    "keyring-rotate": (run("keyring-rotate", "/opt/nomad/bin/nomad operator root keyring rotate", memory=256), FAILED),
    # 1.9.0: HCL1 is gone.
    "hcl1": (run("hcl1").replace("cpu = 20", '"cpu" = 20'), "Argument names must not be quoted"),
    # 1.9.4: longer deny lists. The test gives this variable to the agent.
    "env-denylist": (run("env-denylist", '[ -n "$CONSUL_LICENSE_PATH" ]'), FAILED),
    "execute-template": (
        run("execute-template", more=template('{{ define "a" }}a{{ end }}{{ executeTemplate "a" }}')),
        "executeTemplate: function is disabled",
    ),
    # 1.9.7, in the changelog only: it is now unique.advertise.address.
    "advertise": (run("advertise", top=constraint("nomad.advertise.address")), "attr.nomad.advertise.address"),
}

UP_TO_1_11 = {
    # 1.10.0: Nomad no longer derives Vault tokens from a token of its own, which the test gives to the agents.
    "vault-token": (
        run("vault-token", '[ -n "$VAULT_TOKEN" ]', more='vault {\n policies = ["default"]\n}'),
        "failed to derive Vault token",
    ),
    # 1.10.0: a new affinity no longer replaces allocations.
    "affinity": (run("affinity", "python3 local/out", more=template(_REPLAN)), "the job stays where it is"),
    # 1.10.1: a peer is no longer removed by its address, so Nomad does not look for this one.
    "peer-address": (
        run("peer-address", f"curl -sX DELETE {API}/operator/raft/peer?address=127.0.0.9:1 | grep 'not found'"),
        FAILED,
    ),
    # 1.10.1: without ACLs this path responds with 200 instead of an error.
    "token-self": (run("token-self", f"! curl -fs {API}/acl/token/self"), FAILED),
    # 1.10.2: a client no longer collects what it does not publish.
    "alloc-stats": (run("alloc-stats", shows(f"{API}/client/allocation/$NOMAD_ALLOC_ID/stats", "RSS.:[1-9]")), FAILED),
    # 1.10.2, in the changelog only: sprig's functions that are not hermetic are gone.
    "sprig": (run("sprig", more=template("{{ sprig_uuidv4 }}")), '"sprig_uuidv4" not defined'),
    # 1.11.0: the label has the id of the parent job.
    "broker-metrics": (run("broker-metrics", shows(METRICS, "broker_wait_time.*/periodic-")), FAILED),
    # 1.11.0: a node has no field Resources.
    "node-resources": (
        run("node-resources", f"curl -s {API}/node/${{node.unique.id}} | grep '\"Resources\":{{'"),
        FAILED,
    ),
    # 1.11.0: an attribute is gone, and two kinds of jobs are rejected.
    "bytes-free": (run("bytes-free", top=constraint("unique.storage.bytesfree")), "attr.unique.storage.bytesfree"),
    "sysbatch": (job("sysbatch", "true", top='type = "sysbatch"', group=NO_RETRY), "not have a reschedule policy"),
    "max-count": (job("max-count", group="count = 50001\nconstraint {\n distinct_hosts = true\n}"), "job_max_count"),
}


def with_acls(token: str) -> dict[str, tuple[str, str]]:
    """Return the jobs for a cluster with ACLs; `token` may write Nomad's policies."""
    policy = json.dumps({"Name": "team", "Rules": 'node { policy = "read" }\nnodes = 1'})
    write = f"curl -fsS --unix-socket $NOMAD_SECRETS_DIR/api.sock -H 'X-Nomad-Token: {token}' -d @local/out"
    return {
        # 1.10.0: a template no longer gives its task an identity in Consul. The stored job keeps the one that it has.
        "consul-identity": (
            run("consul-identity", "[ -s secrets/consul_token ]", more=template("{{ range services }}{{ end }}")),
            "when its file is submitted again",
        ),
        # 1.11.0: a policy with an unknown key is rejected.
        "acl-policy": (
            run("acl-policy", f"{write} localhost/v1/acl/policy/team", more=template(policy)),
            "Exit Code: 22",
        ),
    }
