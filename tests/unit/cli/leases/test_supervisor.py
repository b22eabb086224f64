"""Waiting for a lease survives a change of the primary, and renewals are on time."""

from __future__ import annotations

import json
import threading
import time
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

from decube.cli.leases.supervisor import LeaseRenewer, LeaseRequest, acquire_lease
from decube.client.rest import RestClient

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


@pytest.mark.parametrize("code", ["not_leader", "exhausted", "unavailable"])
def test_a_waiting_process_outlives_a_failover(code: str) -> None:
    """A moment without a primary ended `leases run`, which had waited for its turn."""
    held = {"code": "already_exists", "message": "it is held", "details": {"holder": "other"}}
    responses = [
        (409, {"error": held}),
        (503, {"error": {"code": code, "message": "a reason"}}),
        (201, {"lease": {"id": "lease-1"}}),
    ]

    def respond(request: BaseHTTPRequestHandler) -> None:
        status, response = responses.pop(0)
        send(request, json.dumps(response).encode(), status)

    with responding(respond) as address:
        wanted = LeaseRequest(name="leader", holder="me", ttl_s=30)
        lease, _ = acquire_lease(RestClient(address, 10), wanted, wait_s=None)
    assert lease == {"id": "lease-1"}


def test_the_time_of_a_slow_start_counts_towards_the_first_renewal() -> None:
    """The renewal was due a third of the TTL after the start, when the lease could be lost."""
    is_renewed = threading.Event()

    def respond(request: BaseHTTPRequestHandler) -> None:
        is_renewed.set()
        send(request, b"{}")

    with responding(respond) as address:
        lease, sent_s = {"id": "lease-1", "ttl_seconds": 900}, time.monotonic() - 400
        renewer = LeaseRenewer(RestClient(address, 10), lease, sent_s, lost=pytest.fail)
        renewer.start()
        was_renewed = is_renewed.wait(WAIT_S_MAX)
        renewer.release()
    assert was_renewed
