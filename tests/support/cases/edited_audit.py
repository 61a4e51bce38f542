"""Change one host of a recorded sound cluster, for the variants of a defect that tests/hosts/audit does not plant."""

from base64 import b64encode
from datetime import datetime, timedelta
from typing import Any, Self

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from nomad_testkit.audit import Report, rules
from nomad_testkit.audit.judge import judge
from support.cases.audit_recordings import NOT_CHECKED, Json, load, patched, restored
from support.fakes.made_certificates import self_signed

UNKNOWN = {NOT_CHECKED: "needs a token with more rights"}


class Edited:
    """An agent on one host of a recording. Each method changes a fact, and returns the object itself."""

    def __init__(self, recording: str, host: str, agent: str) -> None:
        self.snapshot, self._host, self._agent = load(recording), host, agent
        self._has_cloud = True

    @property
    def stored(self) -> Json:
        """The facts of its host."""
        return dict(self.snapshot["hosts"][self._host])

    def host(self, **facts: Any) -> Self:
        self.snapshot = patched(self.snapshot, {"hosts": {self._host: facts}})
        return self

    def cluster(self, **facts: Any) -> Self:
        self.snapshot = patched(self.snapshot, {"cluster": facts})
        return self

    def then(self, host: str, agent: str) -> Self:
        """Go on with another agent."""
        self._host, self._agent = host, agent
        return self

    def connected(self) -> Self:
        """Take the EC2 API away."""
        self._has_cloud = False
        return self

    def agent(self, **facts: Any) -> Self:
        return self.host(**{self._agent: facts})

    def printed(self, **sections: str) -> Self:
        """Replace what the audit's script has printed about the host."""
        return self.host(sections={name.replace("_", "-"): text for name, text in sections.items()})

    def of_agent(self, **sections: str) -> Self:
        """Replace what it has printed about the agent."""
        return self.host(sections={f"{self._agent}.{name}": text for name, text in sections.items()})

    def unit(self, **properties: str) -> Self:
        lines = self.stored["sections"][f"{self._agent}.unit"].splitlines()
        kept = [line for line in lines if line.partition("=")[0] not in properties]
        return self.of_agent(unit="\n".join([*kept, *map("=".join, properties.items())]))

    def config(self, **settings: Any) -> Self:
        """Change the settings in effect."""
        return self.agent(observed={"config" if self._agent == "nomad" else "DebugConfig": settings})

    def file(self, path: str, **settings: str) -> Self:
        """Give the agent a file that was written after its start."""
        clocks = self.stored["sections"][f"{self._agent}.changes"].splitlines()[0]
        now = clocks.split()[1]
        pairs = [[name.replace("__", "."), value] for name, value in settings.items()]
        return self.of_agent(changes=f"{clocks}\n{now} {now} {path}").agent(on_disk={"files": {path: pairs}})

    def certificate(self, *, age: float, left: float, is_served: bool = True, is_stored: bool = True) -> Self:
        """Give the agent a certificate; the times are in days."""
        now = datetime.fromisoformat(self.snapshot["cluster"]["observed_at"])
        pem = self_signed(now - timedelta(days=age), now + timedelta(days=left))
        if is_stored:
            self.of_agent(certificates=f"file /etc/agent.pem\n{pem.decode()}")
        if is_served:
            der = x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)
            self.agent(served={"8501": b64encode(der).decode()})
        return self

    def admits(self, block: str, port: int) -> Self:
        """Add a rule to the host's security group."""
        group = self.stored["ec2"]["SecurityGroups"][0]["GroupId"]
        rule = {"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "IpRanges": [{"CidrIp": block}]}
        known = self.snapshot["cluster"]["cloud"]["security groups"][group]["IpPermissions"]
        return self.cluster(cloud={"security groups": {group: {"IpPermissions": [*known, rule]}}})

    def probed(self, sender: str, port: int, output: str) -> Self:
        """Replace what another host got when it connected to this one."""
        section = f"probe {self.stored['instance']['private_ip']}:{port}"
        self.snapshot = patched(self.snapshot, {"hosts": {sender: {"sections": {section: output}}}})
        return self

    def judged_by(self, rule: str) -> Report:
        facts = restored(self.snapshot)
        if not self._has_cloud:
            facts.cloud._client = None
        return judge(facts, [one for one in rules() if one.id == rule])
