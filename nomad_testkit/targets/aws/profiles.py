"""Give other programs the credentials that were checked.

Each SDK searches for credentials in another order, and an old one fails on what it does not know, such as
``sso_session``. So programs get a copy of the user's profiles, in which each has only a ``credential_process`` that
asks boto3. They call it again before the credentials expire, and it does not need the process that started them.
No file holds a key.
"""

import os
import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from nomad_testkit.files.private import write_private
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.targets.aws.account import AwsSession

_FINDS_CREDENTIALS = re.compile(
    r"(aws|sso|role|credential|login|mfa|web_identity)_\w+|source_profile|external_id|duration_seconds"
)
"""The settings of a profile that the copy leaves out."""
_BEFORE_PROFILES = ("AWS_ACCESS_KEY", "AWS_SECRET_KEY", "AWS_WEB_IDENTITY_TOKEN_FILE")
"""Go's SDK takes these before any profile, unlike boto3. It ignores an empty one."""
_KEYS = "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN AWS_SECURITY_TOKEN"
_PROFILE = ("AWS_PROFILE", "AWS_DEFAULT_PROFILE")
_RESTORED = (
    *_PROFILE,
    *("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ENDPOINT_URL", "HOME"),
)
"""What a program may have changed, and boto3 needs as the user has set it."""


@contextmanager
def handed_over(session: AwsSession, account: str) -> Iterator[dict[str, str]]:
    """Yield the variables by which a program gets the session's region and credentials, and renews these."""
    with scratch_folder() as folder:
        script, config = folder / "credentials.sh", folder / "config"
        write_private(script, _script(session, account), errors="surrogateescape")
        write_private(config, _config(session, script), errors="surrogateescape")
        yield {
            **{name: "" for name in _BEFORE_PROFILES if name in os.environ},
            # If both are set, boto3 takes the one and Go's SDK the other.
            **(dict.fromkeys(_PROFILE, session.profile) if os.environ.keys() & _PROFILE else {}),
            **session.fixed_variables(),
            "AWS_CONFIG_FILE": str(config),
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "AWS_SDK_LOAD_CONFIG": "1",
            "AWS_REGION": session.region,
            "AWS_DEFAULT_REGION": session.region,
        }


def _script(session: AwsSession, account: str) -> str:
    """Return a script that prints the checked credentials, or those of the profile that is its argument."""
    python = [sys.executable, "-P", "-m", "nomad_testkit.targets.aws.credential_process"]
    command = shlex.join([*python, session.region, session.endpoint_url or ""])
    lines = [
        f"cd {shlex.quote(str(Path.cwd()))} 2>/dev/null",
        f"unset {' '.join(_RESTORED)}",
        *(f"export {name}={shlex.quote(os.environ[name])}" for name in _RESTORED if name in os.environ),
        f'[ "$1" ] || exec {command} {shlex.quote(account)}',
        f"unset {_KEYS} AWS_WEB_IDENTITY_TOKEN_FILE AWS_DEFAULT_PROFILE",
        f"AWS_PROFILE=$1 exec {command} ''",
    ]
    return "\n".join(lines) + "\n"


def _config(session: AwsSession, script: Path) -> str:
    """Return the copy. It has all profiles, since a provider block or a script may name another one."""
    lines: list[str] = []
    for name, settings in {session.profile: {}, **session.configured("profiles")}.items():
        is_checked = name == session.profile and session.has_profiles_credentials
        kept = {key: value for key, value in settings.items() if not _FINDS_CREDENTIALS.fullmatch(key)}
        kept["credential_process"] = shlex.join(["/bin/sh", str(script), *([] if is_checked else [name])])
        lines += _section(name if name == "default" else f"profile {shlex.quote(name)}", kept)
    for name, settings in session.configured("services").items():
        lines += _section(f"services {shlex.quote(name)}", settings)
    return "\n".join(lines) + "\n"


def _section(title: str, settings: Mapping[str, Any]) -> Iterator[str]:
    yield f"[{title}]"
    for key, value in settings.items():
        if isinstance(value, Mapping):
            yield f"{key} ="
            yield from (f"  {inner} = {text}" for inner, text in value.items())
        elif value:
            yield f"{key} = {' '.join(value.splitlines())}"
