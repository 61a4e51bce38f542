"""Record the calls to an AWS account with its answers, which tests can replay afterwards."""

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.files.private import owner_only, private_folder
from nomad_testkit.redaction import redact

FILE = "aws-calls.jsonl"
_PARAMETERS = "nomad_testkit_parameters"
_WITH_KEYS = ("Assume", "GetSessionToken", "GetFederationToken", "CreateAccessKey")
"""The beginnings of calls whose answers contain credentials."""
_ACCOUNT = re.compile(
    r"(?P<other_id>\b(?:[0-9a-f]{17,}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\b)|(?<!\d)\d{12}(?!\d)"
)
"""Twelve digits, unless they are part of a resource's id, a digest or a UUID, which have them by chance."""


def record_calls(session: Any, folder: Path) -> None:
    """Append each call of a botocore session's future clients to a file in a folder: one JSON object a line.

    Each attempt counts, also those that botocore repeats. Secrets are masked, and the account's id is replaced.
    """
    private_folder(folder)
    path = folder / FILE

    def before(params: Mapping[str, Any], context: dict[str, Any], **_: Any) -> None:
        context[_PARAMETERS] = dict(params)

    def after(event_name: str, response_dict: Mapping[str, Any] | None, context: Mapping[str, Any], **_: Any) -> None:
        service, action = event_name.split(".")[1:]
        if action.startswith(_WITH_KEYS):
            return
        facts = {
            "service": service,
            "action": action,
            "parameters": context.get(_PARAMETERS, {}),
            "status": response_dict["status_code"] if response_dict else None,
            "answer": response_dict["body"].decode(errors="replace") if response_dict else None,
        }
        line = _ACCOUNT.sub(lambda found: found["other_id"] or "123456789012", redact(json.dumps(facts, default=str)))
        with open(path, "ab", buffering=0, opener=owner_only) as file:
            file.write(f"{line}\n".encode())

    session.register("before-parameter-build", before)
    session.register("response-received", after)
