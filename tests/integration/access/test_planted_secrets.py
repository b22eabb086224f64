"""Clients of the etcd port that chose a value, and show it as the secret of a server."""

from __future__ import annotations

import json
import urllib.request
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.replication.replicas import Replicas

from decube.access.state import write_state
from decube.client.routes import ACCESS
from decube.config.settings import Settings
from decube.daemon.backends.stores import open_embedded
from decube.kit.errors import Denied
from decube.model.access_state import KEY, AccessState
from decube.model.reserved_keys import KUBERNETES_SECRET_KEY, SERVER_SECRETS
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.node import NodeProcess

JOB = Put(b"/decube/jobs/a", b"{}")


@asynccontextmanager
async def client_that_knows(value: bytes, address: str) -> AsyncIterator[RemoteStore]:
    """Connect with a value as the secret."""

    async def identify() -> tuple[tuple[str, str], ...]:
        return (("decube-server-secret", value.decode()),)

    store = await RemoteStore.connect(RemoteOptions(endpoints=(address,), identify=identify))
    try:
        yield store
    finally:
        await store.close()


async def test_a_client_that_writes_the_secret_is_not_a_server(node: NodeProcess) -> None:
    """It could write jobs, which executors run, and read the secrets of the Kubernetes API."""
    node.ensure_started()
    async with client_that_knows(b"known", node.etcd_address) as client:
        for key in SERVER_SECRETS:
            with pytest.raises(Denied, match="only DeCube itself writes"):
                await client.put(Put(key, b"known"))
        with pytest.raises(Denied):
            await client.put(JOB)


async def test_a_value_in_the_data_of_an_older_version_proves_nothing(node: NodeProcess) -> None:
    store = await open_embedded(Settings(), Path(node.environment["DECUBE_NODE_DATA_DIR"]))
    planted = tuple(Put(key, b"known") for key in SERVER_SECRETS)
    await store.txn(Txn(success=planted))
    await write_state(store, AccessState(is_on=True))
    await store.close()
    node.ensure_started()
    async with client_that_knows(b"known", node.etcd_address) as client:
        for key in (KEY, KUBERNETES_SECRET_KEY):
            with pytest.raises(Denied, match="access control is on"):
                await client.range(RangeRequest(range=KeyRange(key)))


def call(
    node: NodeProcess, method: str, path: str, body: object, token: str = ""
) -> dict[str, Any]:
    """Call REST, and return the JSON."""
    headers = {"Content-Type": "application/json"}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(
        f"http://{node.rest_address}{path}",
        data=json.dumps(body).encode(),
        headers=headers,
        method=method,
    )
    with urllib.request.urlopen(request, timeout=60) as response:  # noqa: S310 - http
        found: dict[str, Any] = json.load(response)
        return found


async def test_a_standby_protects_the_port_of_its_primary(tmp_path: Path) -> None:
    async with Replicas(tmp_path) as two:
        token = call(two["b"], "POST", f"{ACCESS}/init", {"user": "ada"})["token"]
        assert call(two["b"], "PUT", ACCESS, {"is_on": True}, token)["is_on"]
        async with client_that_knows(b"", two["a"].etcd_address) as client:
            with pytest.raises(Denied, match="access control is on"):
                await client.range(RangeRequest(range=KeyRange(KEY)))
