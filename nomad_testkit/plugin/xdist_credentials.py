"""Share the credentials of assumed roles between pytest-xdist's controller and its workers.

Workers have no terminal to ask for an MFA code, and each code is valid only once. The controller therefore asks for it
when the first worker needs credentials. They pass through execnet's channel, never a command line or a file.
"""

import json
from typing import Any

import pytest

from nomad_testkit.errors import UsageError

_CHANNEL = "nomad_testkit_roles"
_CODE_SECONDS = 600.0
"""Seconds for the user to enter a code."""


def offer_roles(node: Any) -> None:
    """Open the channel through which a new worker gets credentials."""
    channel = node.gateway.newchannel()

    def answer(region: str) -> None:
        from nomad_testkit.targets.aws.account import roles_for_worker

        reply: dict[str, Any]
        try:
            reply = {"roles": roles_for_worker(region or None)}
        except UsageError as error:
            reply = {"error": str(error)}
        channel.send(json.dumps(reply))

    channel.setcallback(answer)
    node.workerinput[_CHANNEL] = channel


def ask_for_roles(config: pytest.Config) -> None:
    """In a worker, get the credentials of profiles with MFA from the controller."""
    channel = getattr(config, "workerinput", {}).get(_CHANNEL)
    if channel is None:
        return
    from nomad_testkit.targets.aws import account

    def ask(region: str) -> dict[str, Any]:
        channel.send(region)
        reply = json.loads(channel.receive(_CODE_SECONDS))
        if "error" in reply:
            raise UsageError(reply["error"])
        return dict(reply["roles"])

    account.roles_from(ask)
