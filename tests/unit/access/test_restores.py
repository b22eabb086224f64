"""Access control survives a restore, also one that fails or is interrupted."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.access.control import AccessControl
from decube.access.guard import RequestCredentials
from decube.access.restores import AccessPreserver, finish_restore
from decube.access.server_secrets import has_key
from decube.access.state import KEPT_FILE as FILE
from decube.access.state import new_secrets, read_state, write_state
from decube.config.sections.access import AccessSettings
from decube.kit.errors import Corrupt, Damaged, Unavailable
from decube.model.access_state import KEY, AccessState
from decube.model.reserved_keys import KUBERNETES_SECRET_KEY, SECRET_KEY
from decube.objects.codec import UnreadableRows
from decube.store.types import KeyRange, Put, RangeRequest, Revision, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.access.audit.log import AuditLog
    from decube.store.dumps import DumpPiece
    from decube.store.protocol import Store

TOKEN = b"/decube/access/tokens/a"


def no_audit_log() -> AuditLog:
    raise NotImplementedError


def control_of(store: Store) -> AccessControl:
    return AccessControl(store, store, UnreadableRows(), AccessSettings(), no_audit_log)


def files(directory: Path) -> dict[str, int]:
    """Return the modes of the files that a restore left."""
    return {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}


def copy(source: Path, target: Path) -> None:
    target.write_bytes(source.read_bytes())


async def pieces() -> AsyncIterator[DumpPiece]:
    yield b"dump"


async def value(store: Store, key: bytes) -> bytes:
    return (await store.range(RangeRequest(range=KeyRange(key)))).kvs[0].value


async def turn_on(store: Store) -> None:
    state = AccessState(is_on=True, by="ada")
    await write_state(store, state, new_secrets(state))


async def test_the_rows_of_a_snapshot_are_replaced(tmp_path: Path) -> None:
    async with embedded() as store:
        kept = AccessPreserver(store, store.txn, control_of(store), tmp_path)
        await turn_on(store)
        before = await value(store, SECRET_KEY)

        async def restore(given: AsyncIterator[DumpPiece]) -> Revision:
            assert [piece async for piece in given] == [b"dump"]
            assert files(tmp_path) == {FILE: 0o600}
            known = (Put(SECRET_KEY, b"known"), Put(KUBERNETES_SECRET_KEY, b"known"))
            old = (Put(KEY, b'{"is_on":false}'), Put(TOKEN, b"revoked"), *known)
            return (await store.txn(Txn(success=old))).revision

        await kept.around(restore)(pieces())
        state, _ = await read_state(store)
        assert (state.is_on, state.by) == (True, "ada")
        assert not await has_key(store, TOKEN)
        assert await value(store, SECRET_KEY) not in (b"known", before)
        assert await value(store, KUBERNETES_SECRET_KEY) != b"known"
        assert files(tmp_path) == {}


async def test_requests_continue_after_a_failed_restore(tmp_path: Path) -> None:
    async with embedded() as store:
        control = control_of(store)
        await store.txn(Txn(success=(Put(TOKEN, b"a"),)))

        async def fail(given: AsyncIterator[DumpPiece]) -> Revision:
            async for _ in given:
                pass
            control.is_on, control.authenticator = True, object()  # type: ignore[assignment]
            with pytest.raises(Unavailable, match="restored"):
                control.authenticate(RequestCredentials("", None, ""))
            raise Damaged("the dump is damaged")

        with pytest.raises(Damaged):
            await AccessPreserver(store, store.txn, control, tmp_path).around(fail)(pieces())
        control.authenticator = None
        assert await has_key(store, TOKEN)
        assert files(tmp_path) == {}


async def test_the_next_start_completes_an_interrupted_restore(tmp_path: Path) -> None:
    async with embedded() as store:
        kept = AccessPreserver(store, store.txn, control_of(store), tmp_path)
        await turn_on(store)

        async def interrupted(given: AsyncIterator[DumpPiece]) -> Revision:
            async for _ in given:
                pass
            copy(tmp_path / FILE, tmp_path / "copy")
            return Revision(1)

        await kept.around(interrupted)(pieces())
        copy(tmp_path / "copy", tmp_path / FILE)
        await write_state(store, AccessState(), new_secrets(AccessState()))
        await finish_restore(store, tmp_path)
        assert (await read_state(store))[0].is_on
        assert await has_key(store, SECRET_KEY)
        assert FILE not in files(tmp_path)

        (tmp_path / FILE).write_text("{")
        with pytest.raises(Corrupt, match=FILE):
            await finish_restore(store, tmp_path)
