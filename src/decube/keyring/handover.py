"""Hands the cluster secret to the other servers of a store that is upgraded from key files.

Each server of an earlier release could have key files of its own, so each derives another secret.
The first one that stores the keyring wins, and the others ask it through the store:

    /decube/keyring-handover/offer          until when they may ask; written before the keyring
    /decube/keyring-handover/age1...        empty from the asking server, then the encrypted secret

The key is a public key that the asking server forgets, so no snapshot of these rows reveals the
secret. To ask takes the right to write DeCube's guarded keys, which already amounts to an
administrator. Both sides also judge by their own files, which no writer of the store can forge:
a secret that is configured, or older than a week, is neither given nor replaced.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.keyring import row as rows
from decube.keyring.sources import derive_cluster_secret, write_secrets
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, system_reason
from decube.model.reserved_keys import SERVER_SECRETS
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, WatchRequest, has_revision

if TYPE_CHECKING:
    from decube.keyring.sources import SecretSources
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

PREFIX: Final = b"/decube/keyring-handover/"
_OFFER_KEY: Final = PREFIX + b"offer"
_DURATION_S: Final = 7 * 24 * 3600
_WAIT_S_MAX: Final = 60.0
"""The server that has the secret may be starting too."""
_INTERVAL_S: Final = 1.0
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


class SecretHandover:
    """One server's side of the handover. `store` reaches the primary, and `own` is the local copy.

    `has_own_port`: clients write through DeCube's etcd port, which does not always guard the rows.
    """

    def __init__(
        self, store: Store, own: Store, sources: SecretSources, *, has_own_port: bool
    ) -> None:
        self._store = store
        self._own = own
        self._sources = sources
        self._has_own_port = has_own_port
        self._asked_for: set[str] = set()

    async def offer(self) -> None:
        """Announce the handover if this server may be the first to import its key files."""
        if self._is_new() and self._sources.read().keys:
            deadline = b"%d" % (_CLOCK.unix_s() + _DURATION_S)
            is_first = (has_revision(rows.KEY, 0), has_revision(_OFFER_KEY, 0))
            with suppress(DecubeError):  # a server on a full store must start
                await self._store.txn(Txn(compares=is_first, success=(Put(_OFFER_KEY, deadline),)))

    async def ask(self, secret_id: str) -> bool:
        """Ask once for a missing secret, and return whether it is now in this server's file."""
        if secret_id in self._asked_for or not (self._is_new() and await self._is_offered()):
            return False
        self._asked_for.add(secret_id)
        _log.info("asking the other servers for the cluster secret", seconds_max=_WAIT_S_MAX)
        secret = await self._request(secret_id)
        if not secret:
            return False
        file = self._sources.secret_file
        try:
            write_secrets(file, self._sources.read().listed.after(secret))
        except OSError as error:
            reason = system_reason(error)
            _log.error("cannot write the cluster secret", file=str(file), error=reason)
            return False
        _log.warning(
            "got the cluster secret from another server: keep a copy, because this server's key "
            "files no longer restore a snapshot",
            file=str(file),
        )
        return True

    async def serve(self) -> None:
        """Respond to requests until the handover ends. Those from before this call are ignored."""
        while self._derived_secret():
            try:
                if not await self._is_offered():
                    return
                async with self._own.watch(WatchRequest(range=KeyRange.prefix(PREFIX))) as batches:
                    async for batch in batches:
                        for event in batch.events:
                            if not (event.deleted or event.kv.value):
                                await self._respond(event.kv)
            except Closed:
                return
            except DecubeError:  # Other parts report a broken store.
                await _CLOCK.sleep(_INTERVAL_S)

    def _is_new(self) -> bool:
        """Return whether the secret is left to this server, which has had it for under a week."""
        if self._sources.is_configured:
            return False
        try:
            return _CLOCK.unix_s() - self._sources.secret_file.stat().st_mtime < _DURATION_S
        except OSError as error:
            return isinstance(error, FileNotFoundError)

    def _derived_secret(self) -> str:
        """Return the current secret if it is new and comes from a key file, else ""."""
        with suppress(DecubeError):  # The keyring reports an unusable file.
            supplied = self._sources.read()
            derived = map(derive_cluster_secret, (*supplied.keys.kubernetes, *supplied.keys.jobs))
            if self._is_new() and supplied.secrets and supplied.secrets[0] in derived:
                return supplied.secrets[0]
        return ""

    async def _is_offered(self) -> bool:
        found = await self._own.range(RangeRequest(range=KeyRange(_OFFER_KEY), serializable=True))
        return any(row.value.isdigit() and float(row.value) > _CLOCK.unix_s() for row in found.kvs)

    async def _request(self, secret_id: str) -> str:
        """Repeat a request until it gets the secret with an id; "" if the time is over."""
        import pyrage  # noqa: PLC0415 - only after an upgrade

        identity = pyrage.x25519.Identity.generate()
        key = PREFIX + str(identity.to_public()).encode()
        deadline_s, secret = _CLOCK.monotonic_s() + _WAIT_S_MAX, ""
        while not secret and _CLOCK.monotonic_s() < deadline_s:
            with suppress(DecubeError, pyrage.DecryptError):
                await self._store.txn(Txn(success=(Put(key, b""),)))
                await _CLOCK.sleep(_INTERVAL_S)
                for row in (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs:
                    sent = pyrage.decrypt(row.value, [identity]).decode(errors="replace")
                    secret = sent if rows.secret_id(sent) == secret_id else ""
            await _CLOCK.sleep(0 if secret else _INTERVAL_S)
        with suppress(DecubeError):
            await self._store.txn(Txn(success=(Delete(KeyRange(key)),)))
        return secret

    async def _respond(self, request: KeyValue) -> None:
        import pyrage  # noqa: PLC0415 - only after an upgrade

        if not (secret := self._derived_secret()) or not await self._was_guarded(request):
            return
        try:
            name = request.key.removeprefix(PREFIX).decode(errors="replace")
            recipient = pyrage.x25519.Recipient.from_str(name)
        except pyrage.RecipientError:
            return
        response = Put(request.key, pyrage.encrypt(secret.encode(), [recipient]))
        unchanged = has_revision(request.key, request.mod_revision)
        if (await self._store.txn(Txn(compares=(unchanged,), success=(response,)))).succeeded:
            _log.warning("gave the cluster secret to another server of this store", recipient=name)

    async def _was_guarded(self, request: KeyValue) -> bool:
        """Return whether anonymous clients were unable to write a request."""
        for key in SERVER_SECRETS if self._has_own_port else ():
            read = RangeRequest(range=KeyRange(key), revision=request.mod_revision, keys_only=True)
            if (await self._own.range(read)).kvs:
                return True
        return not self._has_own_port
