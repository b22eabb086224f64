"""Keeps access control as it is while a snapshot is restored in place.

A snapshot contains the tokens, roles and state of its time. So a restore would bring revoked tokens
back, or turn access control off. Just before the store replaces its data, this module reads the
current rows and writes them to a file. After that it puts them back. In between, this server
rejects requests. If the server is killed in between, the next start uses the file before it opens a
port.

The etcd port follows the restored data, which may have no protection. So the first write restores
that, and the rows are compared only after it.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.access.authorization.types import GROUP
from decube.access.server_secrets import has_key
from decube.access.state import KEPT_FILE, new_secrets
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Closed, Corrupt, DecubeError, Unavailable, system_reason
from decube.kit.files import replace_file_durably
from decube.model.access_state import KEY, decode_state
from decube.model.reserved_keys import JOBS_SECRET_KEY, KUBERNETES_SECRET_KEY, SERVER_SECRETS
from decube.objects.kind import ROOT
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from decube.access.control import AccessControl
    from decube.store.dumps import DumpPiece
    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import Store
    from decube.store.types import Operation, Revision, TxnResult

    Restore = Callable[[AsyncIterator[DumpPiece]], Awaitable[Revision]]
    Write = Callable[[Txn], Awaitable[TxnResult]]

_RANGES: Final = (
    KeyRange.prefix(f"{ROOT}access/".encode()),
    KeyRange.prefix(f"{ROOT}kubernetes/{GROUP}/".encode()),
    KeyRange(KUBERNETES_SECRET_KEY),
)
_OPERATIONS_MAX: Final = 100
_RETRIES: Final = BackoffPolicy(max_s=10.0)
_log = structlog.get_logger("decube.access")
_Rows = dict[bytes, bytes]


class AccessPreserver:
    """Preserves tokens, roles and the access state across an in-place restore, one at a time.

    `write` works also if the restored data exhausts the quota: otherwise nobody could free space.
    """

    def __init__(self, store: Store, write: Write, control: AccessControl, directory: Path) -> None:
        self._store = store
        self._write = write
        self._control = control
        self._file = directory / KEPT_FILE
        self._finishing: asyncio.Task[None] | None = None

    def around(self, restore: Restore) -> Restore:
        """Wrap a restore function so that it preserves access control."""

        async def run(chunks: AsyncIterator[DumpPiece]) -> Revision:
            saved: list[_Rows] = []

            async def until_installed() -> AsyncIterator[DumpPiece]:
                async for chunk in chunks:
                    yield chunk
                # The store replaces its data after the last chunk.
                self._control.pause()
                saved.append(await self._save_access_keys())

            try:
                return await restore(until_installed())
            finally:
                # Also after a failure or a cancellation: the data may have been replaced.
                if saved:
                    work = self._restore_access_keys(saved[0])
                    self._finishing = asyncio.create_task(work, name="keep-access")
                    await asyncio.shield(self._finishing)
                else:
                    self._control.resume()

        return run

    async def _save_access_keys(self) -> _Rows:
        rows = await _read_access_keys(self._store)
        content = msgspec.json.encode(list(rows.items()))
        try:
            await asyncio.to_thread(replace_file_durably, self._file, content)
        except OSError as error:
            raise Unavailable(f"cannot write {self._file}: {system_reason(error)}") from error
        return rows

    async def _restore_access_keys(self, saved: _Rows) -> None:
        """Write the saved tokens and roles back, retrying forever. Requests fail until then."""
        backoff = Backoff(_RETRIES)
        while True:
            try:
                await _write_access_keys(saved, self._store, self._write)
                await self._control.wait_until_known((await self._store.status()).revision)
            except Closed:
                return  # the next start continues
            except DecubeError as error:
                _log.error("access control is not restored yet", error=error.message)
                await backoff.pause()
            else:
                break
        self._file.unlink(missing_ok=True)
        self._control.resume()


async def finish_restore(store: EmbeddedStore, directory: Path) -> None:
    """Complete a restore that a killed server began, before a port opens.

    Raises what the store raises, and `Corrupt` for a damaged file.
    """
    file = directory / KEPT_FILE
    if store.statistics()["standby"]:
        _log.warning("the new primary has the tokens and roles of the restored snapshot")
        file.unlink()
        return
    try:
        saved = msgspec.json.decode(file.read_bytes(), type=list[tuple[bytes, bytes]])
    except (msgspec.DecodeError, OSError) as error:
        raise Corrupt(
            f"{file} cannot be read: {error}",
            hint="it has the tokens and roles from before a restore; without it, those of the "
            "snapshot are valid",
        ) from error
    await _write_access_keys(dict(saved), store, partial(store.txn, beyond_quota=True))
    file.unlink()


async def _read_access_keys(store: Store) -> _Rows:
    results = [await store.range(RangeRequest(range=keys)) for keys in _RANGES]
    return {row.key: row.value for result in results for row in result.kvs}


async def _write_access_keys(saved: _Rows, store: Store, write: Write) -> None:
    """Replace the stored tokens and roles by the saved ones, with new server secrets."""
    state = decode_state(saved.get(KEY))
    has_objects = KUBERNETES_SECRET_KEY in saved or await has_key(store, KUBERNETES_SECRET_KEY)
    first = Put(KEY, saved[KEY]) if KEY in saved else Delete(KeyRange(KEY))
    has_jobs = await has_key(store, JOBS_SECRET_KEY)
    secrets = new_secrets(state, has_objects=has_objects, has_jobs=has_jobs)
    await write(Txn(success=(first, *secrets)))
    stored = await _read_access_keys(store)
    operations: list[Operation] = [
        Delete(KeyRange(key)) for key in stored.keys() - saved.keys() - SERVER_SECRETS
    ]
    changed = {key for key, value in saved.items() if stored.get(key) != value}
    operations += [Put(key, saved[key]) for key in changed - SERVER_SECRETS]
    for start in range(0, len(operations), _OPERATIONS_MAX):
        batch = operations[start : start + _OPERATIONS_MAX]
        await write(Txn(success=tuple(batch)))
