"""The configuration that an agent would load at its next start."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import option_values, read_files, values_in
from nomad_testkit.ssh import SshConnection

_KEYRINGS = {"consul": "serf/local.keyring", "nomad": "server/serf.keyring"}
_TLS_FILE = re.compile(r"(tls\.(\w+\.)?)?(ca_file|ca_path|cert_file|key_file)")
_VOLUME = re.compile(r"client\.host_volume\..+\.path")
_SECRET = re.compile(r"(.*\.)?(encrypt|\w*token|password|secret\w*|auth)|acl\.tokens\..*")
_REPORTED_AS = {
    "consul": {
        "server": "ServerMode",
        "acl.enabled": "ACLsEnabled",
        "acl.default_policy": "ACLResolverSettings.ACLDefaultPolicy",
        "leave_on_terminate": "LeaveOnTerm",
        "ports.http": "HTTPPort",
        "ports.https": "HTTPSPort",
        "ports.serf_lan": "SerfPortLAN",
        "ports.server": "ServerPort",
    },
    "nomad": {
        "name": "NodeName",
        "leave_on_terminate": "LeaveOnTerm",
        "tls.http": "TLSConfig.EnableHTTP",
        "tls.rpc": "TLSConfig.EnableRPC",
    },
}
"""The agents report most other settings under their own names, in camel case."""
_OPTIONS = {"dc": "datacenter", "node": "name", "bind": "bind_addr", "client": "client.enabled"}


@dataclass(frozen=True, slots=True)
class OnDisk:
    """The settings in an agent's files. They contain secrets."""

    files: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict, repr=False)
    """The dotted paths and values of each file, in the order in which the agent loads them."""
    arguments: Sequence[str] = field(default=(), repr=False)
    """The command line of the running agent, or else that of its unit."""
    keyring: str = field(default="", repr=False)
    """The file in which the agent keeps the gossip keys that it uses."""

    @classmethod
    def read(cls, ssh: SshConnection, agent: Agent, data_dir: str) -> OnDisk:
        """Read the files of an agent. Raises HostError."""
        keyring = f"{data_dir}/{_KEYRINGS[agent.name]}"
        paths = list(agent.config_paths)
        if data_dir:
            paths.append(keyring)
        texts = read_files(ssh, paths)
        keys = texts.pop(keyring, "")
        return cls({path: values_in(text) for path, text in texts.items()}, agent.arguments, keys)

    @property
    def values(self) -> list[tuple[str, str]]:
        """All paths and values, also those that a later one replaces."""
        inline = [pair for text in option_values(self.arguments, "hcl") for pair in values_in(text)]
        return [*(pair for pairs in self.files.values() for pair in pairs), *inline]

    @property
    def gossip_key(self) -> str:
        """The key with which the agent would start on an empty data directory."""
        settings = dict(self.values)
        return [
            settings.get("encrypt") or settings.get("server.encrypt", ""),
            *option_values(self.arguments, "encrypt"),
        ][-1]

    def needed(self, agent: str) -> dict[str, str]:
        """Map the settings whose files and directories the agent opens at its start to their values."""
        settings = dict(self.values)
        uses_tls = agent == "consul" or "true" in (settings.get("tls.http"), settings.get("tls.rpc"))
        return {
            name: value
            for name, value in settings.items()
            if value and ((uses_tls and _TLS_FILE.fullmatch(name)) or _VOLUME.fullmatch(name))
        }

    def with_secrets(self, agent: str) -> list[str]:
        """List the files from which the agent loads a private key, a gossip key or a token."""
        keys = [path for name, path in self.needed(agent).items() if name.endswith("key_file")]
        return keys + [
            file
            for file, pairs in self.files.items()
            if any(value and _SECRET.fullmatch(name) for name, value in pairs)
        ]

    def compared(self, agent: str, file: str, reported: Mapping[str, Any]) -> Iterator[tuple[str, str, str | None]]:
        """Yield each setting that a file decides, its value, and the value in effect; None if that is unknown."""
        given = {word.lstrip("-").partition("=")[0] for word in self.arguments if word.startswith("-")}
        overridden = {_OPTIONS.get(name, name.replace("-", "_")) for name in given}
        overridden |= {"node_name"} if "node" in given else set()
        last = {name: path for path, pairs in self.files.items() for name, _ in pairs}
        counts = Counter(name for name, _ in self.files[file])
        for name, value in dict(self.files[file]).items():
            # Consul reports bootstrap_expect = 1 as bootstrap = true.
            if last[name] != file or name.startswith("bootstrap") or {name, name.rpartition(".")[2]} & overridden:
                continue
            running = _find(reported, _REPORTED_AS[agent].get(name, name))
            # The agents convert durations and expand templates, and hide secrets.
            fits = value.lstrip("-").isdigit() if type(running) is int else isinstance(running, bool | str)
            is_plain = counts[name] == 1 and re.fullmatch(r"[\w./-]*", value) and not re.fullmatch(r"\d+[a-z]+", value)
            is_known = fits and is_plain and running != "hidden" and not _SECRET.fullmatch(name)
            yield (
                name,
                value,
                (str(running).lower() if isinstance(running, bool) else str(running)) if is_known else None,
            )


def _find(reported: Any, path: str) -> Any:
    """Look a setting up by its name in a file.

    >>> _find({"Client": {"NodeClass": "web"}}, "client.node_class")
    'web'
    """
    for key in path.replace("_", "").lower().split("."):
        fields = reported.items() if isinstance(reported, Mapping) else ()
        reported = next((value for name, value in fields if name.replace("_", "").lower() == key), None)
    return reported
