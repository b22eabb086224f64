"""Following a log is a long request: it ends when its user may not read any more."""

from __future__ import annotations

import asyncio
import json
import urllib.request
from http.client import IncompleteRead
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.jobs.logs import RUN, store_run

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

LOG = f"/api/v1/runs/{RUN}/log"
ACCESS = "/api/v1/access"


def request_of(
    node: NodeProcess, path: str, token: str, body: bytes | None = None, method: str = "GET"
) -> urllib.request.Request:
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    url = f"http://{node.rest_address}{path}"
    return urllib.request.Request(url, data=body, headers=headers, method=method)


def call(
    node: NodeProcess, path: str, token: str, body: object = None, method: str = "POST"
) -> Any:  # noqa: ANN401 - what JSON holds
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    with urllib.request.urlopen(  # noqa: S310 - http
        request_of(node, path, token, data, method), timeout=30
    ) as response:
        return json.loads(response.read() or b"null")


@pytest.mark.parametrize("form", ["text/plain", "text/event-stream"])
def test_following_ends_with_the_token_of_the_user(node: NodeProcess, form: str) -> None:
    node.ensure_started()
    asyncio.run(store_run(node))
    local = (node.directory / "data" / "local-token").read_text().strip()
    ada = call(node, f"{ACCESS}/init", local, {"user": "ada"})["token"]
    call(node, ACCESS, ada, {"is_on": True}, "PUT")
    bob = call(node, f"{ACCESS}/tokens", ada, {"name": "bob"})
    call(node, f"{ACCESS}/grants?role=view&user=bob", ada, method="PUT")
    call(node, f"{LOG}?attempt=1", ada, b"for bob\n", "PUT")
    following = request_of(node, f"{LOG}?follow=true", bob["token"])
    following.add_header("Accept", form)
    with urllib.request.urlopen(following, timeout=30) as response:  # noqa: S310 - http
        while b"for bob" not in response.readline():
            pass
        call(node, f"{ACCESS}/tokens/{bob['info']['id']}", ada, method="DELETE")
        call(node, f"{LOG}?attempt=1&offset=8", ada, b"not for bob\n", "PUT")
        if form == "text/plain":
            with pytest.raises(IncompleteRead) as broken:
                response.read()
            assert broken.value.partial == b""
        else:
            rest = response.read().decode()
            assert "event: failure" in rest
            assert "unauthenticated" in rest
            assert "not for bob" not in rest
