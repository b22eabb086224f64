"""Tables on servers with users and certificates."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.access.certificates import TestCa
from tests.support.access.tls_node import TlsNode
from tests.support.peers import PATIENT_ETCDCTL, peer

from decube.db import AutoIncrement, Indexed, Table, connect
from decube.kit.errors import Denied, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.node import ServerProcess

PASSWORD = "only for this test"  # noqa: S105


class Order(Table):
    id: AutoIncrement = 0
    customer: Indexed[str]


@pytest.fixture
def etcd_with_users(fresh_etcd: Callable[..., str]) -> str:
    """Start an etcd whose user `seller` has access to the namespace `shop`."""
    address = fresh_etcd()
    for command in (
        ("user", "add", f"root:{PASSWORD}"),
        ("user", "grant-role", "root", "root"),
        ("role", "add", "shop"),
        ("role", "grant-permission", "shop", "readwrite", "--prefix", "/decube/tables/shop/"),
        ("role", "grant-permission", "shop", "readwrite", "--prefix", "/decube/locks/shop/"),
        ("user", "add", f"seller:{PASSWORD}"),
        ("user", "grant-role", "seller", "shop"),
        ("auth", "enable"),
    ):
        line = [peer("etcdctl"), *PATIENT_ETCDCTL, f"--endpoints={address}", *command]
        subprocess.run(line, check=True, capture_output=True, timeout=30)
    return f"http://{address}"


async def test_a_user_needs_access_to_its_namespace_only(etcd_with_users: str) -> None:
    user = {"username": "seller", "password": PASSWORD}
    async with connect(etcd_with_users, namespace="shop", **user) as db:
        await db.insert_many([Order(customer="ada"), Order(customer="alan")])
        async with db.lock("till") as lock, db.transaction(lock=lock) as tx:
            assert await tx.select(Order).where(Order.customer == "ada").delete() == 1
        assert await db.select(Order).count() == 1
        assert await db.drop(Order)
    async with connect(etcd_with_users, namespace="other", **user) as db:
        with pytest.raises(Denied):
            await db.insert(Order(customer="ada"))


async def test_the_client_has_a_certificate(tmp_path: Path, servers: list[ServerProcess]) -> None:
    ca = TestCa(tmp_path)
    node = TlsNode(
        tmp_path,
        ca,
        ca.issue("server"),
        DECUBE_SECURITY_CA_FILE=str(ca.ca_file),
        DECUBE_SECURITY_CLIENT_AUTH="require",
    )
    servers.append(node)
    node.ensure_started()
    address, client = f"https://{node.etcd_address}", ca.issue("client")
    files = {"cert_file": client.cert_file, "key_file": client.key_file}
    async with connect(address, address, ca_file=ca.ca_file, **files) as db:
        await db.insert(Order(customer="ada"))
    with pytest.raises(Unavailable):
        await connect(address, ca_file=ca.ca_file)
