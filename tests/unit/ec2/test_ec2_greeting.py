import socket
import threading
from contextlib import closing, suppress

import pytest

from nomad_testkit.ec2.machines import machine
from nomad_testkit.ec2.machines.machine import Greeting
from nomad_testkit.wait import Deadline, Ok, wait_until


def test_a_busy_sshd_gets_no_second_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "_LOOK", 0.01)
    monkeypatch.setattr(machine, "_PATIENCE", 600.0)
    with socket.create_server(("127.0.0.1", 0)) as sshd, closing(Greeting(*sshd.getsockname())) as wanted:
        seen = [wanted.probe() for _ in range(20)]
        assert not any(isinstance(answer, Ok) for answer in seen)
        connection, _ = sshd.accept()
        sshd.settimeout(0.01)
        with pytest.raises(TimeoutError):
            sshd.accept()
        connection.sendall(b"SSH-2.0-OpenSSH\r\n")
        wait_until("the greeting", wanted.probe, deadline=Deadline.after(60))
        connection.close()


def test_a_connection_that_is_lost_or_silent_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "_LOOK", 0.01)
    monkeypatch.setattr(machine, "_PATIENCE", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as sshd, closing(Greeting(*sshd.getsockname())) as wanted:

        def serve() -> None:
            sshd.accept()[0].close()
            silent, _ = sshd.accept()
            # A connection that is greeted late has been replaced too, so greet all until the shutdown.
            with silent, suppress(OSError):
                while True:
                    with sshd.accept()[0] as connection:
                        connection.sendall(b"SSH-2.0-OpenSSH\r\n")

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            wait_until("the greeting", wanted.probe, deadline=Deadline.after(60), interval=0.01)
        finally:
            sshd.shutdown(socket.SHUT_RDWR)
            thread.join()
