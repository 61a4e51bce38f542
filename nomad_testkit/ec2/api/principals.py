"""The owners of access keys: the administrator, IAM users, and sessions of IAM roles."""

import json
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from moto.iam.models import User

from nomad_testkit.ec2.access_key import AccessKey

ADMINISTRATOR = "nomad-testkit"
"""The user whose access key belongs to the process that started the cloud."""
_EVERYTHING = json.dumps({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}})


@dataclass(frozen=True, slots=True)
class Principal:
    """The user or role session that owns an access key, with its policies."""

    arn: str
    secret_access_key: str = field(repr=False)
    session_token: str | None = field(default=None, repr=False)
    """The token that must accompany the key; None for a user's key."""
    expiration: datetime | None = None
    role_arn: str | None = None
    """The role of a session; None for a user."""
    documents: tuple[str, ...] = ()
    """Identity-based policies, inline and attached."""
    boundary: str | None = None
    session_policy: str | None = None

    @property
    def unrestricted(self) -> bool:
        """Whether every call is allowed, so that no policy needs to be evaluated."""
        return self.documents == (_EVERYTHING,) and not self.boundary and not self.session_policy


class Principals:
    """The access keys of one account."""

    def __init__(self, iam: Any, sts: Any, region: str) -> None:
        self._iam, self._sts, self._region = iam, sts, region

    def add_administrator(self, credentials: AccessKey) -> None:
        """Create the administrator, who may do everything until somebody changes the user's policy."""
        self._iam.create_user(self._region, ADMINISTRATOR)
        self._iam.put_user_policy(ADMINISTRATOR, "administrator", _EVERYTHING)
        key = self._iam.create_access_key(ADMINISTRATOR)
        del self._iam.access_keys[key.access_key_id]
        key.access_key_id, key.secret_access_key = credentials.access_key_id, credentials.secret_access_key
        self._iam.access_keys[key.access_key_id] = key

    def find(self, access_key_id: str) -> Principal | None:
        """Return the owner of an active access key, or None if there is no such key or its owner has been deleted."""
        key = self._iam.access_keys.get(access_key_id)
        if key is None or key.status != "Active":
            return None
        if key.user_name is not None:
            user = self._iam.users.get(key.user_name)
            if user is None:
                return None
            documents, boundary = _policies(self._iam, user)
            return Principal(user.arn, key.secret_access_key, documents=documents, boundary=boundary)
        session = self._sts.get_assumed_role_from_access_key(access_key_id)
        role = session and next((one for one in self._iam.roles.values() if one.arn == session.role_arn), None)
        if role is None:
            return None
        documents, boundary = _policies(self._iam, role)
        return Principal(
            session.arn,
            session.secret_access_key,
            session.session_token,
            session.expiration.replace(tzinfo=UTC),
            role_arn=role.arn,
            documents=documents,
            boundary=boundary,
            session_policy=session.policy or None,
        )


def policies_of(iam: Any, arn: str) -> tuple[tuple[str, ...], str | None] | None:
    """Return the policies and the permissions boundary of a user or role, or None if neither has this ARN."""
    owner = next((one for one in (*iam.users.values(), *iam.roles.values()) if one.arn == arn), None)
    return None if owner is None else _policies(iam, owner)


def _policies(iam: Any, one: Any) -> tuple[tuple[str, ...], str | None]:
    """Return the policies of a user, including those of the user's groups, or of a role, and the boundary."""
    groups = iam.get_groups_for_user(one.name) if isinstance(one, User) else ()
    documents = tuple(document for owner in (one, *groups) for document in _documents(owner))
    if not one.permissions_boundary_arn:
        return documents, None
    boundary = iam.managed_policies.get(one.permissions_boundary_arn)
    return documents, _document(boundary) if boundary else "{}"  # a deleted boundary allows nothing


def _documents(one: Any) -> tuple[str, ...]:
    return (*one.policies.values(), *map(_document, one.managed_policies.values()))


def _document(policy: Any) -> str:
    return next((str(version.document) for version in policy.versions if version.is_default), "{}")
