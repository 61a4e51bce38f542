"""Find out how to log in to the hosts of a configuration: with which key, as which user, and through which host."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.ec2 import store_login
from nomad_testkit.provision.terraform.config.roles import is_bastion
from nomad_testkit.provision.terraform.hosts.credential_sources import mask_likely_tokens
from nomad_testkit.provision.terraform.state import Applied, State
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import Target, find_image, is_real_account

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


def with_login(applied: Applied, context: Context, secrets: RunSecrets | None = None) -> RunSecrets:
    """Return the run's secrets with the login to the hosts of a configuration. Raise boto3's errors."""
    mask_likely_tokens(applied.state)
    secrets = secrets or RunSecrets.empty(context.run.secrets_path)
    return store_login(
        secrets,
        applied.example,
        context,
        find_key=partial(_stored_key, state=applied.state, secrets=secrets, own=context.run.key_path.absolute()),
        find_users=partial(_users, context.target, context.settings.amis.values()),
        bastions=sorted(applied.others, key=lambda group: not is_bastion(group)),
    )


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


def _users(target: Target, of_roles: Collection[str], images: Iterable[str]) -> dict[str, str]:
    """Return the default user of each AMI whose origin is known."""
    users = {}
    for image_id in images:
        facts: Mapping[str, Any] = {}
        with suppress(*AWS_ERRORS):
            facts = (is_real_account(target) and find_image(target.client("ec2"), image_id)) or {}
        text = f"{facts.get('Name', '')} {facts.get('Description', '')}".lower()
        user = next((user for words, user in _USERS.items() if re.search(words, text)), None)
        if user is None and image_id in of_roles:  # each may be of another distribution
            user = target.login_user(image_id)
        if user:
            users[image_id] = user
    return users
