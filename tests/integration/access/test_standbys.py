"""Access control on a standby, also while its copy of the store is old."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from typing import TYPE_CHECKING

import pytest
from tests.support.replication.replicas import Replicas, wait_until
from tests.support.store.backends import remote
from tests.support.waiting import wait_until_rejected

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.state import READ, write_state
from decube.access.users import ADMINISTRATORS
from decube.client.routes import TOKENS
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied
from decube.kit.ids import RandomIds
from decube.model.access_state import AccessState
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from tests.support.replication.replicas import Replica

PODS = "/api/v1/pods"


def call(node: Replica, token: str = "", *, pod: str = "") -> tuple[int, str]:
    """List pods, or create one; return the status and the error."""
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    request = urllib.request.Request(
        f"http://{node.rest_address}{PODS}",
        data=json.dumps({"name": pod}).encode() if pod else None,
        headers=headers if token else {"Content-Type": "application/json"},
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 - http
            return response.status, ""
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)["error"]["message"]


def revoke(node: Replica, administrator: str, token: str) -> None:
    """Revoke a token."""
    request = urllib.request.Request(
        f"http://{node.rest_address}{TOKENS}/{token}",
        headers={"Authorization": f"Bearer {administrator}"},
        method="DELETE",
    )
    urllib.request.urlopen(request, timeout=30).close()  # noqa: S310 - http


@pytest.fixture
async def two(tmp_path: Path) -> AsyncIterator[Replicas]:
    """Primary `a` and standby `b`, which wait for each other for a long time."""
    replicas = Replicas(tmp_path)
    for node in replicas.nodes.values():
        node.environment = {**node.environment, "DECUBE_REPLICATION_PEER_TIMEOUT": "10m"}
    async with replicas:
        yield replicas


def log_of(node: Replica) -> Callable[[], str]:
    """Return a description for a failing test, whose state only administrators can read."""
    return lambda: node.last_output()[-3000:]


async def wait_for_status(node: Replica, token: str, status: int) -> None:
    await wait_until(lambda: call(node, token)[0] == status, log_of(node))


def pause_replication(two: Replicas) -> None:
    two.network("a", "b").hold()
    two.network("b", "a").hold()


def resume_replication(two: Replicas) -> None:
    two.network("a", "b").heal()
    two.network("b", "a").heal()


async def test_a_standby_that_does_not_know_of_access_control_is_no_way_around(
    two: Replicas,
) -> None:
    a, b = two["a"], two["b"]
    assert call(b, pod="before")[0] == 201
    await two.wait_until_equal()
    pause_replication(two)
    async with remote(a.etcd_address) as store:
        await write_state(store, AccessState(is_on=True, by="ada"))
        await wait_until_rejected(Denied, lambda: store.range(READ))
    status, error = call(b, pod="after")
    assert (status, "older than the state of access control" in error) == (503, True)
    resume_replication(two)
    await wait_until(lambda: call(b, pod="after")[0] == 401, log_of(b))


async def test_a_token_that_is_revoked_while_replication_is_paused(two: Replicas) -> None:
    a, b = two["a"], two["b"]
    async with remote(a.etcd_address) as store:
        tokens = BearerTokens(store, UnreadableRows(), clock=SystemClock(), ids=RandomIds())
        ada = await tokens.create(TokenSpec(user="ada", groups=(ADMINISTRATORS,)))
        bob = await tokens.create(TokenSpec(user="bob", groups=(ADMINISTRATORS,)))
        await write_state(store, AccessState(is_on=True, by="ada"))
        await wait_until_rejected(Denied, lambda: store.range(READ))
    for node in (a, b):
        # Until a server knows that access control is on, it accepts everybody.
        for token, status in (("", 401), (ada.text, 200), (bob.text, 200)):
            await wait_for_status(node, token, status)
    assert call(b, bob.text, pod="by-bob")[0] == 201, "the primary knows the standby"
    pause_replication(two)
    revoke(a, ada.text, bob.token.metadata.name)
    assert call(b, bob.text, pod="later")[0] == 503, "the primary decides"
    resume_replication(two)
    await wait_for_status(b, ada.text, 200)
    assert call(b, bob.text)[0] == 401
