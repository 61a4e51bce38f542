"""Find out how to log in to the hosts of a configuration: with which key, as which user, and through which host."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.cluster.secrets import LOGIN, RunSecrets
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.provision.apply import Applied, Context
from nomad_testkit.provision.terraform.hosts.credential_sources import mask_likely_tokens
from nomad_testkit.provision.terraform.hosts.role_discovery import is_bastion
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import Target, find_image, find_instances, group_of
from nomad_testkit.targets.login.description import Login

_USERS = {
    "ubuntu": "ubuntu",
    "debian": "admin",
    "rocky": "rocky",
    "centos": "centos",
    "fedora": "fedora",
    "flatcar": "core",
    "amzn|al20|amazon.?linux|rhel|suse|alma": "ec2-user",
}
"""Words in the name or description of an AMI, and its default user."""
_KEY_HOLDERS = ("local_file", "local_sensitive_file", "aws_secretsmanager_secret_version", "aws_ssm_parameter")


def with_login(secrets: RunSecrets | None, applied: Applied, context: Context) -> RunSecrets | None:
    """Return the run's secrets with the login to its hosts; unchanged if the kit's own modules need none.

    Raise boto3's errors.
    """
    run, target, settings = context.run, context.target, context.settings
    jump_host = (target.name == "aws" and settings.aws_jump_host) or ""
    if applied.state is None and not jump_host:
        return secrets
    mask_likely_tokens(applied.state or State())
    secrets = secrets or RunSecrets.empty(run.secrets_path)
    hosts = find_instances(target.client("ec2"), {f"tag:{RUN_TAG}": [run.run_id]}).values()
    own, given = run.key_path.absolute(), applied.example.ssh_private_key_file
    files: dict[str, Path | None] = {"": given, f"nomad-testkit-{run.run_id}": own}
    for name in {host.get("KeyName", "") for host in hosts} - files.keys():
        files[name] = given or _stored_key(name, applied.state or State(), secrets, own)
    # A single instance may get another group once its role is known.
    keys = {name: files[host.get("KeyName", "")] for host in hosts for name in (group_of(host), host["InstanceId"])}
    login = Login(
        run.run_id,
        dict(target.describe()),
        own_key=str(own),
        keys={name: str(path.absolute()) if path else "" for name, path in keys.items()},
        users=_users(target, {host["ImageId"] for host in hosts}) if applied.state else {},
        only_user=settings.var.get("ssh_user", ""),
        bastions=sorted(applied.others, key=lambda group: not is_bastion(group)),
        jump_host=jump_host,
        opened=target,
    )
    secrets.add(LOGIN, login.to_json())
    return replace(secrets, login=login)


def _stored_key(key_pair: str, state: State, secrets: RunSecrets, own: Path) -> Path | None:
    """Copy the private key of a key pair from the state to the run's secrets; None if the state does not have it."""
    pairs = [pair.values for pair in state.of_type("aws_key_pair") if pair.values.get("key_name") == key_pair]
    if not pairs:
        return None
    wanted = str(pairs[0].get("public_key")).split()[:2]
    if public_line(own).split() == wanted:
        return own
    name = f"ssh-{len(secrets.values)}.key"
    for text in _private_keys(state, wanted):
        secrets.add(name, text)
        with suppress(ValueError):  # not a key for SSH
            if public_line(secrets.folder / name).split() == wanted:
                return secrets.folder / name
        secrets.remove(name)
    return None


def _private_keys(state: State, public: list[str]) -> Iterator[str]:
    """Yield the private keys that may belong to a public one; parsing each of them would take long."""
    for key in state.of_type("tls_private_key"):
        if str(key.values.get("public_key_openssh")).split()[:2] == public:
            yield from filter(None, map(key.values.get, ("private_key_openssh", "private_key_pem")))
    for values in (*(resource.values for resource in state.of_type(*_KEY_HOLDERS)), state.outputs):
        yield from (text for text in values.values() if isinstance(text, str) and "PRIVATE KEY-----" in text)


def _users(target: Target, images: Iterable[str]) -> dict[str, str]:
    """Return the default user of each AMI whose origin is known."""
    users = {}
    for image_id in images:
        facts: Mapping[str, Any] = {}
        with suppress(*AWS_ERRORS):
            facts = (target.name == "aws" and find_image(target.client("ec2"), image_id)) or {}
        text = f"{facts.get('Name', '')} {facts.get('Description', '')}".lower()
        if user := next((user for words, user in _USERS.items() if re.search(words, text)), None):
            users[image_id] = user
    return users
