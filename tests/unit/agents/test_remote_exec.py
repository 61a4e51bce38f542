"""The messages of a command in a task; tests/hosts/shared_clusters/test_job_verbs.py runs real ones."""

import base64
import io
import json

import pytest

from nomad_testkit.agents.clients.frames import data_of_frames
from nomad_testkit.agents.clients.remote_exec import read_output
from nomad_testkit.errors import AgentApiError


def frame(first: int, payload: bytes) -> bytes:
    length = bytes([len(payload)]) if len(payload) < 126 else b"\x7e" + len(payload).to_bytes(2)
    return bytes([first]) + length + payload


def printed(text: str, stream: str = "stdout") -> bytes:
    return json.dumps({stream: {"data": base64.b64encode(text.encode()).decode()}}).encode()


@pytest.mark.parametrize(("result", "status"), [({"exit_code": 3}, 3), ({}, 0)])
def test_the_output_is_read_across_messages_and_frames(result: dict[str, int], status: int) -> None:
    split = printed("c\nd")
    frames = frame(0x81, b"{}") + frame(0x81, printed("b" * 200)) + frame(0x01, split[:5]) + frame(0x89, b"ping")
    frames += frame(0x80, split[5:]) + frame(0x81, printed("e", "stderr"))
    frames += frame(0x81, json.dumps({"exited": True, "result": result}).encode())
    *_, output = read_output(io.BytesIO(frames), "")
    assert (bytes(output.stdout), bytes(output.stderr), output.status) == (b"b" * 200 + b"c\nd", b"e", status)


@pytest.mark.parametrize(
    ("frames", "message"),
    [
        (frame(0x88, b"\x03\xf3no such task"), "no such task"),
        (b"\x81\x09{", "closed before the command printed a line"),
        (frame(0x81, printed("looks fine\n")), "closed before the command exited"),
    ],
)
def test_a_command_without_a_status_is_an_error(frames: bytes, message: str) -> None:
    with pytest.raises(AgentApiError, match=message):
        list(read_output(io.BytesIO(frames), ""))


def test_an_error_after_a_part_of_a_file_is_no_content() -> None:
    with pytest.raises(AgentApiError, match="rpc error: session shutdown"):
        data_of_frames('{"Data":"b25l"}rpc error: session shutdown', "")
