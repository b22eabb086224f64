"""The history of all nodes and workloads: a directory with a bounded number of ring files.

A workload's minute is the sum of what the nodes report for it. The node's own minute is written
first, and tells that its sample was counted: a repeated one is ignored, even after a crash.
In a large cluster, the parts of workloads are added up in memory for half a minute, because a
write for each pod would cost more than all else that its agent asks for. A restart loses them.
All methods block, and one thread calls them.
"""

from __future__ import annotations

import hashlib
import math
from collections import Counter
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.monitoring.rings import (
    COARSE,
    FIELDS,
    FINE,
    Values,
    add_to_minute,
    add_up,
    consolidate,
    read_ring,
)
from decube.kube.usage.history import BACKFILL_S_MAX, MINUTE_S

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from decube.kit.clock import Clock
    from decube.kube.usage.history import ResourceUsage

NODES_SCOPE: Final = "nodes"
RANGE_S_MAX: Final = 8 * 24 * 3600
_FINE_RANGE_S_MAX: Final = 6 * 3600
_POINTS_MAX: Final = 400
_SETTLE_S: Final = 20
"""A minute is shown this long after its end, when all nodes have reported it."""
_SETTLE_S_PER_NODE: Final = 0.008
"""Agents spread their samples over this time."""
_AHEAD_S_MAX: Final = 15 * 60
_IDLE_S_MIN: Final = 15 * 60
"""A series that has had no sample for this long gives way to a new one."""
_SWEEP_INTERVAL_S: Final = 60
_UNBUFFERED_NODES_MAX: Final = 200
_BUFFER_S: Final = 30
_BUFFERED_MAX: Final = 20_000
_amounts_of = attrgetter(
    *(name.removesuffix("_peak") for name in FIELDS[: FIELDS.index("volumes")])
)


class Series(NamedTuple):
    """A node or a workload. The scope of a workload is the uid of its namespace."""

    scope: str
    name: str

    @property
    def file_name(self) -> str:
        """The digest of the scope and that of the name, which may be too long for a file."""
        return ".".join(hashlib.sha256(part.encode()).hexdigest()[:24] for part in self)


class SeriesLimits(NamedTuple):
    """The most series: of nodes, of workloads, and of the workloads of one namespace."""

    nodes: int = 5000
    workloads: int = 4000
    namespace: int = 1000


_NODES_DIGEST: Final = Series(NODES_SCOPE, "").file_name.partition(".")[0]


class UsageHistory:
    """Records samples, and reads ranges of them. Its methods raise `OSError`."""

    def __init__(self, directory: Path, clock: Clock, limits: SeriesLimits) -> None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory = directory
        self._clock = clock
        self._limits = limits
        files = sorted((file.stat().st_mtime, file.name) for file in directory.iterdir())
        self._written_s = {name: written_s for written_s, name in files}
        """By the name of the file, the least recently written one first."""
        self._counts = Counter(map(_scope_of, self._written_s))
        self._swept_s = self._flushed_s = -math.inf
        self._buffered: dict[tuple[Series, int], Values] = {}
        """The sums of workloads that are not written yet, by series and minute."""

    def record(self, node: str, minute: int, own: Values, parts: Mapping[Series, Values]) -> None:
        """Record a node's minute and its parts of workloads, unless it is too old or known."""
        now_s = self._clock.unix_s()
        if not -_AHEAD_S_MAX <= now_s - minute * MINUTE_S <= BACKFILL_S_MAX + _AHEAD_S_MAX:
            return
        if abs(now_s - self._swept_s) > _SWEEP_INTERVAL_S:
            self._swept_s = now_s
            for name in [n for n, at_s in self._written_s.items() if now_s - at_s > RANGE_S_MAX]:
                self._remove(name)
        if self._add(Series(NODES_SCOPE, node), minute, own, is_summed=False):
            for series, values in parts.items():
                earlier = self._buffered.get((series, minute))
                self._buffered[series, minute] = add_up(earlier, values) if earlier else values
        is_small = self._counts[_NODES_DIGEST] <= _UNBUFFERED_NODES_MAX
        if (
            is_small
            or len(self._buffered) > _BUFFERED_MAX
            or abs(now_s - self._flushed_s) > _BUFFER_S
        ):
            self._flushed_s = now_s
            self._write_buffered(list(self._buffered))

    def _write_buffered(self, keys: Iterable[tuple[Series, int]]) -> None:
        # All are taken first, so that a failing disk does not make the buffer grow.
        for (series, minute), values in [(key, self._buffered.pop(key)) for key in keys]:
            self._add(series, minute, values, is_summed=True)

    def _add(self, series: Series, minute: int, values: Values, *, is_summed: bool) -> bool:
        name = series.file_name
        if name not in self._written_s:
            if self._is_full(name):
                if (idle := self._find_idle_rival(name)) is None:
                    return False
                self._remove(idle)
            self._counts[_scope_of(name)] += 1
        self._written_s.pop(name, None)
        self._written_s[name] = self._clock.unix_s()
        return add_to_minute(self._directory / name, minute, values, is_summed=is_summed)

    def _is_scope_full(self, scope: str) -> bool:
        limit = self._limits.nodes if scope == _NODES_DIGEST else self._limits.namespace
        return self._counts[scope] >= limit

    def _is_full(self, name: str) -> bool:
        scope, workloads = _scope_of(name), len(self._written_s) - self._counts[_NODES_DIGEST]
        return self._is_scope_full(scope) or (
            scope != _NODES_DIGEST and workloads >= self._limits.workloads
        )

    def _find_idle_rival(self, name: str) -> str | None:
        """Return the longest idle series whose removal makes room for a new one."""
        scope, idle_s = _scope_of(name), self._clock.unix_s() - _IDLE_S_MIN
        is_own_only = self._is_scope_full(scope)
        for other, written_s in self._written_s.items():
            if written_s > idle_s:
                break
            if other.startswith(scope) if is_own_only else not other.startswith(_NODES_DIGEST):
                return other
        return None

    def _remove(self, name: str) -> None:
        (self._directory / name).unlink(missing_ok=True)
        del self._written_s[name]
        self._counts.subtract([scope := _scope_of(name)])
        if not self._counts[scope]:
            del self._counts[scope]

    def read(self, series: Series, range_s: float) -> dict[str, Any]:
        """Return the times, and a list for each field, with None in gaps and for no limit."""
        self._write_buffered([key for key in self._buffered if key[0] == series])
        ring = FINE if range_s <= _FINE_RANGE_S_MAX else COARSE
        slot_s, name = ring.step_minutes * MINUTE_S, series.file_name
        slots = math.ceil(range_s / slot_s)
        group = math.ceil(slots / _POINTS_MAX)
        points = math.ceil(slots / group)
        settle_s = _SETTLE_S + _SETTLE_S_PER_NODE * self._counts[_NODES_DIGEST]
        first = (int(self._clock.unix_s() - settle_s) // (slot_s * group) + 1 - points) * group
        read = read_ring(self._directory / name, ring, first, points * group)
        rows = [consolidate(read[start : start + group]) for start in range(0, len(read), group)]
        is_skipped = name not in self._written_s and self._is_full(name)
        return {
            "step_s": slot_s * group,
            "times": [(first + point * group) * slot_s for point in range(points)],
            "series": {
                field: [_to_json(row[index]) if row else None for row in rows]
                for index, field in enumerate(FIELDS)
            },
            "note": "the server keeps no more histories; see `decube manual usage#limits`"
            if is_skipped
            else "",
        }


def to_values(
    usage: ResourceUsage, *, pods: int, volumes: float = 0, volumes_request: float = 0
) -> Values:
    """Return the slot of one minute, whose peaks are its values."""
    amounts = (*_amounts_of(usage), volumes, volumes_request, pods)
    return tuple([math.inf if amount is None else amount for amount in amounts])


def _scope_of(file_name: str) -> str:
    return file_name.partition(".")[0]


def _to_json(value: float) -> float | None:
    return float(f"{value:.6g}") if math.isfinite(value) else None
