"""`nomad alloc exec` without a terminal and without input: a WebSocket (RFC 6455) with JSON messages."""

import base64
import json
import secrets
from collections.abc import Generator, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import cycle
from typing import IO, Any

from nomad_testkit.agents.clients.session import AgentSession, describe_request_error
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Deadline

_LEAST_SECONDS = 0.001
"""A socket with a time-out of 0 would not wait at all, and report no time-out."""
_SWITCHING_PROTOCOLS = 101
_CLOSE = 8
_WHOLE_TEXT, _MASKED = 0x81, 0x80
_LENGTH_BYTES = {126: 2, 127: 8}
"""With these lengths, the real one follows in so many bytes."""


@dataclass
class Output:
    """What a command has printed so far, and its status once it has exited."""

    stdout: bytearray = field(default_factory=bytearray)
    stderr: bytearray = field(default_factory=bytearray)
    status: int | None = None


def run_in_task(
    session: AgentSession, path: str, task: str, command: Sequence[str], seconds: float
) -> Generator[Output]:
    """Start a command, and yield its output each time that it grows, until the command has exited.

    Raises TimeoutError if the command takes longer than `seconds`, and AgentApiError.
    """
    url, deadline = f"{session.address}{path}", Deadline.after(seconds)
    headers = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
    }
    params = {"task": task, "tty": "false", "command": json.dumps(list(command))}
    try:
        with session.request("GET", url, params=params, headers=headers, stream=True) as response:
            if response.status_code != _SWITCHING_PROTOCOLS:
                raise AgentApiError("nomad", url, response.status_code, response.text)
            raw: Any = response.raw
            stream = raw._fp.fp  # for HTTP the response has no body, so only its file has the frames
            connection = stream.raw._sock
            # Nomad reports the exit only after the input has ended. If it has refused the command, its reason follows.
            with suppress(OSError):
                connection.sendall(_frame({"stdin": {"close": True}}))
            connection.settimeout(max(deadline.remaining(), _LEAST_SECONDS))
            for output in read_output(stream, url):
                yield output
                if output.status is None and deadline.passed:
                    raise TimeoutError
                connection.settimeout(max(deadline.remaining(), _LEAST_SECONDS))
    except TimeoutError:
        raise TimeoutError(f"the command did not end within {seconds:g} s") from None
    except OSError as error:  # including those of requests
        raise AgentApiError("nomad", url, None, describe_request_error(error)) from error


def read_output(stream: IO[bytes], url: str) -> Iterator[Output]:
    """Read messages until the command has exited, and yield its output after each. Raises AgentApiError."""
    output = Output()
    for opcode, payload in _messages(stream):
        if opcode == _CLOSE:  # a status of two bytes, then Nomad's error
            raise AgentApiError("nomad", url, 500, payload[2:].decode(errors="replace") or "it closed the connection")
        message = json.loads(payload)
        output.stdout += base64.b64decode((message.get("stdout") or {}).get("data") or "")
        output.stderr += base64.b64decode((message.get("stderr") or {}).get("data") or "")
        if message.get("exited"):
            output.status = int((message.get("result") or {}).get("exit_code") or 0)
        yield output
        if output.status is not None:
            return
    if output.stdout:
        raise AgentApiError("nomad", url, None, "the connection was closed before the command exited")
    raise AgentApiError("nomad", url, None, "the connection was closed before the command printed a line")


def _frame(message: object) -> bytes:
    """Encode a message of less than 126 bytes. A client has to mask its frames."""
    payload, mask = json.dumps(message).encode(), secrets.token_bytes(4)
    masked = bytes(byte ^ key for byte, key in zip(payload, cycle(mask)))
    return bytes([_WHOLE_TEXT, _MASKED | len(payload)]) + mask + masked


def _messages(stream: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the opcode and the payload of each message, without pings. A server does not mask its frames."""
    payload = b""
    while len(head := stream.read(2)) == 2:
        is_last, opcode, length = head[0] & 0x80, head[0] & 0x0F, head[1] & 0x7F
        if length in _LENGTH_BYTES:
            length = int.from_bytes(stream.read(_LENGTH_BYTES[length]))
        if len(data := stream.read(length)) < length:
            return
        if opcode == _CLOSE:
            yield opcode, data
        elif opcode < _CLOSE:
            payload += data
            if is_last:
                yield opcode, payload
                payload = b""
