"""Real server processes for tests: `decube up` and etcd."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from tests.support.peers import etcd_of
from tools import servers
from tools.servers import DECUBE, READY_SECONDS_MAX, NodeProcess, ServerProcess

if TYPE_CHECKING:
    from pathlib import Path

__all__ = [
    "DECUBE",
    "READY_SECONDS_MAX",
    "EtcdProcess",
    "NodeProcess",
    "QuickEtcd",
    "ServerProcess",
]


class EtcdProcess(servers.EtcdProcess):
    """A real etcd with one member. The test is skipped if the version is not installed."""

    def __init__(self, directory: Path, *flags: str, version: str = "3.7") -> None:
        program = etcd_of(version)
        super().__init__(directory, *flags)
        self.command[0] = program
        # Old patch releases have no /readyz.
        self.ready_url = f"http://{self.etcd_address}/health"
        # Its races need all cores, whatever other Go programs of the tests get.
        self.environment = {"GOMAXPROCS": str(os.cpu_count())}


class QuickEtcd(EtcdProcess):
    """A real etcd that does not sync its disk, on one core: a write takes a third of the CPU time.

    Tests of etcd's durability or of its races need `EtcdProcess`.
    """

    def __init__(self, directory: Path, *flags: str, version: str = "3.7") -> None:
        super().__init__(directory, "--unsafe-no-fsync", *flags, version=version)
        self.environment = {"GOMAXPROCS": "1"}
