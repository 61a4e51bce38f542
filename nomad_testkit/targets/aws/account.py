"""Sessions with an AWS account, or with another API at an endpoint, by the credentials that boto3 finds."""

import base64
import json
import os
import re
import shlex
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

from botocore import exceptions as aws
from botocore.config import Config
lazy import boto3
lazy from botocore import session
lazy from botocore.utils import JSONFileCache, SSOTokenLoader

from nomad_testkit.errors import TestkitError, UsageError, near_miss
from nomad_testkit.redaction import remember
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, describe_error
from nomad_testkit.targets.aws.recording import record_calls

RETRIES = {"mode": "standard", "total_max_attempts": 10}
"""As AWS advises: growing, random pauses, and a budget of retries for each client
(https://docs.aws.amazon.com/sdkref/latest/guide/feature-retry-behavior.html)."""
_NEW_REGION = re.compile(r"[a-z]{2,4}(-[a-z]{2,4})?-(north|south)?(east|west|central|north|south)-[1-9]")
_FIRST_TRIES = 3
"""For the first call: if it fails, the user's settings are the most likely cause."""

LOG_IN = (
    "log in (`aws sso login`), name a profile (AWS_PROFILE) or a key (AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY), "
    "or give this machine's instance a role"
)
_EXPIRED = frozenset({"ExpiredToken", "ExpiredTokenException", "RequestExpired"})
_NOT_TAKEN = frozenset(
    {
        "AuthFailure",
        "InvalidAccessKeyId",
        "InvalidClientTokenId",
        "SignatureDoesNotMatch",
        "UnrecognizedClientException",
    }
)


_ROLES: dict[str, Any] = {}
"""The credentials of assumed roles, shared by all sessions: a profile with MFA asks for its code once."""

_ask: Callable[[str], dict[str, Any]] | None = None
"""Requests such credentials from another process; see `roles_from`."""


def _session(region: str | None) -> Any:

    session = boto3.session.Session(region_name=region)
    roles = session._session.get_component("credential_provider").get_provider("assume-role")
    roles.cache = _ROLES
    if _ask is not None:
        roles._prompter = _no_terminal
    return session


def _no_terminal(prompt: str) -> str:
    raise EOFError(prompt)


def _config(**retries: int) -> Config:
    chosen: Any = {**RETRIES, **retries}
    return Config(connect_timeout=5, read_timeout=60, retries=chosen)


def roles_from(ask: Callable[[str], dict[str, Any]]) -> None:
    """Get the credentials of roles from another process if a profile requires an MFA code.

    `ask` takes the region and returns the result of `roles_for_worker` in that process.
    """
    global _ask
    _ask = ask


def roles_for_worker(region: str | None) -> dict[str, Any]:
    """Return the credentials of the profile's roles in JSON types; ask for its MFA code. Raise UsageError."""
    AwsSession(region)
    roles: dict[str, Any] = json.loads(json.dumps(_ROLES, default=datetime.isoformat))
    return roles


def session_for_child() -> dict[str, str]:
    """Return the variables that spare a further process the MFA code which this one has got. Raise UsageError."""
    if not _ROLES:
        return {}
    session = AwsSession(home_region())
    if not (variables := session.variables()):
        return {}
    _, until = session.keys()
    return variables | ({"AWS_CREDENTIAL_EXPIRATION": until.isoformat()} if until else {})


@dataclass(frozen=True, slots=True)
class Identity:
    """The caller, as returned by STS GetCallerIdentity."""

    account: str
    arn: str

    @property
    def partition(self) -> str:
        """AWS's name for the part of it that has the account: ``aws``, ``aws-cn``, ``aws-us-gov``…"""
        return self.arn.split(":")[1]


class AwsSession:
    """One region of an account, with one thread-safe client for each service.

    Credentials come from boto3's own chain: environment, profile, SSO, web identity, instance role
    (https://boto3.amazonaws.com/v1/documentation/api/latest/guide/credentials.html). The endpoint and
    the default region come from there, too.

    `record` is a folder for a record of all calls.

    Raise UsageError if a profile, a region or another AWS setting cannot be used.

    >>> AwsSession("eu-west-1").identity().account  # doctest: +SKIP
    '123456789012'
    """

    def __init__(
        self, region: str | None = None, *, endpoint_url: str | None = None, record: Path | None = None
    ) -> None:
        try:
            self._session: Any = _session(region)
            if record is not None:
                record_calls(self._session._session, record)
            chosen = self._session.region_name
            self.endpoint_url = endpoint_url or self._configured_endpoint()
        except aws.BotoCoreError as error:
            raise _unusable(error) from error
        self.region: str = checked_region(chosen, self._known_regions())
        self._given_endpoint = endpoint_url
        self._resolve_credentials()
        self._clients: dict[tuple[str, str], Any] = {}
        self._making = threading.Lock()

    def client(self, service: str, region: str | None = None) -> Any:
        """Return the client of a service, by default in the session's region."""
        key = (service, region or self.region)
        with self._making:
            if key not in self._clients:
                config = _config(total_max_attempts=_FIRST_TRIES) if service == "sts" else _config()
                self._clients[key] = self._session.client(
                    service, region_name=key[1], endpoint_url=self._given_endpoint, config=config
                )
            return self._clients[key]

    def identity(self) -> Identity:
        """Return the owner of the credentials, which needs no permission. Raise UsageError with the remedy."""
        try:
            answer = self.client("sts").get_caller_identity()
        except AWS_ERRORS as error:
            known = self._known_regions()
            raise identity_error(error, self.region, self._session.profile_name, known) from error
        return Identity(answer["Account"], answer["Arn"])

    def _resolve_credentials(self) -> None:
        """Resolve the credentials once, before any thread needs them: a profile with MFA asks for its code.

        Raise UsageError if there is no terminal to ask at.
        """
        if _ask is not None and not _ROLES and self._asks_for_code():
            _ROLES.update(_ask(self.region))
        try:
            credentials = self._session.get_credentials()
            if credentials is not None:
                frozen = credentials.get_frozen_credentials()
                remember(*filter(None, (frozen.secret_key, frozen.token)))
        except (EOFError, OSError) as error:
            if not isinstance(error, EOFError) and sys.stdin is not None and sys.stdin.isatty():
                raise
            raise UsageError(
                f"the profile {self._session.profile_name!r} asks for an MFA code, and there is no terminal to ask at: "
                "log in first and export the session, for example with `aws configure export-credentials --format env`"
            ) from error
        except AWS_ERRORS as error:
            raise identity_error(error, self.region, self._session.profile_name) from error
        except RuntimeError as error:  # botocore's error for credentials that it cannot renew
            raise UsageError(
                f"the AWS credentials have expired ({error}): get new ones; if they come from the environment, "
                "update AWS_CREDENTIAL_EXPIRATION too"
            ) from error
        except (TypeError, ValueError) as error:
            until = os.environ.get("AWS_CREDENTIAL_EXPIRATION")
            if until is None:
                raise
            raise UsageError(
                f"AWS_CREDENTIAL_EXPIRATION: found {until!r}, expected a time with its zone, "
                "such as 2026-03-14T09:00:00Z"
            ) from error

    def _asks_for_code(self) -> bool:
        profiles, name = dict(self._session._session.full_config["profiles"]), self._session.profile_name
        while (profile := profiles.pop(name, None)) is not None:
            if "mfa_serial" in profile:
                return True
            name = profile.get("source_profile")
        return False

    def credentials_end(self) -> CredentialsEnd:
        """Return when the credentials end for good; botocore renews some by itself."""
        session = self._session._session
        credentials = session.get_credentials()
        if credentials is None:
            return CredentialsEnd()
        until = getattr(credentials, "_expiry_time", None)
        method = credentials.method
        if method == "assume-role-with-web-identity":
            # Each renewal needs the token in the file. Kubernetes renews it, and a CI writes it once.
            renewable = _token_end(session)
            until = max(until, renewable) if until and renewable else None
        elif method == "sso":
            until = _login_end(session)
        elif method == "env":
            until = until or _time(os.environ.get("AWS_CREDENTIAL_EXPIRATION"))
        elif method != "assume-role" or not self._asks_for_code():  # nobody can be asked for an MFA code later
            until = None
        if until is not None:
            return CredentialsEnd((until - datetime.now(UTC)).total_seconds())
        fixed = method in ("env", "shared-credentials-file", "config-file")
        return CredentialsEnd(unknown=fixed and bool(credentials.get_frozen_credentials().token))

    @property
    def credentials_source(self) -> str:
        """The source of the credentials in botocore's words, such as ``env`` or ``sso``."""
        credentials = self._session.get_credentials()
        return str(credentials.method) if credentials else "nowhere"

    def _configured_endpoint(self) -> str | None:
        """Return the endpoint for all services from the environment or the profile, which boto3 follows."""
        if os.environ.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "").lower() == "true":
            return None
        configured = self._session._session.get_scoped_config().get("endpoint_url")
        return os.environ.get("AWS_ENDPOINT_URL") or configured

    def variables(self) -> dict[str, str]:
        """Return the credentials of a profile with MFA, for which no other process knows a code; else nothing."""
        return self.fixed_variables() if self._asks_for_code() else {}

    def fixed_variables(self) -> dict[str, str]:
        """Return the credentials as environment variables if nothing can renew them; else nothing."""
        source = self.credentials_source
        if source == "nowhere" or not (source == "env" or self._asks_for_code()):
            return {}
        frozen, _ = self.keys()
        return {
            "AWS_ACCESS_KEY_ID": frozen.access_key,
            "AWS_SECRET_ACCESS_KEY": frozen.secret_key,
            **({"AWS_SESSION_TOKEN": frozen.token} if frozen.token else {}),
        }

    def keys(self) -> tuple[Any, datetime | None]:
        """Return botocore's frozen credentials, and when they expire. Raise UsageError if there are none."""
        self._resolve_credentials()
        credentials = self._session.get_credentials()
        if credentials is None:
            raise identity_error(aws.NoCredentialsError(), self.region, self.profile)
        return credentials.get_frozen_credentials(), getattr(credentials, "_expiry_time", None)

    @property
    def profile(self) -> str:
        """The name of the profile in use."""
        return str(self._session.profile_name)

    @property
    def has_profiles_credentials(self) -> bool:
        """Whether the credentials stand for those of the profile; keys in the environment may be somebody else's."""
        return self.credentials_source != "env" or self._asks_for_code()

    def configured(self, kind: str) -> dict[str, dict[str, Any]]:
        """Return the ``profiles`` or ``services`` of the user's files, by name."""
        return dict(self._session._session.full_config.get(kind, {}))

    def _known_regions(self) -> list[str]:
        partitions = self._session.get_available_partitions()
        return [name for partition in partitions for name in self._session.get_available_regions("ec2", partition)]


def checked_region(name: str | None, known: list[str]) -> str:
    """Return a region's name. Raise UsageError if it is missing, or looks like none.

    boto3 also reaches regions that are newer than botocore.

    >>> checked_region("eu-west-1", ["eu-west-1", "eu-west-2"])
    'eu-west-1'
    """
    if name is None:
        raise UsageError(
            "found no AWS region; choose one (--nomad-region, AWS_DEFAULT_REGION, or `region` in the profile)"
        )
    if name not in known and not _NEW_REGION.fullmatch(name):
        raise UsageError(
            f"there is no AWS region {name!r}; {near_miss(name, known)} "
            "(--nomad-region, AWS_DEFAULT_REGION, or `region` in the profile)"
        )
    return name


def identity_error(error: Exception, region: str, profile: str, known: Sequence[str] = ()) -> UsageError:
    """Turn an error of GetCallerIdentity into a UsageError with the remedy; `known` regions are compared with it."""
    code, said = code_of(error), describe_error(error)
    login = f"`aws sso login --profile {shlex.quote(profile)}`"
    if isinstance(error, aws.NoCredentialsError):
        return UsageError(f"no AWS credentials were found: {LOG_IN}")
    if isinstance(error, aws.MissingDependencyException):
        return UsageError(
            f"the profile {profile!r} needs a package that is not installed, as those of `aws login` do: "
            f"run `{shlex.quote(sys.executable)} -m pip install 'botocore[crt]'`"
        )
    if code in _EXPIRED:
        return UsageError(f"the AWS credentials have expired ({said}): get new ones, for example by {login}")
    if isinstance(error, aws.SSOError | aws.TokenRetrievalError):
        return UsageError(f"the SSO login of the profile {profile!r} cannot be used ({said}): run {login}")
    if code in _NOT_TAKEN:
        return UsageError(
            f"AWS rejects these credentials in {region} ({said}): {LOG_IN}; "
            f"if {region} is an opt-in region, enable it for the account"
        )
    if isinstance(error, aws.EndpointConnectionError | aws.ConnectTimeoutError | aws.HTTPClientError):
        new = f"; boto3 does not know this region: {near_miss(region, known)}" if known and region not in known else ""
        return UsageError(
            f"the API in {region} could not be reached ({said}): check this machine's network, "
            f"its proxies, AWS_ENDPOINT_URL and --nomad-aws-endpoint-url{new}"
        )
    return UsageError(f"the AWS credentials cannot be used ({said}): {LOG_IN}")


def _unusable(error: Exception) -> UsageError:

    if isinstance(error, aws.ProfileNotFound):
        name = error.kwargs["profile"]
        right = near_miss(name, session.Session().available_profiles)
        return UsageError(f"AWS_PROFILE: there is no profile {name!r} in ~/.aws/config; {right}")
    return UsageError(f"boto3 cannot use its settings: {describe_error(error)}")


def home_region() -> str:
    """Return the region of the user's settings, or else us-east-1: GovCloud, China and others know only their own."""
    return _session(None).region_name or "us-east-1"


def partition_of(region: str) -> str:
    """Return AWS's name for the part of it that has a region, such as ``aws-us-gov``; ``aws`` for a new region."""
    try:
        return str(_session(None).get_partition_for_region(region))
    except aws.UnknownRegionError:
        return "aws"


def clients(region: str, *, endpoint_url: str | None = None) -> Callable[[str], Any]:
    """Return a function that returns the boto3 client of a service in a region, one for each service.

    >>> clients("eu-west-1")("ec2").describe_instances()  # doctest: +SKIP
    """
    session, config = _session(region), _config()
    return cache(lambda service: session.client(service, endpoint_url=endpoint_url, config=config))


def enabled_regions(*, endpoint_url: str | None = None) -> list[str]:
    """List the regions that are enabled for the account (DescribeRegions). Raise TestkitError if it refuses."""
    try:
        answer = clients(home_region(), endpoint_url=endpoint_url)("ec2").describe_regions()
    except AWS_ERRORS as error:
        remedy = (
            "choose credentials (AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY), or regions (--region)"
        )
        raise TestkitError(f"the regions of the account could not be listed: {error}; {remedy}") from error
    return sorted(region["RegionName"] for region in answer["Regions"])


@dataclass(frozen=True, slots=True)
class CredentialsEnd:
    """The end of credentials."""

    seconds: float | None = None
    """Seconds until then; None if they last, or if it is unknown."""
    unknown: bool = False
    """Whether they belong to a session that does not say when it ends."""


def _token_end(session: Any) -> datetime | None:
    """Return the expiry in the web identity token, a JWT."""
    file = os.environ.get("AWS_WEB_IDENTITY_TOKEN_FILE") or session.get_scoped_config().get("web_identity_token_file")
    try:
        payload = Path(file or "").read_text().split(".")[1]
        facts = json.loads(base64.urlsafe_b64decode(payload + "=" * (-len(payload) % 4)))
        return datetime.fromtimestamp(facts["exp"], UTC)
    except OSError, IndexError, ValueError, KeyError, TypeError:
        return None


def _login_end(session: Any) -> datetime | None:
    """Return the end of an SSO login that botocore cannot refresh."""
    config = session.get_scoped_config()
    name = config.get("sso_session")
    start_url = config.get("sso_start_url")
    if name:
        start_url = session.full_config.get("sso_sessions", {}).get(name, {}).get("sso_start_url")
    try:
        token = SSOTokenLoader(JSONFileCache(Path("~/.aws/sso/cache").expanduser()))(start_url, name)
    except aws.BotoCoreError, OSError, ValueError:
        return None
    return None if token.get("refreshToken") else _time(token.get("expiresAt"))


def _time(text: str | None) -> datetime | None:
    try:
        moment = datetime.fromisoformat(text or "")
    except ValueError:
        return None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
