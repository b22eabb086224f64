"""Which credential counts, and that a wrong one is never ignored."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from prometheus_client import CollectorRegistry
from tests.support.access.authentication import authenticating
from tests.support.access.certificates import TestCa
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.guard import RequestCredentials
from decube.access.users import ANONYMOUS, User
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.net.rate_limit import FAILURES_MAX
from decube.store.metered import MeteredStore

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.access.authentication import Server

WRONG = "decube_000000000000_wrong"


@pytest.fixture
def certificate(tmp_path: Path) -> bytes:
    pair = TestCa(tmp_path).issue("bob")
    pem = pair.cert_file.read_bytes()
    return x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)


async def test_nothing_presented_is_anonymous(server: Server) -> None:
    assert server.authenticator.authenticate(RequestCredentials("", None, "192.0.2.1")) is ANONYMOUS


async def test_known_credentials_need_no_task_switch(server: Server, certificate: bytes) -> None:
    new = await server.tokens.create(TokenSpec(user="ada"))
    for presented in (
        RequestCredentials(f"Bearer {new.text}", None, ""),
        RequestCredentials(f"bearer  {new.text} ", None, ""),
        RequestCredentials("", certificate, ""),
    ):
        assert isinstance(server.authenticator.authenticate(presented), User)


async def test_a_token_counts_before_a_certificate(server: Server, certificate: bytes) -> None:
    new = await server.tokens.create(TokenSpec(user="ada"))
    assert (await server.user(new.text, certificate=certificate)).name == "ada"
    with pytest.raises(Unauthenticated):
        await server.user(WRONG, certificate=certificate)


@pytest.mark.parametrize(
    "authorization",
    [" ", "Bearer", "Bearer ", "Basic YWRhOng=", "decube_000000000000_x", "Bearer a.b", "Bearer ä"],
)
async def test_another_form_is_rejected(server: Server, authorization: str) -> None:
    with pytest.raises(Unauthenticated):
        server.authenticator.authenticate(RequestCredentials(authorization, None, "192.0.2.1"))


async def test_many_failures_slow_down_only_wrong_credentials(server: Server) -> None:
    new = await server.tokens.create(TokenSpec(user="ada"))
    for _ in range(FAILURES_MAX):
        with pytest.raises(Unauthenticated):
            await server.user(WRONG)
    with pytest.raises(Exhausted) as slowed:
        await server.user(WRONG)
    assert slowed.value.retry_after_s == 6
    assert (await server.user(new.text)).name == "ada"
    with pytest.raises(Unauthenticated):
        await server.user(WRONG, address="192.0.2.2")


async def test_an_address_with_many_failures_causes_no_reads() -> None:
    metrics = CollectorRegistry()

    def reads() -> float:
        labels = {"operation": "range", "result": "ok"}
        return metrics.get_sample_value("decube_storage_operations_total", labels) or 0

    async with embedded() as store, authenticating(MeteredStore(store, metrics)) as server:
        for _ in range(FAILURES_MAX + 1):
            with pytest.raises((Unauthenticated, Exhausted)):
                await server.user(WRONG)
        before = reads()
        with pytest.raises(Exhausted):
            await server.user(WRONG)
        assert reads() == before
        with pytest.raises(Unauthenticated):
            await server.user(WRONG, address="192.0.2.2")
        assert reads() == before + 1


def test_representations_have_no_credential() -> None:
    assert "secret" not in repr(RequestCredentials("Bearer secret", b"secret", "192.0.2.1"))
