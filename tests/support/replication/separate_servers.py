"""Three machines with `decube up` and the configuration file of the guide, on one switch."""

from __future__ import annotations

import os
import shutil
import signal
import ssl
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tests.support.etcd_clusters.checked_load import SecureUrl
from tests.support.network.switch import Switch
from tests.support.peers import etcd_of
from tests.support.replication.three_machines import SECRET, call_rest
from tests.support.waiting import wait_until
from tools.servers import DECUBE, ServerProcess

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.network.switch import MachineNetwork

FILE: Final = Path(__file__).resolve().parents[3] / "deploy" / "config" / "three-machines.yaml"


class SeparateServer(ServerProcess):
    """`decube up` on a machine with default ports."""

    def __init__(self, directory: Path, network: MachineNetwork, config: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.network = network
        self.address = network.address
        super().__init__(
            [str(DECUBE), "up", "--config", str(config)],
            f"http://{network.address}:8080/health",
            directory / "log",
        )
        self.environment = {
            "DECUBE_NODE_DATA_DIR": str(directory / "data"),
            "DECUBE_LOGGING_OUTPUT": "stderr",
            "DECUBE_API_REST_ADDRESS": ":8080",
            "DECUBE_SNAPSHOT_LOCATION": str(config.parent / "snapshots"),
            "DECUBE_CLUSTER_SECRET": SECRET,
            "DECUBE_CLUSTER_ETCD_BINARY": etcd_of("3.7"),
        }

    def start(self) -> None:
        """Start it in the network of its machine."""
        with self.network.entered():
            super().start()

    def etcd_url(self, client: SeparateServer) -> SecureUrl:
        """Return the URL of its etcd, for requests with the certificate of a server."""
        files = client.directory / "data" / "cluster" / "certificates"
        url = SecureUrl(f"https://{self.address}:2379")
        url.context = ssl.create_default_context(cafile=files / "ca.crt")
        url.context.load_cert_chain(files / "client.crt", files / "client.key")
        return url

    def cut_power(self) -> None:
        """End all processes of the machine at once."""

        def are_gone() -> bool:
            for pid in self.network.processes():
                os.kill(pid, signal.SIGKILL)
            return not self.network.processes()

        wait_until(are_gone, f"all processes of {self.address} have ended")
        self.kill()

    def lose_everything(self) -> None:
        """Replace the disk by an empty one, while the machine is off."""
        shutil.rmtree(self.directory / "data")

    def call(self, path: str, body: object = None) -> tuple[int, Any]:
        """Call REST. Returns the status, 0 if the server does not respond, and the JSON."""
        return call_rest(f"http://{self.address}:8080{path}", body)

    def wait_for_health(self, status: int) -> None:
        """Wait until the health check has this status."""
        wait_until(
            lambda: self.call("/health")[0] == status, f"/health of {self.address} is {status}"
        )


@contextmanager
def separate_servers(directory: Path) -> Iterator[tuple[SeparateServer, ...]]:
    """Start three servers that form a cluster. The block runs in the network of the test."""
    switch = Switch()
    servers: list[SeparateServer] = []
    try:
        networks = [switch.add() for _ in range(3)]
        config = directory / "config.yaml"
        text = FILE.read_text()
        for number, network in enumerate(networks, 1):
            text = text.replace(f"10.0.0.{number}:", f"{network.address}:")
        config.write_text(text)
        (directory / "snapshots").mkdir()
        servers += [
            SeparateServer(directory / network.address, network, config) for network in networks
        ]
        with switch.entered():
            for server in servers:
                server.start()
            for server in servers:
                server.wait_for_health(200)
            yield tuple(servers)
    finally:
        for server in servers:
            server.cut_power()
        switch.close()
