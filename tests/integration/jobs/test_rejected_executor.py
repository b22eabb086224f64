"""An executor with two servers, of which one does not know its token."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tools.servers import NodeProcess

from decube.client.http_client import HttpClient
from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.client.signed_token import SignedToken
from decube.jobs.executor.client import ExecutorClient, TokenSource
from decube.jobs.protocol import Registration
from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from pathlib import Path


def start_with_access_control(node: NodeProcess) -> str:
    """Return the administrator's token."""
    node.directory.mkdir(exist_ok=True)
    node.ensure_started()
    admin = with_local_token(RestClient(node.rest_address, 30))
    admin.token = admin.call("POST", "/api/v1/access/init", body={"user": "ada"})["token"]
    admin.call("PUT", "/api/v1/access", body={"is_on": True})
    return admin.token


async def test_an_executor_leaves_a_server_that_rejects_it(tmp_path: Path) -> None:
    """It stayed with a primary that had lost its data, also after the promotion of the standby."""
    with NodeProcess(tmp_path / "empty") as empty, NodeProcess(tmp_path / "promoted") as promoted:
        start_with_access_control(empty)
        both = RestClient(f"{empty.rest_address},{promoted.rest_address}", 30)
        both.token = start_with_access_control(promoted)
        with closing(HttpClient(both.destination)) as http:
            executor = ExecutorClient(http, TokenSource(SignedToken(lambda: both)), "a")
            with pytest.raises(Unauthenticated):
                await executor.register(Registration(instance="a"))
            session, _ = await executor.register(Registration(instance="a"))
        assert session.session
