"""Clients that update Secrets through each server, with the administrator's present kubeconfig."""

from __future__ import annotations

import asyncio
import base64
import itertools
import threading
from collections import Counter
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_SECRETS: Final = "/api/v1/namespaces/default/secrets"
_PAUSE_S: Final = 0.3
_UPDATES_PER_SECRET: Final = 5


class Failure(NamedTuple):
    """A request that has failed."""

    phase: str
    host: str
    message: str


class SecretWriters:
    """As a context manager, they write during the block. Failures are filed under `phase`."""

    def __init__(self, kubeconfigs: Mapping[str, Path]) -> None:
        self.phase = "before"
        self.failures: list[Failure] = []
        self._kubeconfigs = kubeconfigs
        self._acknowledged: set[tuple[str, str]] = set()
        self._stopped = threading.Event()
        self._threads = [threading.Thread(target=self._write, args=(host,)) for host in kubeconfigs]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        print(len(self._acknowledged), "acknowledged; failed:", Counter(self.failures))  # noqa: T201

    def find_losses(self) -> set[tuple[str, str]]:
        """Return the acknowledged entries of Secrets that some server cannot read."""
        assert self._acknowledged
        lost = set()
        for host in self._kubeconfigs:
            items = self._call(host, "GET", _SECRETS)["items"]
            stored = {(item["metadata"]["name"], key) for item in items for key in item["data"]}
            lost |= self._acknowledged - stored
        return lost

    def _write(self, host: str) -> None:
        for number in itertools.count():
            if self._stopped.wait(_PAUSE_S):
                return
            name, key = f"{host}-{number // _UPDATES_PER_SECRET}", f"k{number}"
            data = {key: base64.b64encode(key.encode()).decode()}
            secret = {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": name},
                "data": data,
            }
            try:
                self._call(host, "PATCH", f"{_SECRETS}/{name}?fieldManager={key}", secret)
                self._acknowledged.add((name, key))
            except DecubeError as error:
                self.failures.append(Failure(self.phase, host, error.message[:100]))

    def _call(self, host: str, method: str, path: str, body: object = None) -> dict[str, Any]:
        config = load_client_config(self._kubeconfigs[host])
        config = config._replace(destination=config.destination._replace(host=host))

        async def send() -> dict[str, Any]:
            with closing(KubernetesClient(config, timeout_s=30)) as api:
                media_type = "application/apply-patch+yaml"
                return dict(await api.call(method, path, body, media_type=media_type))

        return asyncio.run(send())
