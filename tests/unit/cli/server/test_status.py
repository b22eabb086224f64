"""`decube status` when it cannot learn whether an external etcd works."""

from __future__ import annotations

import socket

from decube.cli.server.status_parts import read_etcd_outage
from decube.client.rest import RestClient


def test_a_check_of_etcd_that_times_out_is_an_outage() -> None:
    """The command ended with the error, and showed nothing of the server."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        client = RestClient(f"127.0.0.1:{silent.getsockname()[1]}", 0.01)
        outage = read_etcd_outage(client, {"engine": ""})
    assert outage.startswith("cannot check the store: ")
    assert client.address in outage
