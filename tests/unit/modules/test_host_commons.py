"""Waiting and HTTP of the host scripts; tests/hosts/ec2/test_host_scripts_encryption.py has their TLS."""

import socket
import threading
from pathlib import Path

import pytest
from host_commons import HostFault, HttpClient, Tls, Waiting, wait_until
from support.fakes.fake_host import FakeClock


@pytest.mark.parametrize(
    ("error", "message", "slept"),
    [
        (Waiting("no leader"), "^gave up after 7 s of waiting for a leader: no leader$", [1, 1.5, 2.25, 2.25]),
        (HostFault("the unit has failed"), "^the unit has failed$", []),
    ],
)
def test_how_a_wait_ends(error: Exception, message: str, slept: list[float]) -> None:
    clock = FakeClock()

    def probe() -> None:
        raise error

    with pytest.raises(HostFault, match=message):
        wait_until("a leader", probe, 7, clock=clock, interval=1, longest=4)
    assert clock.slept == slept


OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def _serve(answers_per_connection: list[int], answer: bytes = OK) -> tuple[int, threading.Thread, socket.socket]:
    """Serve connections that each answer a number of requests as persistent ones, and then close."""
    listener = socket.create_server(("127.0.0.1", 0))

    def work() -> None:
        for answers in answers_per_connection:
            connection, _ = listener.accept()
            with connection:
                for _ in range(answers):
                    while not connection.recv(65536).endswith(b"\r\n\r\n"):
                        pass
                    connection.sendall(answer)

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return listener.getsockname()[1], thread, listener


def test_a_service_that_closed_its_kept_connection_is_asked_again() -> None:
    port, thread, listener = _serve([1, 1])
    with listener:
        service = HttpClient("127.0.0.1", port)
        assert service.request("GET", "/one").text == "ok"
        assert service.request("GET", "/two").text == "ok"
        thread.join(120)
        assert not thread.is_alive()
        service.close()


@pytest.mark.parametrize(
    "answer",
    [
        b"HTTP/1.0 200 OK\r\n\r\none two",
        b"HTTP/1.1 200 OK\r\nconnection: Close\r\ncontent-length:7\r\n\r\none two",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4;a=b\r\none \r\n3\r\ntwo\r\n0\r\n\r\n",
    ],
)
def test_the_end_of_an_answer_is_found(answer: bytes) -> None:
    port, thread, listener = _serve([1, 1], answer)
    with listener:
        service = HttpClient("127.0.0.1", port)
        assert [service.request("GET", "/").text for _ in range(2)] == ["one two", "one two"]
        service.close()
        thread.join(120)


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (b"", "closed within the answer"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok", "closed within the answer"),
        (b"HTTP/1.1 200 OK\r\nContent-Len", "closed within the answer"),
        (b"SSH-2.0-OpenSSH_9.2p1 Debian-2\r\n", "not HTTP: it begins with b'SSH-2.0-OpenSSH_9.2p1'"),
        (b"HTTP/1.1\r\n\r\n", "not HTTP"),
    ],
)
def test_a_service_that_does_not_answer_in_http_is_unreachable(answer: bytes, said: str) -> None:
    port, thread, listener = _serve([1], answer)
    with listener:
        with pytest.raises(OSError, match=said):
            HttpClient("127.0.0.1", port).request("GET", "/")
        thread.join(120)


@pytest.mark.parametrize("content", [None, "no certificate"])
def test_files_that_cannot_be_used_for_tls_are_named(content: str | None, tmp_path: Path) -> None:
    if content is not None:
        (tmp_path / "ca.pem").write_text(content)
    with pytest.raises(HostFault, match=rf"{tmp_path}/ca.pem cannot be used for TLS: "):
        HttpClient("127.0.0.1", 1, tls=Tls(ca_file=str(tmp_path / "ca.pem")))
