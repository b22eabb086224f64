"""The keys that sign tokens. A private key never leaves the memory of its server.

The store has only the public keys, by which every server verifies the tokens of all others. So a
reader of the store or of a snapshot cannot sign, and no secret has to be shared for it. A server
creates a key when it starts, on each new day, and when its key was deleted:

    2026-01-01-5f0c1d2e   created on 1 January; its last tokens expire on 2 January

Only the keys of the `DAYS_MAX` most recent days stay. This counts days that have keys, in the order
of their creation, so that a server with a wrong clock cannot delete those in use.

Earlier versions stored private keys, which clients of the etcd port could read and write. Such rows
verify nothing, and are deleted.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog
from joserfc.errors import JoseError
from joserfc.jwk import ECKey

from decube.kit.errors import Corrupt, DecubeError, NotFound
from decube.kit.text import escape_bytes
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name
from decube.model.reserved_keys import SIGNING_KEYS_PREFIX
from decube.objects.cache import Cache
from decube.objects.kind import Kind
from decube.objects.objects import Companions, Objects
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

DAYS_MAX: Final = 8
_KEYS_MAX: Final = 1000
_CURVE: Final = "P-256"
_NAME: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}-[0-9a-f]{8}")
_INTERVAL_S: Final = 600.0
_RETRY_S: Final = 5.0
_log = structlog.get_logger("decube.access")


class SigningKeySpec(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The public key in PEM. It is empty if an earlier DeCube version stored the key."""

    public_key: str = ""


class SigningKey(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A key as it is stored. `metadata.name` starts with the day of its creation."""

    spec: SigningKeySpec = SigningKeySpec()


SIGNING_KEYS: Final = Kind(
    resource="signingkeys",
    noun="signing key",
    type=SigningKey,
    check=lambda _: None,
    is_namespaced=False,
    root=SIGNING_KEYS_PREFIX.decode(),
)
_DECODER: Final = msgspec.json.Decoder(SigningKey)


class LoadedKey(NamedTuple):
    """A public key of the store, or the private key of this server."""

    name: str
    row_key: bytes
    key: ECKey


class SigningKeys:
    """Rotates this server's signing key, and caches the public keys of all servers."""

    def __init__(self, store: Store, unreadable: UnreadableRows, *, clock: Clock, ids: Ids) -> None:
        self._store = store
        self._clock = clock
        self._ids = ids
        self._private_key: LoadedKey | None = None
        self._creating = asyncio.Lock()
        self.objects = Objects(store, SIGNING_KEYS, unreadable, clock=clock, ids=ids)
        self.cache = Cache(store, SIGNING_KEYS.scope(), view=_decode_cached_key, clock=clock)

    def find(self, key_id: str) -> LoadedKey | None:
        """Return a public key from the cache."""
        entry = self.cache.get(SIGNING_KEYS_PREFIX + key_id.encode(errors="replace"))
        return None if entry is None else entry.view

    async def fetch(self, key_id: str) -> LoadedKey | None:
        """Read an uncached public key from the store."""
        if not _NAME.fullmatch(key_id):
            return None
        try:
            return _load_public_key(await self.objects.get("", key_id))
        except NotFound, Corrupt:
            return None

    def trusts(self, key: object) -> bool:
        """Return whether a key is still in the store."""
        entry = self.cache.get(key.row_key) if isinstance(key, LoadedKey) else None
        return entry is not None and entry.view is key

    async def current(self) -> LoadedKey:
        """Return this server's private key, creating one if its public key is not stored."""
        # Also after a restart on a full store, or no client could get a signed token.
        return await self._ensure_private_key("", beyond_quota=True)

    async def run(self) -> None:
        """Replace this server's key each day, and delete obsolete keys."""
        await self.cache.wait_until_loaded()
        while True:
            pause_s = _INTERVAL_S
            try:
                # First, because a full store still deletes.
                await self._delete_obsolete_keys()
                await self._ensure_private_key(self._current_date())
            except DecubeError as error:
                _log.debug("the keys of signed tokens are not renewed", error=error.message)
                pause_s = _RETRY_S
            await self._clock.sleep(pause_s)

    async def _ensure_private_key(self, day: str, *, beyond_quota: bool = False) -> LoadedKey:
        """Return this server's key. Replaces one that was deleted or is from another day."""
        async with self._creating:
            current = self._private_key
            is_current = current is not None and current.name.startswith(day)
            if (
                current
                and is_current
                and (self.find(current.name) or await self.fetch(current.name))
            ):
                return current
            name = f"{self._current_date()}-{self._ids.request_id()[-8:]}"
            key = ECKey.generate_key(_CURVE)
            spec = SigningKeySpec(key.as_pem(private=False).decode())
            draft = SigningKey(ObjectMeta(name=Name(name)), spec)
            await self.objects.create(draft, companions=Companions(beyond_quota=beyond_quota))
            self._private_key = LoadedKey(name, SIGNING_KEYS_PREFIX + name.encode(), key)
            return self._private_key

    async def _delete_obsolete_keys(self) -> None:
        newest_first = sorted(self.cache.entries(), key=lambda entry: -entry.row.create_revision)
        usable = [entry.view for entry in newest_first if entry.view is not None]
        days = list(dict.fromkeys(map(_key_creation_day, usable)))[:DAYS_MAX]
        kept = {key.row_key for key in usable[:_KEYS_MAX] if _key_creation_day(key) in days}
        for entry in newest_first:
            if entry.row.key not in kept:
                await self._store.txn(Txn(success=(Delete(KeyRange(entry.row.key)),)))

    def _current_date(self) -> str:
        return f"{self._clock.now():%Y-%m-%d}"


def _key_creation_day(key: LoadedKey) -> str:
    return key.name.rpartition("-")[0]


def _decode_cached_key(row: KeyValue) -> LoadedKey | None:
    """Decode a stored signing key for the watch cache. Raises `Corrupt`."""
    try:
        return _load_public_key(_DECODER.decode(row.value))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"stored signing key {escape_bytes(row.key)} is unreadable") from error


def _load_public_key(stored: SigningKey) -> LoadedKey | None:
    """Parse a stored public key; None if an earlier version stored none. Raises `Corrupt`."""
    name = stored.metadata.name
    if not stored.spec.public_key:
        return None
    try:
        key = ECKey.import_key(stored.spec.public_key, {"kid": name, "use": "sig"})
    except (JoseError, ValueError, TypeError) as error:
        raise Corrupt(f"stored signing key {name} is unreadable") from error
    return LoadedKey(name, SIGNING_KEYS_PREFIX + name.encode(), key)
