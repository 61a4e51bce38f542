"""The reading half of `nomad alloc exec`: a WebSocket (RFC 6455) on which Nomad sends JSON messages."""

from __future__ import annotations

import base64
import json
import secrets
from collections.abc import Iterator, Sequence
from typing import IO, Any

from nomad_testkit.agents.clients.session import AgentSession, describe_request_error
from nomad_testkit.errors import AgentApiError

_SECONDS = 60.0
_SWITCHING_PROTOCOLS = 101
_CLOSE = 8
_LENGTH_BYTES = {126: 2, 127: 8}
"""With these lengths, the real one follows in so many bytes."""


def first_line(session: AgentSession, path: str, task: str, command: Sequence[str]) -> str:
    """Start a command without a terminal, and return the first line that it prints. Raises AgentApiError."""
    url = f"{session.address}{path}"
    headers = {
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": base64.b64encode(secrets.token_bytes(16)).decode(),
    }
    params = {"task": task, "tty": "false", "command": json.dumps(list(command))}
    try:
        with session.request("GET", url, params=params, headers=headers, stream=True, timeout=_SECONDS) as response:
            if response.status_code != _SWITCHING_PROTOCOLS:
                raise AgentApiError("nomad", url, response.status_code, response.text)
            raw: Any = response.raw
            return read_line(raw._fp.fp, url)  # for HTTP the response has no body, so only its file has the frames
    except OSError as error:  # including those of requests
        raise AgentApiError("nomad", url, None, describe_request_error(error)) from error


def read_line(stream: IO[bytes], url: str) -> str:
    """Read messages until the output has a whole line, or the command has exited. Raises AgentApiError."""
    output = b""
    for opcode, payload in _messages(stream):
        if opcode == _CLOSE:  # a status of two bytes, then Nomad's error
            raise AgentApiError("nomad", url, 500, payload[2:].decode(errors="replace"))
        message = json.loads(payload)
        output += base64.b64decode((message.get("stdout") or {}).get("data") or "")
        if b"\n" in output or message.get("exited"):
            return output.partition(b"\n")[0].decode(errors="replace")
    raise AgentApiError("nomad", url, None, "the connection was closed before the command printed a line")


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
