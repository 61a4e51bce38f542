"""A Vault dev server in the network of an embedded EC2, where only its hosts and this machine's callers reach it."""

import json
import os
import secrets
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import quote

from nomad_testkit.ec2.vpc.network import API_ADDRESS
from nomad_testkit.errors import NEEDS_ROOT, AgentApiError, Ec2Error, Lacking
from nomad_testkit.files.locks import FileLock
from nomad_testkit.redaction import redact, remember
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Broken, Deadline, Ok, pending_on, wait_until
lazy from nomad_testkit.ec2.handle import EmbeddedEc2
lazy from nomad_testkit.targets.source import Source

PORT = 8200
ADDRESS = f"http://{API_ADDRESS}:{PORT}"
"""Where hosts reach it."""
_SECONDS = 300.0


class VaultApi:
    """The API of a dev server, used with its root token."""

    def __init__(self, host: str, port: int, token: str) -> None:
        self._host, self._port, self._token = host, port, token

    def request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """Send a request to a path below /v1/, and return the JSON of the response, if any. Raises AgentApiError."""
        __tracebackhide__ = True  # pytest would show the arguments of the frames below, and the token with them
        route = f"/v1/{quote(path.lstrip('/'), safe='/?=&')}"
        url, content = f"http://{self._host}:{self._port}{route}", None if body is None else json.dumps(body).encode()
        try:
            with closing(HTTPConnection(self._host, self._port, timeout=_SECONDS)) as connection:
                connection.request(method, route, content, {"X-Vault-Token": self._token})
                response = connection.getresponse()
                text = response.read().decode(errors="replace").strip()
        except (OSError, HTTPException) as error:
            raise AgentApiError("vault", url, None, str(error)) from None
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise AgentApiError("vault", url, response.status, redact(text))
        return json.loads(text) if text and "json" in response.headers.get("Content-Type", "") else text or None


def cloud_of(target: Source) -> EmbeddedEc2:
    """Return the cloud in which a dev server can run. Raises Lacking and Ec2Error."""
    if not isinstance(target, EmbeddedTarget):
        raise Lacking(
            f"only the embedded target has a Vault dev server, and this cluster is {target.name}; nothing was changed. "
            "Test it with the Vault that it is configured for"
        )
    if os.geteuid() != 0:
        raise Lacking(f"cannot start Vault in the embedded EC2: {NEEDS_ROOT}")
    if target.ec2.is_outdated:
        raise Ec2Error("an earlier release of nomad_testkit started this embedded EC2; deploy anew to use Vault")
    return target.ec2


@contextmanager
def dev_server(cloud: EmbeddedEc2, binary: Path) -> Iterator[VaultApi]:
    """Run a dev server, which keeps everything in memory, until the block or this thread ends, however it does.

    A cloud has one at a time, so this waits for that of another process. Raises TestkitError.
    """
    __tracebackhide__ = True
    with ExitStack() as stack:
        lock = FileLock(cloud.state_dir / "vault.lock")
        stack.enter_context(lock.holding("the Vault of another test to end"))
        token = secrets.token_hex(16)
        remember(token)
        errors = stack.enter_context(tempfile.TemporaryFile("w+", errors="replace"))
        process = subprocess.Popen(
            [
                *("nsenter", f"--net={cloud.network_namespace}"),
                *("setpriv", "--pdeathsig", "KILL", "--bounding-set=-all,+dac_read_search", "--no-new-privs"),
                *(binary, "server", "-dev", "-dev-no-store-token", f"-dev-listen-address={API_ADDRESS}:{PORT}"),
                "-log-level=error",
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,  # it prints the root token and the unseal key there
            stderr=errors,
            cwd="/",
            env={
                "PATH": os.environ.get("PATH", os.defpath),
                "VAULT_DEV_ROOT_TOKEN_ID": token,
                "DBUS_SESSION_BUS_ADDRESS": "/dev/null",  # else a library of Vault starts a dbus-daemon, which stays
            },
            start_new_session=True,  # Ctrl-C must not end it before the jobs that use it
        )
        stack.callback(process.wait)
        stack.callback(process.kill)
        api = VaultApi(cloud.public_address(API_ADDRESS), PORT, token)
        del token  # from this frame, whose variables `pytest --showlocals` prints

        @pending_on(AgentApiError)
        def probe() -> Ok[None] | Broken:
            if process.poll() is not None:
                errors.seek(0)
                return Broken(f"{binary} exited with status {process.returncode}: {redact(errors.read())[-1000:]}")
            api.request("GET", "secret/config")  # the last thing that dev mode sets up
            return Ok(None)

        wait_until("Vault to start", probe, deadline=Deadline.after(_SECONDS), interval=0.1)
        yield api
