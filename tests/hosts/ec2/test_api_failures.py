"""Failures of the API reach whoever holds a lease on the cloud."""

import socket
from urllib.parse import urlsplit

from support.eventually import eventually

from nomad_testkit.ec2.handle import EmbeddedEc2


def test_a_dropped_connection_is_in_the_clouds_failures(cloud: EmbeddedEc2) -> None:
    with socket.create_connection((urlsplit(cloud.endpoint_url).hostname, 443), timeout=60) as connection:
        connection.sendall(b"POST / HTTP/1.1\r\n")
        entry = f"a request from {cloud.machine_address} lost its connection: HTTP_REQUEST"
        eventually("the entry", cloud.api_failures, lambda entries: any(one.endswith(entry) for one in entries))
