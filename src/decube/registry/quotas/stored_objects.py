"""Quotas for what a namespace keeps in the store, whatever the kinds of its objects.

    decube.io/objects: 10k          their number
    decube.io/object-bytes: 64Mi    their stored size, each rounded up to KiB

With the rounding, few updates change the usage and have to write the quota too. Quotas themselves
do not count, as their size would depend on their own status.

The store also keeps old versions until a compaction, so one object that is rewritten all the time
could fill it. `WriteRateLimiter` therefore limits the bytes that such a namespace writes.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kube.errors import StatusError
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.resource_lists import OBJECT_BYTES, OBJECT_COUNT, ResourceList

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kit.clock import Clock
    from decube.store.types import KeyValue

_KIB: Final = 1024
_NANO: Final = 10**9
_PERIOD_S: Final = 600.0
"""In this time a namespace may write as many bytes as it may store."""
_BURST_S: Final = 2 * _PERIOD_S
_BYTES_PER_PERIOD_MIN: Final = 32 * 2**20
_EVENT_OVERDRAFT: Final = 1.1
"""The Events of controllers may exceed a quota a little: they tell the user that it is used up."""


class _PartialResourceQuotaStatus(msgspec.Struct):
    hard: dict[str, str] = {}
    used: dict[str, str] = {}


class _PartialResourceQuota(msgspec.Struct):
    status: _PartialResourceQuotaStatus = msgspec.field(default_factory=_PartialResourceQuotaStatus)


_DECODER: Final = msgspec.json.Decoder(_PartialResourceQuota)


class StorageAllowance(NamedTuple):
    """Whether a namespace has such quotas, their lowest `object-bytes`, and if Events still fit."""

    is_limited: bool = False
    bytes_max: int | None = None
    has_room_for_events: bool = True


def read_storage_allowance(quotas: Iterable[KeyValue]) -> StorageAllowance:
    """Return what the stored quotas of a namespace allow."""
    limits, is_limited, has_room = [], False, True
    for row in quotas:
        status = _DECODER.decode(row.value).status
        for name in status.hard.keys() & {OBJECT_BYTES, OBJECT_COUNT}:
            hard, used = (
                parse_quantity(amounts.get(name, "0")).value
                for amounts in (status.hard, status.used)
            )
            is_limited = True
            has_room &= used / _EVENT_OVERDRAFT <= hard
            if name == OBJECT_BYTES:
                limits.append(hard)
    return StorageAllowance(is_limited, min(limits, default=None), has_room)


def stored_object_usage(count: int, size_kib: int) -> ResourceList:
    """Return the quota usage of objects with a total size."""
    return {
        OBJECT_COUNT: Quantity(count * _NANO),
        OBJECT_BYTES: Quantity(size_kib * _KIB * _NANO, "binary"),
    }


class WriteRateLimiter:
    """A token bucket of bytes for each namespace, kept as the time at which it is full again."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._full_at_s: dict[str, float] = {}

    def check(self, namespace: str) -> None:
        """Raise a 429 `StatusError` if a namespace has to wait before its next write."""
        wait_s = self._full_at_s.get(namespace, -math.inf) - _BURST_S - self._clock.monotonic_s()
        if wait_s > 0:
            raise StatusError(
                "TooManyRequests",
                f"the namespace {namespace} writes more than its quota {OBJECT_BYTES} allows: "
                f"try again in {math.ceil(wait_s)} s",
                retryAfterSeconds=math.ceil(wait_s),
            )

    def record(self, namespace: str, size_bytes: int, quota_bytes: int) -> None:
        """Count a write, with one KiB for its key and the quota that is written with it."""
        now_s = self._clock.monotonic_s()
        if namespace not in self._full_at_s:
            self._full_at_s = {name: at for name, at in self._full_at_s.items() if at > now_s}
        cost_s = _PERIOD_S * (size_bytes + _KIB) / max(quota_bytes, _BYTES_PER_PERIOD_MIN)
        full_at_s = max(self._full_at_s.get(namespace, now_s), now_s) + cost_s
        # Writes that are never rejected must not lock a namespace for hours.
        self._full_at_s[namespace] = min(full_at_s, now_s + _BURST_S + _PERIOD_S)
