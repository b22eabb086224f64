"""`decube deploy` leaves a port to the program of a node that serves it."""

from __future__ import annotations

import json
import os
import socket
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.machines import cluster_of_machines
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from pathlib import Path


@pytest.mark.slow
def test_the_port_of_another_program_is_not_taken(tmp_path: Path) -> None:
    """The deployment took the port with its visitors, and reported success."""
    file = tmp_path / "compose.yaml"
    with cluster_of_machines(tmp_path, ("one",)) as cluster:
        cluster.kubectl("create", "namespace", "shop")
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        cli = logged_in(cluster, "edit", "shop").with_variables(PATH=path)

        def review(port: str) -> str:
            web = {"image": "web:1", "ports": [port]}
            file.write_text(json.dumps({"name": "shop", "services": {"web": web}}))
            return cli("deploy", "-f", str(file), "--dry-run").stderr

        machine = cluster.agents[0].machine
        assert machine is not None
        with machine.entered():
            public = socket.create_server(("", 8000), family=socket.AF_INET6, dualstack_ipv6=True)
            private = socket.create_server(("127.0.0.1", 8001))
            datagrams = socket.socket(type=socket.SOCK_DGRAM)
            datagrams.bind((machine.address, 8002))
        with public, private, datagrams:
            taken = "services.web.ports: a program on a node already serves port 8000/tcp"
            wait_until(lambda: taken in review("8000:80"), "the node is ready, and reports it", 90)
            assert taken in cli("deploy", "-f", str(file)).stderr
            assert "already serves port 8002/udp" in review("8002:80/udp")
            assert "already serves" not in review("8001:80") + review("8002:80")
        assert "already serves" not in review("8000:80")
