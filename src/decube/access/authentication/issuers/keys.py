"""Caches and refreshes the public keys of one issuer.

They are read again after the age that the issuer allows (`max-age`), and at once when a token has
an unknown key id, because the issuer may have rotated its keys. All such tokens wait for the same
read. The first reads after a quiet time begin less than a second apart, further ones up to
`READ_INTERVAL_S`, because anybody can send unknown keys. While the issuer cannot be reached, its
last keys stay valid for `KEYS_VALID_S`.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, RSAKey

from decube.access.authentication.issuers.source import FILE_FRESH_S, read_key_document
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authentication.issuers.configuration import Issuer
    from decube.access.authentication.jwt import Jwt
    from decube.kit.clock import Clock

RETRY_S: Final = 10.0
READ_INTERVAL_S: Final = 5.0
_READ_INTERVAL_S_MIN: Final = 0.25
KEYS_VALID_S: Final = 24 * 3600.0
WAITING_MAX: Final = 1000
"""Requests that can wait for one read."""
_log = structlog.get_logger("decube.access")
KEYS_MAX: Final = 100
# The modulus of keys with 2048 to 8192 bits, in base64.
_MODULUS_LENGTH_MIN: Final = 342
_MODULUS_LENGTH_MAX: Final = 1366


class IssuerKeys:
    """The cached keys of an issuer. `run` refreshes them until cancelled."""

    def __init__(self, issuer: Issuer, clock: Clock) -> None:
        self._issuer = issuer
        self._clock = clock
        self._refresh_s = FILE_FRESH_S
        self._keys: KeySet | None = None
        # When the last successful fetch and the last fetch started.
        self._fetched_at_s = 0.0
        self._started_s = -math.inf
        self._interval_s = _READ_INTERVAL_S_MIN
        self._fetch_task: asyncio.Task[None] | None = None
        self._failure = ""
        self._waiting = 0

    @property
    def failure(self) -> str:
        """Why the last fetch failed; "" if it succeeded."""
        return self._failure

    def trusts(self, key: object) -> bool:
        """Return whether a key set is still the issuer's current one."""
        return key is self.current()

    def current(self) -> KeySet | None:
        """Return the cached keys, or None if there are none or they are too old."""
        is_valid = self._clock.monotonic_s() - self._fetched_at_s < KEYS_VALID_S
        return self._keys if is_valid else None

    async def find(self, key_id: str) -> KeySet:
        """Fetch the issuer's key set until it has this key id or is newer than this call.

        A read that is already in progress can lack a new key. Raises `Unavailable`.
        """
        called_s = self._clock.monotonic_s()
        while True:
            keys = await self.refresh()
            if keys.has(key_id) or self._started_s >= called_s:
                return keys

    async def refresh(self) -> KeySet:
        """Fetch the issuer's public keys again. Raises `Unavailable` if that fails."""
        if self._waiting >= WAITING_MAX:
            raise _unavailable_error("too many requests wait for the keys of its issuer")
        if self._fetch_task is None:
            self._fetch_task = asyncio.create_task(self._fetch_key_set(), name="decube-issuer-keys")
        self._waiting += 1
        try:
            # A request that is cancelled does not cancel the read for the others.
            await asyncio.shield(self._fetch_task)
        finally:
            self._waiting -= 1
        keys = self.current()
        if self._failure or keys is None:
            raise _unavailable_error("the keys of its issuer cannot be read")
        return keys

    async def run(self) -> None:
        """Refresh the keys periodically, until cancelled."""
        try:
            while True:
                with suppress(Unavailable):
                    await self.refresh()
                pause_s = min(RETRY_S, self._refresh_s) if self._failure else self._refresh_s
                await self._clock.sleep(pause_s)
        finally:
            if self._fetch_task is not None:
                self._fetch_task.cancel()

    async def _fetch_key_set(self) -> None:
        try:
            await self._clock.sleep(self._next_fetch_time_s() - self._clock.monotonic_s())
            self._started_s = self._clock.monotonic_s()
            try:
                content, self._refresh_s = await read_key_document(self._issuer)
                keys = KeySet(content)
            except (Unavailable, ValueError) as error:
                self._log_fetch_failure(str(error))
                return
            # The same object as before keeps verified tokens valid.
            if self._keys is None or keys.document != self._keys.document:
                self._keys = keys
                _log.info("keys of an issuer read", issuer=self._issuer.url, keys=len(keys))
            self._fetched_at_s = self._started_s
            self._failure = ""
        finally:
            self._fetch_task = None

    def _next_fetch_time_s(self) -> float:
        """Return when the next fetch may start, with exponential backoff."""
        is_quiet = self._clock.monotonic_s() - self._started_s >= READ_INTERVAL_S
        doubled_s = min(2 * self._interval_s, READ_INTERVAL_S, self._refresh_s)
        self._interval_s = _READ_INTERVAL_S_MIN if is_quiet else doubled_s
        return self._started_s + self._interval_s

    def _log_fetch_failure(self, failure: str) -> None:
        """Log a failed fetch, unless the last one failed for the same reason."""
        if failure != self._failure:
            _log.warning(
                "the keys of an issuer cannot be read", issuer=self._issuer.url, reason=failure
            )
        self._failure = failure


def _unavailable_error(reason: str) -> Unavailable:
    return Unavailable(
        f"the token cannot be checked now, because {reason}", retry_after_s=READ_INTERVAL_S
    )


class _JwksDocument(msgspec.Struct):
    keys: list[dict[str, Any]]


class KeySet:
    """The signature keys of a JSON Web Key Set (RFC 7517). Other keys in it are ignored."""

    def __init__(self, document: bytes) -> None:
        """Read a document. Raises `ValueError` if there is no usable key in it."""
        try:
            entries = msgspec.json.decode(document, type=_JwksDocument).keys
        except msgspec.DecodeError as error:
            raise ValueError(f"not a JSON Web Key Set: {error}") from error
        if len(entries) > KEYS_MAX:
            raise ValueError(f"more than {KEYS_MAX} keys")
        self.document = document
        self._keys = [key for entry in entries if (key := _import_public_key(entry)) is not None]
        if not self._keys:
            raise ValueError("no RSA or EC key for signatures")

    def __len__(self) -> int:
        return len(self._keys)

    def has(self, key_id: str) -> bool:
        """Return whether the set has a key with this id. An empty id matches any key."""
        return not key_id or any(key.kid == key_id for key in self._keys)

    def has_signed(self, token: Jwt) -> bool:
        """Return whether one of the keys signed a token."""
        return any(
            token.is_signed_by(key)
            for key in self._keys
            if not token.key_id or key.kid == token.key_id
        )


def _import_public_key(members: Mapping[str, Any]) -> RSAKey | ECKey | None:
    """Import the public part of a JWK; None if it cannot verify signatures."""
    if members.get("use", "sig") != "sig":
        return None
    names = {"RSA": ("n", "e"), "EC": ("crv", "x", "y")}.get(str(members.get("kty")))
    if names is None:
        return None
    parts = {name: members[name] for name in ("kty", "kid", "alg", *names) if name in members}
    try:
        if parts["kty"] == "EC":
            return ECKey.import_key(parts)
        if not _MODULUS_LENGTH_MIN <= len(parts["n"]) <= _MODULUS_LENGTH_MAX:
            return None
        return RSAKey.import_key(parts)
    except JoseError, ValueError, TypeError, KeyError:
        return None
