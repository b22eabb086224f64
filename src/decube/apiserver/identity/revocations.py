"""Keeps service account tokens revoked when restoring a backup brings their object back.

Deleting a service account, pod, Secret or node revokes the tokens that are bound to it. A restore
brings the object back with its uid, and records that the tokens issued until then stay revoked:

    /decube/access/revocations/kubernetes/core/serviceaccounts/web/deployer    1767225600

Each restore deletes these keys for objects that are not in the backup.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.working_set import WorkingSetCache
from decube.objects.kind import ROOT
from decube.store.types import KeyRange, KeyValue, RangeRequest

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

REVOCATIONS: Final = f"{ROOT}access/revocations/".encode()
_FRESH_S, _FRESH_S_MAX = 1.0, 60.0


class _CachedTokenRevocationTime(NamedTuple):
    """A cache entry: tokens bound to an object are revoked if issued before `revoked_before_s`."""

    row: KeyValue
    first_read_s: float
    expires_s: float
    revoked_before_s: float


def token_revocation_storage_key(key: bytes) -> bytes:
    """Return the store key that records when the tokens bound to an object were revoked."""
    return REVOCATIONS + key.removeprefix(ROOT.encode())


class TokenRevocationCache:
    """Caches which service account tokens were revoked when etcd was restored from a backup."""

    # A restore reloads all objects, but its revocations reach a standby slightly later. So a new
    # cache entry expires after a second, and lasts longer while its object is unchanged: open
    # watches check their tokens twice a second.

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._lookups: WorkingSetCache[bytes, _CachedTokenRevocationTime] = WorkingSetCache(clock)

    async def revocation_cutoff_time_s(self, row: KeyValue) -> float:
        """Return the revocation time of the tokens bound to an object, or 0 if none are revoked.

        Tokens that were issued before this time are invalid.
        """
        now_s = self._clock.monotonic_s()
        cached = self._lookups.get(row.key)
        first_read_s = now_s
        if cached is not None and cached.row is row:
            if now_s < cached.expires_s:
                return cached.revoked_before_s
            first_read_s = cached.first_read_s
        request = RangeRequest(
            range=KeyRange(token_revocation_storage_key(row.key)), serializable=True
        )
        records = (await self._store.range(request)).kvs
        try:
            before_s: float = int(records[0].value) if records else 0
        except ValueError:
            before_s = math.inf  # a damaged record must not revive tokens
        fresh_s = min(max(_FRESH_S, (now_s - first_read_s) / 10), _FRESH_S_MAX)
        self._lookups[row.key] = _CachedTokenRevocationTime(
            row, first_read_s, now_s + fresh_s, before_s
        )
        return before_s
