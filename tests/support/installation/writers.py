"""Clients that keep writing to the etcd port and the Kubernetes API of each installed server.

None of them retries or fails over, so each failed request is counted.
"""

from __future__ import annotations

import base64
import http.client
import itertools
import json
import ssl
import threading
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Self

from decube.client.kubernetes.kubeconfig import load_client_config

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.installation.machines import Lab, Machine

_PAUSE_S: Final = 0.2
_TIMEOUT_S: Final = 10.0
_CONFIG_MAPS: Final = "/api/v1/namespaces/default/configmaps"


class RejectedError(Exception):
    """The response has an error's status."""


@dataclass
class Api:
    """One API of all servers, and what has become of the writes to it."""

    name: str
    port: int
    tls: ssl.SSLContext
    acknowledged: dict[str, int] = field(default_factory=dict)
    """The revision of each write, by its name."""
    times_s: list[float] = field(default_factory=list)
    failures: list[tuple[str, str, str]] = field(default_factory=list)
    """The phase, the server and the error of each failed write."""

    def write(self, server: Machine, name: str) -> int:
        """Create something with this name, and return its revision."""
        raise NotImplementedError

    def read_all(self, server: Machine) -> dict[str, int]:
        """Return the revisions of all that `write` has created."""
        raise NotImplementedError

    def call(self, server: Machine, path: str, body: object = None) -> dict[str, Any]:
        connection = http.client.HTTPSConnection(
            server.address, self.port, timeout=_TIMEOUT_S, context=self.tls
        )
        with closing(connection):
            method, content = ("POST", json.dumps(body)) if body else ("GET", None)
            connection.request(method, path, content, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= http.client.MULTIPLE_CHOICES:
            raise RejectedError(f"{response.status} {json.loads(text).get('message', '')[:100]}")
        return dict(json.loads(text))

    def report(self) -> str:
        pairs = itertools.pairwise(sorted(self.times_s))
        pause_s = max((after - before for before, after in pairs), default=0)
        totals = f"{len(self.acknowledged)} acknowledged, {len(self.failures)} failed"
        lines = [f"{self.name}: {totals}; no server acknowledged a write for {pause_s:.1f} s"]
        lines += (f"  {n:4} {': '.join(kind)}" for kind, n in Counter(self.failures).items())
        return "\n".join(lines)


class _Etcd(Api):
    def write(self, server: Machine, name: str) -> int:
        request = {"key": _encode(f"written/{name}"), "value": _encode(name)}
        return int(self.call(server, "/v3/kv/put", request)["header"]["revision"])

    def read_all(self, server: Machine) -> dict[str, int]:
        request = {"key": _encode("written/"), "range_end": _encode("written0")}
        rows = self.call(server, "/v3/kv/range", request)["kvs"]
        return {base64.b64decode(row["value"]).decode(): int(row["mod_revision"]) for row in rows}


class _Kubernetes(Api):
    def write(self, server: Machine, name: str) -> int:
        metadata = {"name": name, "labels": {"written": "yes"}}
        created = self.call(server, _CONFIG_MAPS, {"metadata": metadata, "data": {"name": name}})
        return int(created["metadata"]["resourceVersion"])

    def read_all(self, server: Machine) -> dict[str, int]:
        items = self.call(server, f"{_CONFIG_MAPS}?labelSelector=written")["items"]
        return {item["data"]["name"]: int(item["metadata"]["resourceVersion"]) for item in items}


class Writers:
    """As a context manager, they write during the block. Failures are filed under `phase`."""

    def __init__(self, lab: Lab, servers: Sequence[Machine]) -> None:
        self.phase = "before"
        self._lab, self._servers = lab, servers
        data = servers[0].path("/var/lib/decube")
        files = data / "cluster/certificates"
        etcd = ssl.create_default_context(cafile=files / "ca.crt")
        etcd.load_cert_chain(files / "client.crt", files / "client.key")
        kubernetes = load_client_config(data / "kubernetes/kubeconfig").destination.context
        assert kubernetes
        self.apis = (_Etcd("etcd", 2379, etcd), _Kubernetes("Kubernetes", 6443, kubernetes))
        self._stopped = threading.Event()
        self._threads = [
            threading.Thread(target=self._write_until_stopped, args=pair)
            for pair in itertools.product(self.apis, servers)
        ]

    def __enter__(self) -> Self:
        with self._lab.switch.entered():
            for api, server in itertools.product(self.apis, self._servers):
                api.acknowledged[server.name] = api.write(server, server.name)
            for thread in self._threads:
                thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        print(*(api.report() for api in self.apis), sep="\n")  # noqa: T201 - also after a failure

    def count(self) -> int:
        """Return the number of acknowledged writes of the API that has fewer."""
        return min(len(api.acknowledged) for api in self.apis)

    def find_losses(self) -> list[str]:
        """Return the acknowledged writes that a server lacks, or has with another revision."""
        losses = []
        for api, server in itertools.product(self.apis, self._servers):
            expected = dict(api.acknowledged)
            with self._lab.switch.entered():
                missing = expected.items() - api.read_all(server).items()
            losses += [f"{api.name} of {server.name}: {name}" for name, _ in missing]
        return losses

    def _write_until_stopped(self, api: Api, server: Machine) -> None:
        for number in itertools.count():
            if self._stopped.wait(_PAUSE_S):
                return
            name = f"{server.name}-{number}"
            try:
                api.acknowledged[name] = api.write(server, name)
                api.times_s.append(time.monotonic())
            except (OSError, ValueError, http.client.HTTPException, RejectedError) as error:
                reason = str(error) if isinstance(error, RejectedError) else type(error).__name__
                api.failures.append((self.phase, server.name, reason))


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
