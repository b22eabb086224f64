"""The manager of a cluster with authentication uses the user of its settings."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.peers import ETCD_VERSIONS

from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient, EtcdUser
from decube.etcd_clusters.etcd_api.gateway import Gateway
from decube.etcd_clusters.etcd_api.messages import EtcdResponse
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from pathlib import Path

ENABLE = (
    ("user/add", {"name": "root", "password": "secret"}),
    ("role/add", {"name": "root"}),
    ("user/grant", {"user": "root", "role": "root"}),
    ("enable", {}),
)


@pytest.mark.parametrize("version", ETCD_VERSIONS)
def test_a_user_logs_in_when_authentication_is_enabled(tmp_path: Path, version: str) -> None:
    """Etcd reports a missing token as an invalid argument, so the manager never logged in."""

    async def use(url: str) -> None:
        members = EtcdGatewayClient(Gateway(), EtcdUser("root", "secret"))
        for path, request in ENABLE:
            await members.call(url, f"/v3/auth/{path}", request, EtcdResponse)
        assert (await SharedKeys(members, url).settings()).size == 0
        assert (await members.status(url)).leader
        with pytest.raises(Unauthenticated, match="user name is empty"):
            await SharedKeys(EtcdGatewayClient(Gateway()), url).settings()

    with EtcdProcess(tmp_path, version=version) as etcd:
        etcd.ensure_started()
        asyncio.run(use(f"http://{etcd.etcd_address}"))
