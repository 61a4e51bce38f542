"""A Nomad and a Consul with ACLs, full of other people's things, which are reached only through a recording proxy."""

import hashlib
import json
import re
import sys
import uuid
from typing import Any

from support.eventually import eventually
from support.labs.plain_agents import CLOUDS, CONSUL_READER, LOAD_BALANCER, READER, SUBMITTER, Network, programs

PROXY = "127.0.0.9"
HOSTS = {"one": "10.77.0.1", "spare": "10.77.0.2", "database": "10.77.0.3"}
"""The server and client, a client that an operator has made ineligible, and another team's host with Consul alone."""
JOB = """
job "{name}" {{
  namespace = "{namespace}"
  type      = "{type}"
  priority  = 20
  group "theirs" {{
    {group}
    task "sleep" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sleep"
        args    = ["3600"]
      }}
      resources {{
        cpu    = 20
        memory = 16
      }}
    }}
  }}
}}
"""
SHOP = 'service {\n name = "shop"\n tags = ["traefik.enable=true"]\n}'


def job_file(name: str, namespace: str = "default", group: str = "", kind: str = "service") -> str:
    return JOB.format(name=name, namespace=namespace, group=group, type=kind)


class Production:
    """`environment` has tokens with exactly the documented policies, for the namespace ``dev``."""

    def __init__(self, inside: Network) -> None:
        self.network, self._programs, self._management = inside, programs(), str(uuid.uuid4())
        self.operator = {
            "NOMAD_ADDR": f"http://{PROXY}:4646",
            "NOMAD_NAMESPACE": "dev",
            "NOMAD_TOKEN": self._management,
            "CONSUL_HTTP_ADDR": f"{PROXY}:8500",
            "CONSUL_HTTP_TOKEN": self._management,
        }
        for address in HOSTS.values():
            inside.run("ip", "address", "add", f"{address}/32", "dev", "lo")
        for port in ("4646", "8500"):
            inside.start(sys.executable, str(LOAD_BALANCER), PROXY, port, "127.0.0.1", log_name="requests")
        self._start_agents()
        self._fill()
        self.environment = self.operator | self._documented_tokens()

    def _start_agents(self) -> None:
        folder, token = self.network.folder, self._management
        for number, (name, address) in enumerate(HOSTS.items(), 1):
            local = f"127.0.0.{number}"  # their own addresses lead to no API, so nothing gets past the proxy
            tokens = {"agent": token} | ({"initial_management": token} if number == 1 else {})
            self._start(
                "consul",
                name,
                {"node_name": name, "bind_addr": address, "client_addr": local, "retry_join": [HOSTS["one"]]},
                {"server": number == 1, "bootstrap": number == 1, "retry_interval": "1s", "ports": {"grpc_tls": -1}},
                {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}},
                {"performance": {"raft_multiplier": 1}},
            )
            if name == "database":
                continue
            options = {"fingerprint.denylist": CLOUDS, "driver.allowlist": "raw_exec"}
            eventually("Consul", lambda name=name: name in self.consul("catalog", "nodes", check=False))  # type: ignore[misc]
            self._start(
                "nomad",
                name,
                {"name": name, "bind_addr": address, "addresses": {"http": local}, "acl": {"enabled": True}},
                {"advertise": dict.fromkeys(("http", "rpc", "serf"), address)},
                {"server": {"enabled": True, "bootstrap_expect": 1}} if number == 1 else {},
                {"client": {"enabled": True, "servers": [HOSTS["one"]], "network_interface": "lo", "options": options}},
                {"plugin": {"raw_exec": {"config": {"enabled": True}}}},
                {"consul": {"address": f"{local}:8500", "token": token, "checks_use_advertise": False}},
            )
            if number == 1:  # a client that finds no leader waits for up to half a minute
                (folder / "management").write_text(token)
                eventually("a leader", lambda: self.nomad("acl", "bootstrap", str(folder / "management"), check=False))
        eventually("the clients", lambda: self.nomad("node", "status").count(" ready") == 2)

    def _start(self, agent: str, name: str, *parts: dict[str, Any]) -> None:
        path = self.network.folder / f"{agent}-{name}"
        facts = {"data_dir": str(path), "disable_update_check": True}
        path.with_suffix(".json").write_text(json.dumps(facts | {k: v for part in parts for k, v in part.items()}))
        option = "-config-file" if agent == "consul" else "-config"
        self.network.start(self._programs[agent], "agent", f"{option}={path}.json", log_name=path.name)

    def _fill(self) -> None:
        for namespace in ("dev", "prod"):
            self.nomad("namespace", "apply", namespace)
            self.nomad("var", "put", f"-namespace={namespace}", "app/settings", "owner=others")
        self.nomad("var", "put", "-namespace=prod", "of/prod", "owner=others")
        self.consul("kv", "put", "app/settings", "others")
        self.submit(job_file("agent", "prod", kind="system"))
        eventually("the system job", lambda: len(self.state()["allocations"]) == 2)
        (spare,) = [node["ID"] for node in self.api("/v1/nodes") if node["Name"] == "spare"]
        self.nomad("node", "eligibility", "-disable", spare)
        for text in (job_file("web", "dev"), job_file("web", "prod"), job_file("shop", "prod", SHOP)):
            self.submit(text)
        eventually("the jobs", self.state, lambda state: len(state["allocations"]) == 5 and state["shop"])

    def _documented_tokens(self) -> dict[str, str]:
        policy = self.network.folder / "policy.hcl"
        policy.write_text(READER + SUBMITTER.replace('"default"', '"dev"'))
        self.nomad("acl", "policy", "apply", "documented", str(policy))
        self.consul("acl", "policy", "create", "-name=documented", f"-rules={CONSUL_READER}")
        nomad = self.nomad("acl", "token", "create", "-policy=documented", "-json")
        consul = self.consul("acl", "token", "create", "-policy-name=documented", "-format=json")
        return {"NOMAD_TOKEN": json.loads(nomad)["SecretID"], "CONSUL_HTTP_TOKEN": json.loads(consul)["SecretID"]}

    def nomad(self, *arguments: str, check: bool = True) -> str:
        """Run `nomad` as the cluster's owner, past the proxy."""
        env = {"NOMAD_TOKEN": self._management}
        return self.network.run(self._programs["nomad"], *arguments, env=env, check=check).stdout

    def consul(self, *arguments: str, check: bool = True) -> str:
        """Run `consul` as the cluster's owner, past the proxy."""
        env = {"CONSUL_HTTP_TOKEN": self._management}
        return self.network.run(self._programs["consul"], *arguments, env=env, check=check).stdout

    def submit(self, text: str) -> None:
        (path := self.network.folder / "job.nomad.hcl").write_text(text)
        self.nomad("job", "run", "-detach", str(path))

    def api(self, path: str, port: int = 4646) -> Any:
        """Read from Nomad, or on its port from Consul, which takes the same bearer token."""
        options = [f"-address=http://127.0.0.1:{port}", "-H", f"Authorization: Bearer {self._management}", "-X", "GET"]
        return json.loads(self.network.run(self._programs["nomad"], "operator", "api", *options, path).stdout)

    def state(self) -> dict[str, Any]:
        """Return what the owners have in the cluster; the indices show also a change that was undone."""

        def listed(path: str, *fields: str, port: int = 4646) -> list[list[Any]]:
            return sorted([row[name] for name in fields] for row in self.api(path, port))

        allocations = listed("/v1/allocations?namespace=*", "ClientStatus", "Namespace", "JobID", "ID")
        return {
            "jobs": listed("/v1/jobs?namespace=*", "Namespace", "ID", "JobModifyIndex", "Stop"),
            "allocations": [row for row in allocations if row[0] == "running"],
            "nodes": listed("/v1/nodes", "Name", "SchedulingEligibility", "Drain"),
            "variables": listed("/v1/vars?namespace=*", "Namespace", "Path", "ModifyIndex"),
            "keys": listed("/v1/kv/?recurse", "Key", "ModifyIndex", port=8500),
            "shop": listed("/v1/catalog/service/shop", "ServiceID", "ServiceTags", port=8500),
            "members": listed("/v1/agent/members", "Name", port=8500),
        }

    def has_seen(self, token: str) -> bool:
        """Return whether a request has carried a token since the last call of `requests`."""
        return hashlib.sha256(token.encode()).hexdigest() in (self.network.folder / "requests.log").read_text()

    def requests(self) -> list[str]:
        """Return the method and path of each request since the last call."""
        log = self.network.folder / "requests.log"
        text = log.read_text(errors="replace")
        log.write_text("")
        return re.findall(r"^[A-Z]+ /\S*$", text, re.MULTILINE)

    def writes(self) -> set[str]:
        """Return the writes since the last call, with their namespace and without random suffixes."""
        writes = (line for line in self.requests() if not line.startswith(("GET ", "POST /v1/jobs/parse")))
        writes = (line for line in writes if "/plan?" not in line)
        return {re.sub(r"-[0-9a-f]{6}\b|purge=\w+&|region=global&", "", line) for line in writes}
