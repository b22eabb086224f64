"""The limits that ResourceQuotas set for the jobs of a namespace, from a watch on every server.

`decube.io/active-runs` becomes a concurrency limit, whose slots make it exact. The leader measures
`decube.io/job-bytes` and reports it in the quota's status. Until that changes, each server adds
what it has admitted itself.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Corrupt, Exhausted, TooLarge
from decube.kit.text import escape_bytes
from decube.model.namespace_content import ACTIVE_RUNS, JOB_BYTES
from decube.objects.cache import Cache
from decube.objects.kind import ROOT
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

_PREFIX: Final = f"{ROOT}kubernetes/core/resourcequotas/".encode()
_CHARGE_S: Final = 60.0
"""A charge that no status has taken over by then has stored nothing."""
_LOG_BYTES_MIN: Final = 64 << 10
_HINT: Final = (
    "`decube jobs prune` frees room, and an administrator can raise it; "
    "see `decube manual job-teams#quotas`"
)


class QuotaExceeded(Exhausted):
    """A namespace has no room for a new object."""


class _Spec(msgspec.Struct, rename="camel"):
    hard: dict[str, str] = {}
    scopes: list[str] = []
    scope_selector: dict[str, object] = {}


class _Status(msgspec.Struct):
    used: dict[str, str] = {}


class _ResourceQuota(msgspec.Struct):
    spec: _Spec = msgspec.field(default_factory=_Spec)
    status: _Status = msgspec.field(default_factory=_Status)


class JobQuota(NamedTuple):
    """The limits of a namespace. Infinity means none."""

    namespace: str
    runs_max: float = math.inf
    bytes_max: float = math.inf
    bytes_used: int = 0

    @property
    def is_full(self) -> bool:
        """Whether the namespace may store nothing more."""
        return self.bytes_used >= self.bytes_max


class _Charge(NamedTuple):
    bytes_used: int
    size_bytes: int
    until_s: float


class JobQuotas:
    """Looks up and enforces quotas. `parse` returns the value of a Kubernetes quantity."""

    def __init__(self, store: Store, clock: Clock, parse: Callable[[str], int] = int) -> None:
        self.cache: Cache[JobQuota] = Cache(
            store,
            KeyRange.prefix(_PREFIX),
            view=self._decode,
            indexes={"namespace": lambda quota: (quota.namespace,)},
        )
        self._clock = clock
        self._parse = parse
        self._charges: dict[str, _Charge] = {}

    def of(self, namespace: str) -> JobQuota:
        """Return the lowest limits of a namespace's quotas."""
        quotas = [entry.view for entry in self.cache.select("namespace", namespace)]
        return JobQuota(
            namespace,
            min((quota.runs_max for quota in quotas), default=math.inf),
            min((quota.bytes_max for quota in quotas), default=math.inf),
            max((quota.bytes_used for quota in quotas), default=0),
        )

    def log_bytes_max(self, namespace: str, limit: int) -> int:
        """Lower the limit of a new log to the room that is left, except for a last short log."""
        return int(min(limit, max(self._room(self.of(namespace)), _LOG_BYTES_MIN)))

    async def admit_object(self, namespace: str, size_bytes: int) -> None:
        """Charge a new job, schedule, trigger or run. Raises `QuotaExceeded`."""
        await self.cache.wait_until_loaded()
        if size_bytes > self._room(quota := self.of(namespace)):
            raise QuotaExceeded(_exceeded(quota), reason="quota", hint=_HINT)
        self._charge(quota, size_bytes)

    async def admit_file(
        self, namespace: str, chunks: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        """Charge a file while it is received. Raises `TooLarge`, which no client repeats."""
        await self.cache.wait_until_loaded()
        charged = 0
        async for chunk in chunks:
            if len(chunk) > self._room(quota := self.of(namespace)):
                self._charge(quota, -charged)
                message = f"{_exceeded(quota)}: {_HINT}"
                raise TooLarge(message, limit_bytes=int(quota.bytes_max))
            self._charge(quota, len(chunk))
            charged += len(chunk)
            yield chunk

    def _room(self, quota: JobQuota) -> float:
        return quota.bytes_max - quota.bytes_used - self._charged(quota)

    def _charged(self, quota: JobQuota) -> int:
        charge = self._charges.get(quota.namespace)
        if charge is None or charge.bytes_used != quota.bytes_used:
            return 0
        return charge.size_bytes if self._clock.monotonic_s() < charge.until_s else 0

    def _charge(self, quota: JobQuota, size_bytes: int) -> None:
        if math.isinf(quota.bytes_max):
            return
        now_s, total = self._clock.monotonic_s(), max(0, self._charged(quota) + size_bytes)
        if quota.namespace not in self._charges:
            self._charges = {key: old for key, old in self._charges.items() if old.until_s > now_s}
        self._charges[quota.namespace] = _Charge(quota.bytes_used, total, now_s + _CHARGE_S)

    def _decode(self, row: KeyValue) -> JobQuota:
        namespace = row.key.removeprefix(_PREFIX).partition(b"/")[0].decode(errors="replace")
        try:
            quota = msgspec.json.decode(row.value, type=_ResourceQuota)
            # Scopes select pods and claims, so such a quota applies to no run.
            hard = {} if quota.spec.scopes or quota.spec.scope_selector else quota.spec.hard
            runs_max, bytes_max = (
                self._parse(hard[name]) if name in hard else math.inf
                for name in (ACTIVE_RUNS, JOB_BYTES)
            )
            used = self._parse(quota.status.used.get(JOB_BYTES, "0")) if JOB_BYTES in hard else 0
        except (msgspec.DecodeError, ValueError) as error:
            raise Corrupt(f"the quota {escape_bytes(row.key)} cannot be read: {error}") from error
        return JobQuota(namespace, runs_max, bytes_max, used)


def _exceeded(quota: JobQuota) -> str:
    return (
        f"the namespace {quota.namespace} would exceed its quota {JOB_BYTES} of "
        f"{int(quota.bytes_max)} bytes"
    )
