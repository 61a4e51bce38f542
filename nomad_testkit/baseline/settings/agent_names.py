"""The settings in an agent's files and flags, and the keys under which the agent reports them."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments
from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.settings.values import recorded
from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.wording import safe_key

_NOT_COMPARED = re.compile(r"config(_dir|_file|_format)?|hcl|name|node(_name|_id)?|(server\.)?bootstrap(_expect)?")
_OF_BOTH = (
    (r"address(es)?$", "addr"),
    (r"_on_terminate$", "_on_term"),
    (r"_on_interrupt$", "_on_int"),
    (r"^dc$", "datacenter"),
)
_REPORTED_AS = {
    "nomad": (
        (r"^(client|server|eventlog)$", r"\1.enabled"),
        (r"^(retry_\w+)", r"server.server_join.\1"),
        (r"^join$", "server.server_join.start_join"),
        (r"^encrypt$", "server.encrypt"),
        (r"^consul[._]ssl$", "consul.enable_ssl"),
        (r"^servers$", "client.servers"),
        (r"^(client\.(cpu|memory))_total", r"\1"),
        (r"^client\.drain_on_shutdown", "client.drain"),
        (r"disable_file_sandbox$", "disable_sandbox"),
        (r"create_from_role$", "role"),
        (r"raft_boltdb", "raft_bolt"),
        (r"^keyring\.", "kek_providers."),
    ),
    "consul": (
        (r"^(limits|performance)\.", ""),
        (r"^http_config\.allow", "allow"),
        (r"^(check|service)\.", r"\1s."),
        (r"^verify_incoming_(https|rpc)$", r"tls.\1.verify_incoming"),
        (r"\.tls_cipher_suites$", ".cipher_suites"),
        (r"^acl_replication_token$", "acl.tokens.replication"),
        (r"^(dns|http)_config\.", r"\1."),
        (r"^ports\.(\w+?)(_port)?$", r"\1_port"),
        (r"^addresses\.(\w+)", r"\1_addrs"),
        (r"^tls\.defaults\.|^(?=verify_|(ca|cert|key)_(file|path))", "tls.internal_rpc."),
        (r"^server$", "server_mode"),
        (r"^ui$", "ui_config.enabled"),
        (r"^(start_)?join", "retry_join"),
        (r"^(retry_(join|interval|max)|advertise(_addr)?|reconnect_timeout)$", r"\1_lan"),
        (r"^serf_([lw]an)$", r"serf_bind_\1"),
        (r"^raft_multiplier$", "raft_election_timeout"),
        (r"^enable_script_checks$", "enable_remote_script_checks"),
        (r"^acl\.enable_token_replication$", "acl_token_replication"),
        (r"^acl(\.tokens\.|_)agent_master(_token)?$", "acl_agent_recovery_token"),
        (r"^acl(\.tokens\.|_)(master|initial_management)(_token)?$", "acl_initial_management_token"),
        (r"^acl_token$", "acl_default_token"),
        (r"^acl_datacenter$", "primary_datacenter"),
        (r"^unix_sockets", "unix_socket"),
        (r"^config_entries", "config_entry"),
        (r"prometheus_retention_time$", "prometheus_expiration"),
    ),
}
"""Replacements for the names whose words are not those of their keys."""
_MOST_OTHER_LETTERS = 24


def written(agent: Agent, files: Mapping[str, str], general: General) -> Facts:
    """Return what the files and the command line of an agent set."""
    pairs = [*assignments(agent, files), *_flags(agent.arguments)]
    return {safe_key(general(name)): recorded(name, text) for name, text in pairs if not _NOT_COMPARED.fullmatch(name)}


def _flags(arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    for word, following in zip(arguments, [*arguments[1:], "-"], strict=False):
        if found := re.fullmatch(r"--?([a-z]+(?:-[a-z]+)*)(?:=(.*))?", word):
            name, text = found[1].replace("-", "_"), found[2]
            if text is None:
                text = "true" if following.startswith("-") else following
            if name in ("meta", "node_meta") and (pair := re.fullmatch(r"([^=:]+)[=:](.*)", text)):
                name, text = f"{name}.{pair[1]}", pair[2]
            yield name, text


def names_by_key(agent: str, names: Iterable[str], keys: Iterable[str]) -> dict[str, str]:
    """Map each key to the name that sets it: the shortest key that has all words of the name.

    >>> names_by_key("consul", ["ports.http", "unknown"], ["HTTPPort", "HTTPSPort"])
    {'HTTPPort': 'ports.http'}
    """
    letters = {key: "".join(words_of(key)) for key in keys}
    shortest_first = sorted(letters, key=lambda key: (len(letters[key]), key))
    found = {}
    for name in names:
        words = sorted(words_of(canonical(agent, name)), key=len, reverse=True)
        if key := next((key for key in shortest_first if _has_words(letters[key], words)), None):
            found[key] = name
    return found


def canonical(agent: str, name: str) -> str:
    """Return a name in the words of the agent's report."""
    for pattern, instead in (*_OF_BOTH, *_REPORTED_AS.get(agent, ())):
        name = re.sub(pattern, instead, name)
    return name


def words_of(name: str) -> list[str]:
    """Split a name or a key.

    >>> words_of("Client.GCMaxAllocs"), words_of("gc_max_allocs"), words_of("ACLsEnabled")
    (['client', 'gc', 'max', 'allocs'], ['gc', 'max', 'allocs'], ['acls', 'enabled'])
    """
    return [word.lower() for word in re.findall(r"[A-Z]+s?(?![a-z])|[A-Z]?[a-z0-9]+", name)]


def _has_words(letters: str, words: Sequence[str]) -> bool:
    for word in words:
        if word not in letters:
            return False
        letters = letters.replace(word, " ", 1)
    return bool(words) and len(letters) - len(words) <= _MOST_OTHER_LETTERS


def spelled(key: str) -> str:
    """Return the likely name of a key that no known file sets.

    >>> spelled("Client.MaxKillTimeout"), spelled("Client.Meta.my-role")
    ('client.max_kill_timeout', 'client.meta.my-role')
    """
    return ".".join("_".join(words_of(part)) if part[:1].isupper() else part for part in key.split("."))
