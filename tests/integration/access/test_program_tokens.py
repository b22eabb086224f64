"""A long-running program keeps a signed token of a real server, whatever happens to that server."""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.client.local_token import local_token
from decube.client.rest import RestClient
from decube.client.routes import ACCESS, TOKENS, USER
from decube.client.signed_token import SignedToken
from decube.kit.clock import ManualClock
from decube.kit.errors import Exhausted, Unauthenticated, Unavailable
from decube.kit.net.rate_limit import FAILURES_MAX

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

HOUR_S = 3600


class Program:
    """An executor on a server, with an administrator who created its long-lived token."""

    def __init__(self, node: NodeProcess) -> None:
        node.ensure_started()
        self.node = node
        self.clock = ManualClock()
        self.admin = self.client()
        self.credential: dict[str, Any] = {"token": ""}
        self.token = SignedToken(
            lambda: self.client(self.credential["token"]), ttl_s=HOUR_S, clock=self.clock
        )

    def client(self, token: str = "") -> RestClient:
        client = RestClient(self.node.rest_address, timeout_s=30)
        client.token = token
        return client

    def protect(self) -> None:
        """Turn access control on, and give the program its credential."""
        self.admin.token = self.admin.call("POST", f"{ACCESS}/init", body={})["token"]
        self.admin.call("PUT", ACCESS, body={"is_on": True})
        body = {"name": "build-1", "kind": "executor"}
        self.credential = self.admin.call("POST", TOKENS, body=body)

    def revoke(self) -> None:
        self.admin.call("DELETE", f"{TOKENS}/{self.credential['info']['id']}")

    def identity(self) -> dict[str, Any]:
        """Ask the server who the program is, as its other requests do."""

        def ask(text: str) -> dict[str, Any]:
            identity: dict[str, Any] = self.client(text).call("GET", USER)
            return identity

        return self.token.use(ask)


@pytest.fixture
def program(node: NodeProcess) -> Program:
    return Program(node)


async def test_a_token_is_renewed_in_time(program: Program) -> None:
    program.protect()
    first = program.token.get()
    identity = program.identity()
    assert (identity["user"], identity["method"]) == ("system:executor:build-1", "signed-token")
    await program.clock.advance(HOUR_S * 0.59)
    assert program.token.get() == first
    await program.clock.advance(HOUR_S * 0.22)
    assert program.token.get() != first


async def test_a_token_is_used_until_its_end_without_a_server(program: Program) -> None:
    program.protect()
    first = program.token.get()
    assert program.node.stop() == 0
    await program.clock.advance(HOUR_S - 1)
    assert program.token.get() == first
    await program.clock.advance(1)
    with pytest.raises(Unavailable):
        program.token.get()
    program.node.ensure_started()

    def has_a_new_token() -> bool:
        # The first requests can come before the server knows the permissions.
        with suppress(Unavailable):
            return program.token.get() != first
        return False

    wait_until(has_a_new_token, "the server exchanges the credential")


def test_a_program_follows_access_control(program: Program) -> None:
    assert program.token.get() == local_token(program.admin)
    assert program.identity()["is_on"] is False
    program.protect()
    assert program.identity()["user"] == "system:executor:build-1"
    program.admin.call("PUT", ACCESS, body={"is_on": False})
    assert program.identity()["is_on"] is False


async def test_a_revoked_program_gets_the_reason(program: Program) -> None:
    program.protect()
    program.identity()
    program.revoke()
    with pytest.raises(Unauthenticated, match="revoked"):
        program.identity()
    # Many rejections of the same address hide nothing from a program with a new credential.
    for _ in range(FAILURES_MAX):
        with pytest.raises((Unauthenticated, Exhausted)):
            program.identity()
    body = {"name": "build-1", "kind": "executor"}
    program.credential = program.admin.call("POST", TOKENS, body=body)
    assert program.identity()["user"] == "system:executor:build-1"
    program.revoke()
    program.credential = program.admin.call("POST", TOKENS, body=body)
    assert program.identity()["user"] == "system:executor:build-1"


async def test_other_threads_use_a_valid_token_during_its_renewal(program: Program) -> None:
    program.protect()
    begun, resumed = threading.Event(), threading.Event()
    resumed.set()

    def connect() -> RestClient:
        begun.set()
        assert resumed.wait(WAIT_S_MAX)
        return program.client(program.credential["token"])

    token = SignedToken(connect, clock=program.clock)
    first = token.get()
    await program.clock.advance(HOUR_S * 0.9)
    begun.clear()
    resumed.clear()
    renewing = threading.Thread(target=token.get)
    renewing.start()
    assert begun.wait(WAIT_S_MAX)
    assert token.get() == first
    resumed.set()
    renewing.join(WAIT_S_MAX)
    assert token.get() != first
