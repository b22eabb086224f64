"""What the server does with a Vault that misbehaves. A real one: `integration/programs`."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, cast

import pytest

from decube.config.sections.jobs import VaultSettings
from decube.jobs.definitions.secret_sources import vault
from decube.jobs.definitions.secret_sources.reader import SecretReader, SecretSources
from decube.jobs.types import SecretName, VaultKey
from decube.kit.backoff import BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

UNUSED = cast("Any", None)


async def trust(_namespace: str) -> None:
    """No name is reused here."""


@asynccontextmanager
async def responding(
    response: bytes, directory: Path
) -> AsyncIterator[tuple[SecretReader, list[bytes]]]:
    """Yield a reader whose Vault always sends `response`, and the requests that it got."""
    requests: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(response)
            await reader.read()
        finally:
            writer.close()

    (directory / "token").write_text("hvs.token\r\n")
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        settings = VaultSettings(
            address=f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}",
            namespace="ops",
            token_file=str(directory / "token"),
            namespace_paths=("kv/{namespace}",),
        )
        sources = SecretSources(UNUSED, UNUSED, vault.VaultClient(settings), trust, SystemClock())
        yield SecretReader(sources), requests


def at(path: str) -> SecretName:
    return SecretName("KEY", vault=VaultKey(path, "password"))


async def test_a_redirect_is_not_followed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vault, "_BACKOFF", BackoffPolicy(initial_s=0.001, max_s=0.001))
    redirect = b"HTTP/1.1 307 Moved\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n"
    async with responding(redirect, tmp_path) as (reader, requests):
        with pytest.raises(vault.VaultUnavailable, match="status 307"):
            await reader.read("shop/dump", at("kv/shop/db"))
    assert {request.split()[1] for request in requests} == {
        b"/v1/sys/internal/ui/mounts/kv/shop/db"
    }
    assert b"X-Vault-Token: hvs.token\r\nX-Vault-Namespace: ops\r\n" in requests[0]


async def test_a_batch_waits_for_a_silent_vault_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vault, "TIMEOUT_S", 0.05)
    async with responding(b"", tmp_path) as (reader, requests):
        for name in "abc":
            with pytest.raises(vault.VaultUnavailable, match="did not respond"):
                await reader.read("shop/dump", at(f"kv/shop/{name}"))
    assert len(requests) <= 1


async def test_a_stored_path_is_checked_again_at_each_read(tmp_path: Path) -> None:
    async with responding(b"", tmp_path) as (reader, requests):
        with pytest.raises(NotFound, match="only below kv/shop"):
            await reader.read("shop/dump", at("kv/bank/db"))
    assert requests == []
