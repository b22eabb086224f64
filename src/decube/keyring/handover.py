"""Hands the cluster secret to servers that share a key file, after an upgrade from such files.

Servers of an earlier release could share one key file and differ in the other, and then derive
different secrets. The first one that stores the keyring wins, and the others ask it:

    /decube/keyring-handover/offer      until when they may ask; written before the keyring
    /decube/keyring-handover/age1...    a request, and then the response with the encrypted secret

The store only carries the messages, and neither its readers nor its writers are trusted. Both sides
sign with the key that they share: a forged request would get the secret, and a forged response the
keys that the asking server then imports. The row's key is a public key whose private half that
server forgets, so no snapshot reveals the secret, not even together with the shared key. A secret
that is configured, or older than a week, is neither given nor replaced.
"""

from __future__ import annotations

import hmac
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.keyring import row as rows
from decube.keyring.keys import Keys
from decube.keyring.sources import derive_cluster_secret, write_secrets
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, DecubeError, system_reason
from decube.store.row_format import RAW
from decube.store.table import Table, commit, provided
from decube.store.types import (
    KeyRange,
    RangeRequest,
    WatchRequest,
    is_absent,
)

if TYPE_CHECKING:
    from decube.keyring.sources import SecretSources
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

PREFIX: Final = b"/decube/keyring-handover/"
_MESSAGES: Final = Table(PREFIX, RAW, "the handover of the cluster secret")
_OFFER: Final = _MESSAGES.row("offer")
_REQUEST: Final = b"request "
_RESPONSE: Final = b"response "
_SIGNATURE_BYTES: Final = 32
_DURATION_S: Final = 7 * 24 * 3600
_WAIT_S_MAX: Final = 60.0
"""The server that has the secret may be starting too."""
_INTERVAL_S: Final = 1.0
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


class SecretHandover:
    """One server's side of the handover. `store` reaches the primary; `own` is the local copy."""

    def __init__(self, store: Store, own: Store, sources: SecretSources) -> None:
        self._store = store
        self._own = own
        self._sources = sources
        self._asked_for: set[str] = set()

    async def offer(self) -> None:
        """Announce the handover if this server may be the first to import its key files."""
        if self._is_new() and self._sources.read().keys:
            deadline = b"%d" % (_CLOCK.unix_s() + _DURATION_S)
            with suppress(DecubeError):  # a server on a full store must start
                await commit(self._store, provided(is_absent(rows.KEY)), _OFFER.creating(deadline))

    async def ask(self) -> bool:
        """Ask once for the stored keyring's secret; return whether it is now in this one's file."""
        row = await rows.read_keyring_row(self._own, serializable=True)
        ids = rows.decode_keyring_ids(row.value if row else None) or rows.KeyringIds()
        is_shared = not set(ids.key_ids).isdisjoint(self._signing_keys().ids())
        if not is_shared or ids.secret_id in self._asked_for:
            return False
        if not (self._is_new() and await self._is_offered()):
            return False
        self._asked_for.add(ids.secret_id)
        _log.info("asking the other servers for the cluster secret", seconds_max=_WAIT_S_MAX)
        secret = await self._request(ids.secret_id)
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
                            if event.kv.value.startswith(_REQUEST):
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
        found = await self._own.range(RangeRequest(range=KeyRange(_OFFER.key), serializable=True))
        return any(row.value.isdigit() and float(row.value) > _CLOCK.unix_s() for row in found.kvs)

    def _signing_keys(self) -> Keys:
        """Return the current key of each file. An earlier one may have been replaced for a leak."""
        keys = self._sources.read().keys
        return Keys(keys.kubernetes[:1], keys.jobs[:1])

    def _sign(self, kind: bytes, row_key: bytes, content: bytes = b"") -> bytes:
        """Return a message with a signature for each key file; zeros stand for a missing one."""
        keys, signed = self._signing_keys(), b"\0".join((kind, row_key, content))
        signatures = (
            hmac.digest(key[0].encode(), signed, "sha256") if key else bytes(_SIGNATURE_BYTES)
            for key in (keys.kubernetes, keys.jobs)
        )
        return b"".join((kind, *signatures, content))

    def _verify(self, kind: bytes, row: KeyValue) -> bytes | None:
        """Return the content of a message that one of this server's keys has signed, else None."""
        content = row.value[len(kind) + 2 * _SIGNATURE_BYTES :]
        expected = self._sign(kind, row.key, content)
        for start in (len(kind), len(kind) + _SIGNATURE_BYTES):
            own, sent = (value[start : start + _SIGNATURE_BYTES] for value in (expected, row.value))
            if any(own) and hmac.compare_digest(own, sent):
                return content
        return None

    async def _request(self, secret_id: str) -> str:
        """Repeat a request until it gets the secret with an id; "" if the time is over."""
        import pyrage  # noqa: PLC0415 - only after an upgrade

        identity = pyrage.x25519.Identity.generate()
        message = _MESSAGES.row(str(identity.to_public()))
        key = message.key
        deadline_s, secret = _CLOCK.monotonic_s() + _WAIT_S_MAX, ""
        while not secret and _CLOCK.monotonic_s() < deadline_s:
            with suppress(DecubeError, pyrage.DecryptError):
                await message.overwrite(self._store, self._sign(_REQUEST, key))
                await _CLOCK.sleep(_INTERVAL_S)
                for row in (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs:
                    if encrypted := self._verify(_RESPONSE, row):
                        sent = pyrage.decrypt(encrypted, [identity]).decode(errors="replace")
                        secret = sent if rows.secret_id(sent) == secret_id else ""
            await _CLOCK.sleep(0 if secret else _INTERVAL_S)
        with suppress(DecubeError):
            await message.discard(self._store)
        return secret

    async def _respond(self, request: KeyValue) -> None:
        import pyrage  # noqa: PLC0415 - only after an upgrade

        if not (secret := self._derived_secret()) or self._verify(_REQUEST, request) is None:
            return
        name = request.key.removeprefix(PREFIX).decode(errors="replace")
        try:
            encrypted = pyrage.encrypt(secret.encode(), [pyrage.x25519.Recipient.from_str(name)])
        except pyrage.RecipientError:
            return
        response = self._sign(_RESPONSE, request.key, encrypted)
        if await commit(self._store, _MESSAGES.row(name).replacing(request.mod_revision, response)):
            _log.warning("gave the cluster secret to a server that shares a key", recipient=name)
