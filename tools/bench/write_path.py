"""Compare the cost of Kubernetes writes in this build and another, which take turns.

    .venv/bin/python -m tools.bench.write_path ../older/.venv/bin/decube

The pods of a ReplicaSet are measured twice: they share their admission only until the fixtures of
the later loads add a policy, and a quota in another namespace.

On a busy machine only the CPU times mean something, and `--at-once` makes their ratios steadier.
Nothing is written to `docs/reference/benchmarks.md`.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import geometric_mean
from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.clients import NODE_TIMEOUT
from tools.bench.figures import amount, table
from tools.servers import DECUBE

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.bench.kubesim import Cluster, Load

    Loads = dict[str, Callable[["Build"], "Cost"]]

PODS_PER_NODE = 30
REQUEST_LOADS = ("patch", "patch-status", "apply", "create-quota")


class Cost(NamedTuple):
    """Operations per second, and the server's CPU time for one."""

    rate: float
    cpu_ms: float


@dataclass
class Build:
    """A running server with its nodes, and the function that runs a load of `kubesim requests`."""

    cluster: Cluster
    request: Callable[[str], Load] = field(init=False)


def main() -> None:
    """Run all loads on both builds, and print their ratios."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("other", type=Path, help="the program `decube` of the other build")
    parser.add_argument("--pods", type=int, default=1000, help="the pods of each turn")
    parser.add_argument("--turns", type=int, default=6, help="how often each load runs")
    parser.add_argument("--at-once", action="store_true", help="load both builds at the same time")
    arguments = parser.parse_args()
    costs: dict[str, tuple[list[Cost], list[Cost]]] = defaultdict(lambda: ([], []))
    with tempfile.TemporaryDirectory(dir=".") as directory, ExitStack() as running:
        builds = [
            _start(running, Path(directory, name).resolve(), program, arguments.pods)
            for name, program in (("other", arguments.other.absolute()), ("this", DECUBE))
        ]
        pool = running.enter_context(ThreadPoolExecutor(2 if arguments.at_once else 1))

        def take_turns(loads_of_turn: Callable[[int], Loads]) -> None:
            for turn in range(arguments.turns):
                for name, load in loads_of_turn(turn).items():
                    order = (0, 1) if turn % 2 else (1, 0)
                    results = {index: pool.submit(_run, builds[index], load) for index in order}
                    for index, result in results.items():
                        costs[name][index].append(result.result())

        take_turns(lambda _: _replica_loads(arguments.pods, "without a policy"))
        for build in builds:
            fixtures = kubesim.request_loads(build.cluster.plane, objects=100)
            build.request = running.enter_context(fixtures)
        take_turns(lambda turn: _loads(turn, arguments.pods))
    header = ("", "other, /s", "this, /s", "ratio", "other, CPU ms", "this, CPU ms", "ratio")
    print(*table(header, (_row(name, *pair) for name, pair in costs.items())), sep="\n")


def _start(running: ExitStack, directory: Path, program: Path, pods: int) -> Build:
    starting = planes.decube(directory, program, DECUBE_ORCHESTRATOR_NODE_TIMEOUT=NODE_TIMEOUT)
    plane = running.enter_context(starting)
    cluster = running.enter_context(kubesim.cluster(plane, 10 + pods // PODS_PER_NODE))
    cluster.set_paused(is_paused=True)
    return Build(cluster)


def _run(build: Build, load: Callable[[Build], Cost]) -> Cost:
    build.cluster.set_paused(is_paused=False)
    cost = load(build)
    build.cluster.set_paused(is_paused=True)
    return cost


def _replica_loads(pods: int, case: str) -> Loads:
    return {
        f"pods of a ReplicaSet {case}, until they run": lambda build: _scale_up(
            build.cluster.plane, pods
        ),
        f"their deletion {case}": lambda build: _delete(build.cluster.plane, pods),
    }


def _loads(turn: int, pods: int) -> Loads:
    def simulated(command: str, **flags: float | str) -> Callable[[Build], Cost]:
        flags["namespace"] = f"{command}-{turn}"
        return lambda build: _cost(build.cluster.load(command, **flags))

    def requested(name: str) -> Callable[[Build], Cost]:
        return lambda build: _cost(build.request(name))

    return {
        **_replica_loads(pods, "with a policy"),
        "single pods; CPU with their deletion": simulated("schedule", pods=pods),
        "ConfigMap creates": simulated("create", keep=True, **{"for": "1s"}),
        **{name: requested(name) for name in REQUEST_LOADS},
    }


def _scale_up(plane: planes.Plane, pods: int) -> Cost:
    return _timed_kubectl(
        plane,
        pods,
        f"create deployment web --image=web --replicas={pods}",
        "rollout status deployment/web --timeout=10m",
    )


def _delete(plane: planes.Plane, pods: int) -> Cost:
    return _timed_kubectl(plane, pods, "delete deployment web --cascade=foreground --timeout=10m")


def _timed_kubectl(plane: planes.Plane, count: int, *commands: str) -> Cost:
    """Run commands. The CPU time includes what they leave behind, such as Events."""
    planes.wait_until_idle(plane)
    begun_s, before_s = time.monotonic(), plane.cpu_s()
    for command in commands:
        plane.kubectl(*command.split())
    rate = count / (time.monotonic() - begun_s)
    planes.wait_until_idle(plane)
    return Cost(rate, 1000 * (plane.cpu_s() - before_s) / count)


def _cost(load: Load) -> Cost:
    return Cost(load.rate, load.server_cpu_ms)


def _row(name: str, other: list[Cost], this: list[Cost]) -> list[str]:
    cells = [name]
    for theirs, ours in zip(zip(*other, strict=True), zip(*this, strict=True), strict=True):
        before, after = geometric_mean(theirs), geometric_mean(ours)
        cells += [amount(before), amount(after), f"{after / before:.2f}x"]
    return cells


if __name__ == "__main__":
    main()
