"""Reads, writes and awaits Kubernetes objects from the process of a test.

A start of kubectl takes as much CPU time as dozens of these requests, so tests of nodes use it only
where its behaviour matters. Waits are watches. Namespaced objects are those of `default`.
"""

from __future__ import annotations

import http.client
import json
import time
from contextlib import closing, contextmanager, suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from tests.support.waiting import WAIT_S_MAX

from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kube.kinds import built_in_kind

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator, Sequence
    from pathlib import Path

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.kinds import ResourceKind

Object = dict[str, Any]
_POLL_INTERVAL_S = 0.5


class ObjectClient:
    """A client with the rights of a kubeconfig, in the network of the calling thread."""

    def __init__(self, kubeconfig: Path) -> None:
        self._kubeconfig = kubeconfig

    def read(self, path: str) -> str:
        """Return the response to a GET request."""
        with self._request("GET", path) as response:
            return response.read().decode()

    def get(self, kind: ResourceKind[Any], name: str) -> Object:
        """Return an object."""
        found: Object = json.loads(self.read(_path(kind, name)))
        return found

    def list(self, kind: ResourceKind[Any]) -> dict[str, Object]:
        """Return the objects of a kind by their names."""
        return _by_name(json.loads(self.read(_path(kind))))

    def apply(self, item: Object) -> None:
        """Create or change an object. Unknown fields are errors."""
        path = _path(built_in_kind(item["apiVersion"], item["kind"]), item["metadata"]["name"])
        query = "fieldManager=tests&fieldValidation=Strict"
        with self._request("PATCH", f"{path}?{query}", item) as response:
            response.read()

    def delete(self, kind: ResourceKind[Any], *names: str) -> None:
        """Delete objects, and wait until they are gone. Some may be gone already."""
        uids = {item["metadata"]["uid"] for name, item in self.list(kind).items() if name in names}
        for name in names:
            with self._request("DELETE", _path(kind, name)) as response:
                response.read()
        self.wait_for_all(
            kind,
            lambda found: uids.isdisjoint(item["metadata"]["uid"] for item in found.values()),
            f"{names} are gone",
        )

    def wait_for(
        self, kind: ResourceKind[Any], name: str, holds: Callable[[Object], object], what: str
    ) -> Object:
        """Wait until an object exists and has a state, and return it."""
        return self.wait_for_all(kind, lambda found: name in found and holds(found[name]), what)[
            name
        ]

    def wait_for_all(
        self, kind: ResourceKind[Any], holds: Callable[[dict[str, Object]], object], what: str
    ) -> dict[str, Object]:
        """Wait for a state of the objects of a kind, and return them by their names."""
        deadline = time.monotonic() + WAIT_S_MAX
        found: dict[str, Object] = {}
        with suppress(TimeoutError):
            while time.monotonic() < deadline:
                with closing(self._states(kind)) as states:
                    for found in states:
                        if holds(found):
                            return found
                        if time.monotonic() > deadline:
                            break
        raise AssertionError(f"timeout: {what}: {found}")

    def poll_items(self, path: str) -> Sequence[Object]:
        """Wait until a list that cannot be watched has items, and return them."""
        deadline = time.monotonic() + WAIT_S_MAX
        while not (items := json.loads(self.read(path))["items"]):
            assert time.monotonic() < deadline, f"timeout: {path} has items"
            time.sleep(_POLL_INTERVAL_S)  # noqa: TID251 - polls another process
        return tuple(items)

    def _states(self, kind: ResourceKind[Any]) -> Generator[dict[str, Object]]:
        """Yield the objects of a kind now and after each change, until the watch ends."""
        listed = json.loads(self.read(_path(kind)))
        found = _by_name(listed)
        yield found
        query = f"watch=true&resourceVersion={listed['metadata']['resourceVersion']}"
        with self._request("GET", f"{_path(kind)}?{query}") as response:
            for event in map(json.loads, response):
                if event["type"] == "ERROR":
                    return
                name = event["object"]["metadata"]["name"]
                found[name] = event["object"]
                if event["type"] == "DELETED":
                    del found[name]
                yield found

    @contextmanager
    def _request(
        self, method: str, path: str, applied: Object | None = None
    ) -> Iterator[http.client.HTTPResponse]:
        config = _load(self._kubeconfig, self._kubeconfig.read_bytes())
        to = config.destination
        headers = {"Authorization": f"Bearer {config.token}"} if config.token else {}
        if applied is not None:
            headers["Content-Type"] = "application/apply-patch+yaml"
        connection = http.client.HTTPSConnection(
            to.host, to.port, timeout=WAIT_S_MAX, context=to.context
        )
        with closing(connection):
            connection.request(method, path, applied and json.dumps(applied), headers)
            with connection.getresponse() as response:
                is_gone = (method, response.status) == ("DELETE", http.client.NOT_FOUND)
                is_ok = is_gone or response.status < http.client.MULTIPLE_CHOICES
                assert is_ok, response.read().decode()
                yield response


@lru_cache(maxsize=8)
def _load(file: Path, _content: bytes) -> ClientConfig:
    """Load a kubeconfig again only if its content has changed."""
    return load_client_config(file)


def _path(kind: ResourceKind[Any], name: str = "") -> str:
    return kind.path("default" if kind.is_namespaced else "", name)


def _by_name(listed: Object) -> dict[str, Object]:
    return {item["metadata"]["name"]: item for item in listed["items"] or ()}
