"""Tables of the Kubernetes API, read through the REST port."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.client.kubernetes.tables import NODES, TABLE, read_mounted_table
from decube.client.rest import RestClient
from decube.kit.errors import Denied

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


def test_all_pages_are_read() -> None:
    def respond(request: BaseHTTPRequestHandler) -> None:
        is_first = "continue=next" not in request.path
        page = {
            "metadata": {"continue": "next" if is_first else ""},
            "columnDefinitions": [{"name": "Accept"}, {"name": "First"}],
            "rows": [{"cells": [request.headers["Accept"], is_first], "object": {}}],
        }
        send(request, json.dumps(page).encode())

    with responding(respond) as address:
        table = read_mounted_table(RestClient(address, WAIT_S_MAX), NODES, {})
    assert table.columns == ["Accept", "First"]
    assert [row.cells for row in table.rows] == [[TABLE, True], [TABLE, False]]


def test_a_status_becomes_its_error() -> None:
    status = json.dumps({"kind": "Status", "reason": "Forbidden", "message": "not for you"})
    with (
        responding(lambda request: send(request, status.encode(), 403)) as address,
        pytest.raises(Denied, match="not for you"),
    ):
        read_mounted_table(RestClient(address, WAIT_S_MAX), NODES, {})
