"""Load on an installed cluster, of which each failed request is counted."""

from __future__ import annotations

import asyncio
import itertools
import socket
import threading
from collections import Counter
from typing import TYPE_CHECKING, Final, Self

from decube.client.destination import FailoverList, ServerAddress
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.errors import DecubeError
from decube.kube.kinds import CONFIG_MAPS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.installation.machines import Lab, Machine

NODE_PORT: Final = 30_080
_PAUSE_S: Final = 0.1
_TIMEOUT_S: Final = 30.0
_NUMBERS: Final = itertools.count()
"""Shared, because the objects of an earlier load stay in the cluster."""


class Load:
    """During its block, API clients write and read, and others fetch `NODE_PORT` of the nodes.

    There is an API client for each server, which prefers that one and knows all. Only DeCube's
    client itself fails over: the test repeats no request.
    """

    def __init__(self, lab: Lab, servers: Sequence[Machine], nodes: Sequence[Machine]) -> None:
        self.succeeded = Counter[str]()
        self.failures: list[str] = []
        self._lab = lab
        self._config = load_client_config(servers[0].path("/var/lib/decube/kubernetes/kubeconfig"))
        self._addresses = [ServerAddress(server.address, 6443) for server in servers]
        self._nodes = [node.address for node in nodes]
        self._stopped = threading.Event()
        self._threads = [
            threading.Thread(target=self._fetch_until_stopped),
            threading.Thread(target=lambda: asyncio.run(self._run_clients())),
        ]

    def __enter__(self) -> Self:
        with self._lab.switch.entered():
            for thread in self._threads:
                thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        print(dict(self.succeeded), self.failures)  # noqa: T201 - also after a failure

    async def _run_clients(self) -> None:
        await asyncio.gather(*map(self._call_until_stopped, self._addresses))

    async def _call_until_stopped(self, preferred: ServerAddress) -> None:
        servers = FailoverList(dict.fromkeys((preferred, *self._addresses)))
        destination = self._config.destination._replace(failover=servers)
        api = KubernetesClient(self._config._replace(destination=destination), timeout_s=_TIMEOUT_S)
        while not self._stopped.is_set():
            name = f"{preferred.host}-{next(_NUMBERS)}"
            try:
                await api.create(CONFIG_MAPS, "default", {"metadata": {"name": name}})
                await api.get(CONFIG_MAPS, "default", name)
                self.succeeded["API"] += 2
            except DecubeError as error:
                self.failures.append(f"API, {name}: {error.message}")
            await asyncio.sleep(3 * _PAUSE_S)
        api.close()

    def _fetch_until_stopped(self) -> None:
        for address in itertools.cycle(self._nodes):
            if self._stopped.wait(_PAUSE_S):
                return
            try:
                with socket.create_connection((address, NODE_PORT), _TIMEOUT_S) as connection:
                    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    with connection.makefile("rb") as response:
                        content = response.read()
            except OSError as error:
                content = repr(error).encode()
            if b"200 OK" in content:
                self.succeeded["Service"] += 1
            else:
                self.failures.append(f"Service at {address}: {content!r}")
