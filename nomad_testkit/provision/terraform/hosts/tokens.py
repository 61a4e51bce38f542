"""Find a management token of an agent's ACLs, by asking its servers about each candidate; or bootstrap them."""

from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import chain

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.provision.terraform.hosts.credential_sources import OPTION, NotThere, Sources, tokens_in
from nomad_testkit.redaction import remember
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

BOOTSTRAP_OPTION = "--nomad-bootstrap-acls"
LATE_SECONDS = 10.0
"""How long after the election and the end of the user data a token may still appear; a unit may store it."""
NAMED_SECONDS = 60.0
"""The same if the user has named its source."""
_MOST_CANDIDATES = 200
_GLOBAL_MANAGEMENT = "00000000-0000-0000-0000-000000000001"
"""The id of Consul's policy that allows everything."""
_NOTHING, _READS, _OPERATES, _MANAGES = range(4)


@dataclass(frozen=True, slots=True)
class Token:
    """A token, and where it came from; an empty one if the agents need none."""

    source: str = ""
    value: str = field(default="", repr=False)
    manages: bool = False


class TokenSearch:
    """A probe for the token of one agent; `configured` are the tokens in its servers' files."""

    def __init__(
        self, agent: AgentName, sources: Sources, configured: Sequence[tuple[str, str]], deadline: Deadline
    ) -> None:
        self._agent, self._sources, self._configured, self._deadline = agent, sources, configured, deadline
        cluster, self._name, self._product = sources.cluster, f"{agent}_token", agent.capitalize()
        self._servers = cluster.consul_servers if agent == "consul" else cluster.nomad_servers
        self._patience: Deadline | None = None
        self._turn = 0

    def __call__(self) -> Ok[Token] | Pending | Broken:
        """Look once. Raise SettingsError for a source that cannot ever have a token."""
        server = self._servers[self._turn % len(self._servers)]
        try:
            with closing(server.api_with(self._agent, None)) as client:
                if not client.leader():
                    raise HostError(f"{self._product} on {server} has no leader, which has to confirm a token")
            return self._named(server) if self._name in self._sources.settings.credential else self._nearby(server)
        except (AgentApiError, HostError) as error:
            self._turn += 1
            return Pending(str(error))

    def _named(self, server: Host) -> Ok[Token] | Pending | Broken:
        source = self._sources.settings.credential[self._name]
        try:
            tokens = [token for text in self._sources.named(self._name) for token in tokens_in(text)]
            remember(*tokens)
            rank, token = self._best(server, ((source, token) for token in tokens))
            if rank:
                return Ok(token)
            refused = f"{self._product} does not accept it, or it may not read the agents"
            why = str(self._sources.wrong(self._name, refused if tokens else "it has no token"))
        except NotThere as error:
            why = str(error)
        return Broken(why) if self._is_settled() and self._has_waited(NAMED_SECONDS) else Pending(why)

    def _nearby(self, server: Host) -> Ok[Token] | Pending | Broken:
        is_settled = self._is_settled()  # before the search, which else could miss the user data's last step
        rank, token = self._best(server, chain(self._configured, self._sources.nearby(self._servers)))
        if rank == _MANAGES:
            return Ok(token)
        anonymous = self._rights(server, None)
        bootstraps = self._sources.settings.bootstrap_acls
        if anonymous == _OPERATES and not bootstraps:
            return Ok(Token())
        refusal = ""
        if bootstraps and is_settled:
            try:
                return Ok(self._bootstrap(server))
            except AgentApiError as error:
                if error.status not in (400, 403):
                    raise
                refusal = error.message.strip()
        if not (is_settled and self._has_waited(LATE_SECONDS)):
            return Pending(self._lacking(refusal))
        if rank or anonymous:
            return Ok(token if rank >= anonymous else Token())
        return Broken(self._lacking(refusal))

    def _best(self, server: Host, candidates: Iterable[tuple[str, str]]) -> tuple[int, Token]:
        """Return the candidate with the most rights, and these. Raise AgentApiError."""
        best, tried = (_NOTHING, Token()), set[str]()
        for source, value in candidates:
            if value in tried or len(tried) >= _MOST_CANDIDATES:
                continue
            tried.add(value)
            if (rank := self._rank(server, value)) > best[0]:
                best = rank, Token(source, value, manages=rank == _MANAGES)
            if rank == _MANAGES:
                break
        return best

    def _rank(self, server: Host, token: str) -> int:
        with closing(server.api_with(self._agent, token)) as client:
            try:
                facts = client.get("/v1/acl/token/self")
            except AgentApiError as error:
                if error.status is None:
                    raise
                return _NOTHING  # Nomad's status for an unknown token depends on its version
        if not isinstance(facts, dict) or facts.get("SecretID") != token:
            return _NOTHING
        remember(token)
        policies = [policy.get("ID") for policy in facts.get("Policies") or () if isinstance(policy, dict)]
        is_management = facts.get("Type") == "management" or _GLOBAL_MANAGEMENT in policies
        return _MANAGES if is_management else self._rights(server, token)

    def _rights(self, server: Host, token: str | None) -> int:
        with closing(server.api_with(self._agent, token)) as client:
            for rank, path in ((_NOTHING, "/v1/agent/self"), (_READS, "/v1/operator/raft/configuration")):
                try:
                    client.get(path)
                except AgentApiError as error:
                    if error.status != 403:
                        raise
                    return rank
        return _OPERATES

    def _bootstrap(self, server: Host) -> Token:
        with closing(server.api_with(self._agent, None)) as client:
            return Token(BOOTSTRAP_OPTION, client.bootstrap_acls(), manages=True)

    def _is_settled(self) -> bool:
        """Whether the servers' user data has ended: it may bootstrap the ACLs, and fail if that has been done."""
        return all(host.unit_state(USER_DATA_UNIT).active != "activating" for host in self._servers)

    def _has_waited(self, seconds: float) -> bool:
        self._patience = self._patience or self._deadline.child(seconds)
        return self._patience.passed

    def _lacking(self, refusal: str) -> str:
        unread = "".join(f"; {source} cannot be read: {why}" for source, why in self._sources.failures.items())
        other = f"or, if nothing bootstraps these ACLs, let the run do so with {BOOTSTRAP_OPTION}"
        return (
            f"{self._product} has ACLs; expected a management token in the outputs, the variables, the state or the "
            f"servers' files, found none{unread}. Name its source with {OPTION} {self._name}=... (output:NAME, "
            f"variable:NAME, secret:ID, parameter:NAME, host:/FILE or consul:KEY), "
            + (f"since they cannot be bootstrapped: {refusal}" if refusal else other)
        )
