"""Whether a server slows with age, as pods come and go."""

from __future__ import annotations

import math
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table, verdict

if TYPE_CHECKING:
    from collections.abc import Sequence

TITLE = "Aging"
ABOUT = """\
One server with the embedded store and {nodes:,} kubesim nodes. Each round creates {pods:,} pods,
waits until they run, and deletes them. A row has the medians of {window} consecutive rounds. Memory
is resident memory at the end of a round; CPU time includes the deletion.

By default a server keeps Events and history for an hour. Their size depends on the rate of writes
and not on the server's age, but a new server has none yet. So both are kept equal in all rounds:
each round ends with the deletion of its namespace, which removes its Events, and
`etcd.auto_compaction_retention` is {retention}."""
NODES, PODS_PER_ROUND = 1000, 3000
RETENTION = "10s"
WINDOW, POINTS = 5, 11
RATE_RATIO_MIN, COST_RATIO_MAX = 0.9, 1.1


class Point(NamedTuple):
    """A round, or the medians of several. `pods` have come and gone at its end."""

    pods: int
    rate: float
    cpu_ms: float
    memory_mib: float


def measure(bench: Bench) -> Section:
    """Run all rounds on one new server."""
    pods, rounds = bench.sized(PODS_PER_ROUND), []
    count = max(math.ceil(bench.sized(bench.sizes.aging_pods) / pods), 2)
    with (
        planes.decube(
            bench.directory / "aging", DECUBE_ETCD_AUTO_COMPACTION_RETENTION=RETENTION
        ) as plane,
        kubesim.cluster(plane, bench.sized(NODES)) as cluster,
    ):
        for number in range(1, count + 1):
            load = cluster.load("schedule", pods=pods)
            rounds.append(Point(number * pods, load.rate, load.server_cpu_ms, plane.memory_mib()))
            print(f"  round {number} of {count}: {' '.join(_cells(rounds[-1]))}", flush=True)
    return section(bench, rounds)


def section(bench: Bench, rounds: Sequence[Point]) -> Section:
    """Format the results of at least two rounds."""
    window = min(WINDOW, len(rounds) // 2)
    points = _curve(rounds, window)
    first, last = points[0], points[-1]

    def compared(what: str, new: float, old: float, target: float) -> tuple[str, ...]:
        met = verdict(target, old / new, at_least=target < 1)
        return what, amount(new), amount(old), f"**{old / new:.2f}x**", met

    after = f"after {last.pods:,} pods"
    lines = [
        *table(
            ("", "first rounds", "last rounds", "ratio", "target"),
            (
                compared(f"pods per second {after}", first.rate, last.rate, RATE_RATIO_MIN),
                compared(f"CPU per pod {after}, ms", first.cpu_ms, last.cpu_ms, COST_RATIO_MAX),
                compared(f"memory {after}, MiB", first.memory_mib, last.memory_mib, COST_RATIO_MAX),
            ),
        ),
        "",
        *table(("pods so far", "pods/s", "CPU per pod, ms", "memory, MiB"), map(_cells, points)),
    ]
    about = ABOUT.format(
        nodes=bench.sized(NODES), pods=rounds[0].pods, window=window, retention=RETENTION
    )
    return Section(TITLE, about, lines=lines)


def _curve(rounds: Sequence[Point], window: int) -> list[Point]:
    """Return the medians of evenly spaced windows, from the first rounds to the last."""
    count = min(POINTS, len(rounds) // window)
    points = []
    for index in range(count):
        start = index * (len(rounds) - window) // (count - 1)
        pods, *values = zip(*rounds[start : start + window], strict=True)
        points.append(Point(pods[-1], *map(median, values)))
    return points


def _cells(point: Point) -> list[str]:
    return [f"{point.pods:,}", *map(amount, point[1:])]
