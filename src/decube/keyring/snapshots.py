"""Makes snapshots and in-place restores work with the keyring of a running server.

A restore in place keeps the server's keys and adds those of the snapshot. So every snapshot of the
same store fits, also one from before a rotation or from before the keyring, and certificates stay
valid. A snapshot of another store needs that store's secret.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from decube.keyring import row as rows
from decube.keyring.keys import Keys
from decube.keyring.sources import IDENTITY_FILE
from decube.keyring.unlocking import (
    ErrorHints,
    decrypt_keyring,
    find_secret,
    keys_from_key_files,
    missing_keys_error,
    undecryptable_values,
)
from decube.keyring.values import read_dump
from decube.kit.errors import Compacted, DecubeError
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable

    from decube.keyring.service import Keyring
    from decube.store.dumps import DumpPiece
    from decube.store.types import Revision

    Restore = Callable[[AsyncIterator[DumpPiece]], Awaitable[Revision]]
    OpenDump = Callable[[], AsyncGenerator[bytes]]

_ROTATION_WAIT_S_MAX: Final = 5.0


class SnapshotKeys:
    """Checks snapshots against a server's keyring, and preserves its keys in a restore."""

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring
        self.add_snapshot_keys = keyring.add_snapshot_keys

    @property
    def has_keyring(self) -> bool:
        """Whether the store needs the cluster secret."""
        return bool(self._keyring.stored)

    async def wait_for_rotation(self) -> None:
        """Let the server apply a secret that is new in its file, so that a snapshot needs that one.

        If it cannot, a snapshot with the old secret is better than none.
        """
        await wait_at_most(self._keyring.wait_until_applied(), _ROTATION_WAIT_S_MAX)

    async def keyring_ids_at_revision(self, revision: Revision) -> rows.KeyringIds | None:
        """Return the ids of the store's keyring at a revision; None if they are not known."""
        is_standby = self._keyring.options.is_standby()
        try:
            row = await rows.read_keyring_row(
                self._keyring.own, serializable=is_standby, revision=revision
            )
        except Compacted:
            return None
        return rows.decode_keyring_ids(row.value if row else None)

    def encrypting_secrets(self, ids: rows.KeyringIds | None) -> tuple[str, ...]:
        """Return the secrets for a snapshot with a keyring; none on a standby without a secret.

        The first is the cluster secret that opens its keyring. The other is a key of the keyring,
        with which a running cluster reads its snapshots after the secret has been replaced.
        """
        keyring, needed = self._keyring, ids.secret_id if ids else ""
        candidates = keyring.sources.read().candidates if needed else ()
        matching = (secret for secret in candidates if rows.secret_id(secret) == needed)
        secret = next(matching, keyring.cluster_secret)
        lasting = keyring.versions("secrets" if keyring.keys.kubernetes else "jobs").active
        return tuple(filter(None, (secret, lasting))) if secret else ()

    def known_secrets(self) -> tuple[str, ...]:
        """Return everything that may decrypt a snapshot. Raises `Invalid`."""
        keyring = self._keyring
        supplied = (keyring.cluster_secret, *keyring.sources.read().candidates)
        return tuple(filter(None, (*supplied, *keyring.keys.kubernetes, *keyring.keys.jobs)))

    def require_secret(self, name: str, ids: rows.KeyringIds | None, secret_id: str) -> None:
        """Raise `SecretMissing` if nothing here decrypts a snapshot that a secret has encrypted."""
        if not (ids and set(ids.key_ids) & set(self._keyring.keys.ids())):
            hints = self._error_hints(name)._replace(command="")
            find_secret(secret_id, self._keyring.sources.read(), hints)

    async def check(self, name: str, ids: rows.KeyringIds | None, open_dump: OpenDump) -> Keys:
        """Return the keys that a snapshot adds to this server's. Raises `SecretMissing`.

        The dump is read only if the `ids` of its manifest are unknown, or name other keys.
        """
        keyring = self._keyring
        if ids is not None and set(ids.key_ids) <= set(keyring.stored.ids()):
            return Keys()
        supplied, hints = keyring.sources.read(), self._error_hints(name)
        if ids is not None:
            find_secret(ids.secret_id, supplied, hints)
        async with aclosing(open_dump()) as chunks:
            contents = await read_dump(chunks)
        ids = rows.decode_keyring_ids(contents.row)
        is_known = ids is not None and set(ids.key_ids) <= set(keyring.stored.ids())
        keys = Keys() if is_known else decrypt_keyring(contents.row, supplied, hints).keys
        keys = keys.merged(
            keys_from_key_files(supplied, {value.key_id for value in contents.values})
        )
        missing = undecryptable_values(contents.values, keyring.stored.merged(keys))
        if missing and contents.row is None:
            raise missing_keys_error(missing, hints)
        return keys

    def previous_secret_id(self, ids: rows.KeyringIds | None) -> str:
        """Return the id of a snapshot's secret if it is not the current secret, else ""."""
        current = self._keyring.sources.read().secrets[:1]
        needed = ids.secret_id if ids else ""
        return "" if not needed or needed in map(rows.secret_id, current) else needed

    def wrap_restore(self, restore: Restore) -> Restore:
        """Wrap a restore function so that it preserves this server's keys."""

        async def run(chunks: AsyncIterator[DumpPiece]) -> Revision:
            try:
                async with self._keyring.preserve_keys_during_restore():
                    return await restore(chunks)
            finally:
                # After an error or a cancellation, the server's task repeats and reports it.
                task = asyncio.current_task()
                if task is None or not task.cancelling():
                    with suppress(DecubeError):
                        await self._keyring.apply()

        return run

    def _error_hints(self, name: str) -> ErrorHints:
        sources = self._keyring.sources
        where = f"add it as a further line to {sources.origin}"
        if sources.origin != str(sources.secret_file):
            where = "set it as cluster.previous_secret"
        return ErrorHints(
            subject=f"snapshot {name}",
            supply_secret=f"{where}, or restore into a new data directory with --secret-file",
            supply_key=f"copy the file to {sources.data_directory}: an identity secret as "
            f"{IDENTITY_FILE}.2, keys of jobs as more lines",
            command="decube snapshots restore --from LOCATION --data-dir NEW",
        )
