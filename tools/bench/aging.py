"""Whether a server slows with age, as pods come and go."""

from __future__ import annotations

import math
from contextlib import contextmanager
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

TITLE = "Aging"
ABOUT = """\
One server with the embedded store and {nodes:,} kubesim nodes. Each round creates {pods:,} pods,
waits until they run, and deletes them. A row has the medians of {window} consecutive rounds. Memory
is resident memory at the end of a round; CPU time includes the deletion. A machine's speed drifts
during such a long run, so the comparison at the end alternates {compared} rounds with a new server.

By default a server keeps Events and history for an hour. Their size depends on the rate of writes
and not on the server's age, but a new server has none yet. So both are kept equal in all rounds:
each round ends with the deletion of its namespace, which removes its Events, and
`etcd.auto_compaction_retention` is {retention}."""
NODES, PODS_PER_ROUND = 1000, 3000
RETENTION = "10s"
WINDOW, POINTS, COMPARED_ROUNDS = 5, 11, 11
RATE_RATIO_MIN, COST_RATIO_MAX = 0.9, 1.1


class Point(NamedTuple):
    """A round, or the medians of several. `pods` have come and gone at its end."""

    pods: int
    rate: float
    cpu_ms: float
    memory_mib: float


def measure(bench: Bench) -> Section:
    """Age a server, then let it take turns with a new one."""
    pods, aged, new = bench.sized(PODS_PER_ROUND), [], []
    count = max(math.ceil(bench.sized(bench.sizes.aging_pods) / pods), 2)
    with _cluster(bench, "aged") as aged_cluster:
        rounds = [_round(aged_cluster, pods, number) for number in range(1, count + 1)]
        with _cluster(bench, "new") as new_cluster:
            for number in range(1, max(bench.sized(COMPARED_ROUNDS), 1) + 1):
                new.append(_round(new_cluster, pods, number))
                aged.append(_round(aged_cluster, pods, count + number))
    return section(bench, rounds, aged, new)


@contextmanager
def _cluster(bench: Bench, name: str) -> Iterator[kubesim.Cluster]:
    directory = bench.directory / "aging" / name
    with (
        planes.decube(directory, DECUBE_ETCD_AUTO_COMPACTION_RETENTION=RETENTION) as plane,
        kubesim.cluster(plane, bench.sized(NODES)) as cluster,
    ):
        yield cluster


def _round(cluster: kubesim.Cluster, pods: int, number: int) -> Point:
    load = cluster.load("schedule", pods=pods)
    point = Point(number * pods, load.rate, load.server_cpu_ms, cluster.plane.memory_mib())
    print(f"  round {number}: {' '.join(_cells(point))}", flush=True)
    return point


def section(
    bench: Bench, rounds: Sequence[Point], aged: Sequence[Point], new: Sequence[Point]
) -> Section:
    """Format at least two rounds of aging, and the rounds that alternated afterwards."""
    window = min(WINDOW, len(rounds) // 2)
    first, last = _medians(new), _medians(aged)

    def compared(what: str, new: float, old: float, target: float) -> tuple[str, ...]:
        met = verdict(target, old / new, at_least=target < 1)
        return what, amount(new), amount(old), f"**{old / new:.2f}x**", met

    after = f"after {rounds[-1].pods:,} pods"
    lines = [
        *table(
            ("", "new server", "aged server", "ratio", "target"),
            (
                compared(f"pods per second {after}", first.rate, last.rate, RATE_RATIO_MIN),
                compared(f"CPU per pod {after}, ms", first.cpu_ms, last.cpu_ms, COST_RATIO_MAX),
                compared(f"memory {after}, MiB", first.memory_mib, last.memory_mib, COST_RATIO_MAX),
            ),
        ),
        "",
        *table(
            ("pods so far", "pods/s", "CPU per pod, ms", "memory, MiB"),
            map(_cells, _curve(rounds, window)),
        ),
    ]
    about = ABOUT.format(
        nodes=bench.sized(NODES),
        pods=rounds[0].pods,
        window=window,
        compared=len(new),
        retention=RETENTION,
    )
    return Section(TITLE, about, lines=lines)


def _curve(rounds: Sequence[Point], window: int) -> list[Point]:
    """Return the medians of evenly spaced windows, from the first rounds to the last."""
    count = min(POINTS, len(rounds) // window)
    starts = (index * (len(rounds) - window) // (count - 1) for index in range(count))
    return [_medians(rounds[start : start + window]) for start in starts]


def _medians(rounds: Sequence[Point]) -> Point:
    pods, *values = zip(*rounds, strict=True)
    return Point(pods[-1], *map(median, values))


def _cells(point: Point) -> list[str]:
    return [f"{point.pods:,}", *map(amount, point[1:])]
