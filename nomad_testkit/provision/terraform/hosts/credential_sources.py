"""Where the tokens and certificates of a configuration's cluster are: in the sources that the user names, or nearby.

Only the run's own state, variables and hosts are searched. The environment never is: its tokens are another cluster's.
"""

import json
import re
import shlex
from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, HostError, SettingsError
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.redaction import remember
from nomad_testkit.redaction.formats import UUID
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, describe_error
from nomad_testkit.targets.base import as_target

OPTION = "--nomad-credential"
_WORD = re.compile(r"[!-~]{8,256}")
"""What an HTTP header can carry; Consul's initial token need not be a UUID."""
_NOT_YET = ("ResourceNotFoundException", "ParameterNotFound")
_STORES = {"aws_secretsmanager_secret": ("secret", "arn"), "aws_ssm_parameter": ("parameter", "name")}
"""The resources into which user data may write: the kind of source, and the attribute that identifies one."""
_VALUES = {"random_uuid": "result", "aws_secretsmanager_secret_version": "secret_string", "aws_ssm_parameter": "value"}
_GREP = f"-type f -size -64k -exec grep -IHoE '{UUID}' {{}} +"
_SEARCH = (
    "find /etc /opt /run /srv /var/lib /var/tmp /usr/local -xdev -maxdepth 4 -name alloc -prune -o "
    f"'(' -ipath '*token*' -o -ipath '*bootstrap*' -o -ipath '*acl*' -o -ipath '*secret*' ')' {_GREP}; "
    f"find /tmp /root /home /var/lib/cloud/instance/scripts/ -xdev -maxdepth 3 {_GREP}; "
    f"grep -sIHoE '{UUID}' /var/lib/cloud/instance/user-data.txt /var/log/user-data.log "
    "/var/log/cloud-init-output.log; true"
)
"""Prints the UUIDs in the files where user data keeps or logs the result of `acl bootstrap`."""

Found = Iterator[tuple[str, str]]
"""Texts, each after the description of its source."""


class NotThere(Exception):
    """A source has no value; user data may still store one."""


def tokens_in(text: str) -> list[str]:
    r"""List what may be a token in a text, such as the output of `acl bootstrap`.

    >>> tokens_in("Secret ID = 9184ec35-65d4-9258-61e3-0c066d0a45c5"), tokens_in("my-own-token\n")
    (['9184ec35-65d4-9258-61e3-0c066d0a45c5'], ['my-own-token'])
    """
    return uuids_in(text) or [word for word in [text.strip()] if _WORD.fullmatch(word)]


def uuids_in(text: str) -> list[str]:
    """List the UUIDs in a text."""
    return [found[0] for found in re.finditer(UUID, text)]


def mask_likely_tokens(state: State) -> None:
    """Mask the UUIDs that Terraform has generated or keeps secret: failing user data may log them."""
    values = [one.values.get(name) for kind, name in _VALUES.items() for one in state.of_type(kind)]
    remember(*uuids_in(json.dumps([*values, *(state.outputs[name] for name in state.sensitive)])))


@dataclass(frozen=True)
class Sources:
    """The places of one run."""

    cluster: Cluster
    state: State
    settings: Settings
    failures: dict[str, str] = field(default_factory=dict)
    """Why a secret or parameter of the state could not be read."""

    def named(self, name: str) -> list[str]:
        """Return the values in the source that the settings name for a credential; each host may have one.

        Raise NotThere, and SettingsError if the source cannot ever have one.
        """
        source, _, key = self.settings.credential[name].partition("#")
        kind, _, where = source.partition(":")
        try:
            values = self._read(kind, where)
        except AWS_ERRORS as error:
            raise self.wrong(name, f"it cannot be read: {describe_error(error)}") from error
        except LookupError as error:
            raise self.wrong(name, error.args[0]) from None
        except NotThere as error:
            raise NotThere(self._but(name, str(error))) from None
        if key:
            values = [member for value in values if (member := _member(value, key))]
        if not any(value.strip() for value in values):
            why = f"it is no JSON object with the key {key}" if key else "it is empty"
            raise self.wrong(name, why) if kind in ("output", "variable") else NotThere(self._but(name, why))
        return values

    def wrong(self, name: str, why: str) -> SettingsError:
        """Return the error for the source that the settings name for a credential."""
        return SettingsError(self._but(name, why))

    def _but(self, name: str, why: str) -> str:
        # Not as the user wrote it: the redactor would mask what follows `secret:`.
        kind, _, where = self.settings.credential[name].partition(":")
        place = {"host": "file", "consul": "Consul key"}.get(kind, kind)
        return f"expected the {name} in the {place} {where} ({self.settings.source(f'credential {name}')}), but {why}"

    def nearby(self, servers: Sequence[Host]) -> Found:
        """Yield what may be a token, from the state, the variables, and the files of some hosts."""
        for kind, values in (("output", self.state.outputs), ("variable", self._variables)):
            for name, value in values.items():
                find = tokens_in if "token" in name.lower() else uuids_in
                yield from ((f"{kind}:{name}", token) for token in find(_text(value)))
        for kind, attribute in _VALUES.items():
            for resource in self.state.of_type(kind):
                yield from ((resource.address, token) for token in uuids_in(_text(resource.values.get(attribute))))
        yield from self._stored()
        for host in servers:
            with suppress(HostError):
                for line in host.run(_SEARCH, sudo=True, check=False).stdout.splitlines():
                    path, _, token = line.rpartition(":")
                    yield f"host:{path}", token
        with suppress(NotThere):
            yield from ((f"consul:{key}", token) for key, text in self._keys("") for token in uuids_in(text))

    @property
    def _variables(self) -> Mapping[str, Any]:
        return self.cluster.example.variables if self.cluster.example else {}

    def _stored(self) -> Found:
        for resource in self.state.of_type(*_STORES):
            kind, attribute = _STORES[resource.type]
            source = f"{kind}:{resource.address}"
            if source in self.failures:
                continue
            try:
                yield from ((source, token) for token in uuids_in(self._from_aws(kind, resource.values[attribute])))
            except NotThere:
                continue
            except AWS_ERRORS as error:
                self.failures[source] = describe_error(error)

    def _read(self, kind: str, where: str) -> list[str]:
        if kind in ("output", "variable"):
            values = self.state.outputs if kind == "output" else self._variables
            if where not in values:
                raise LookupError(f"there is no such {kind}; found: {', '.join(sorted(values)) or 'none'}")
            return [_text(values[where])]
        if kind == "host":
            return self._files(where)
        if kind == "consul":
            if not self.cluster.consul_servers:
                raise LookupError("the cluster has no Consul server")
            return [text for key, text in self._keys(where) if key == where]
        # The name of a secret often differs from run to run, but its address in the state does not.
        ids = {one.address: one.values.get(_STORES[one.type][1]) for one in self.state.of_type(*_STORES)}
        return [self._from_aws(kind, ids.get(where) or where)]

    def _from_aws(self, kind: str, name: str) -> str:
        client = as_target(self.cluster.target).client
        try:
            if kind == "parameter":
                return str(client("ssm").get_parameter(Name=name, WithDecryption=True)["Parameter"]["Value"])
            secret = client("secretsmanager").get_secret_value(SecretId=name)
        except AWS_ERRORS as error:
            if code_of(error) in _NOT_YET:
                raise NotThere("it does not exist, or has no value") from None
            raise
        return str(secret.get("SecretString") or secret.get("SecretBinary", b"").decode(errors="replace"))

    def _files(self, path: str) -> list[str]:
        """Read a file of the servers, or else of the other hosts."""
        servers = list(dict.fromkeys((*self.cluster.nomad_servers, *self.cluster.consul_servers)))
        for hosts in (servers, [host for host in self.cluster.hosts if host not in servers]):
            texts = []
            for host in hosts:
                with suppress(HostError):
                    texts.append(host.run(f"cat -- {shlex.quote(path)}", sudo=True, check=False).stdout)
            if any(texts):
                return list(filter(None, texts))
        raise NotThere("no host has that file")

    def _keys(self, prefix: str) -> list[tuple[str, str]]:
        """Read the keys with a prefix from Consul's key/value store."""
        secrets = self.cluster.secrets
        for host in self.cluster.consul_servers:
            token = secrets.access.consul_token if secrets else None
            with suppress(AgentApiError), closing(host.api_with("consul", token)) as client:
                entries = client.get(f"/v1/kv/{quote(prefix)}", recurse="")
                return [(one["Key"], b64decode(one["Value"] or "").decode(errors="replace")) for one in entries]
        raise NotThere("Consul has no such key, or does not show it")


def _text(value: object) -> str:
    return value if isinstance(value, str) else "" if value is None else json.dumps(value, default=str)


def _member(text: str, key: str) -> str:
    with suppress(ValueError, LookupError, TypeError):
        return _text(json.loads(text)[key])
    return ""
