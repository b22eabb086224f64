"""A cluster of Kubernetes' largest size."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import MET, MISSED, Bench, Section, amount, table
from tools.bench.programs import FailedError

if TYPE_CHECKING:
    from collections.abc import Sequence

TITLE = "Large clusters"
ABOUT = """\
One server with the embedded store and {nodes:,} kubesim nodes. Clients create {rate} pods a second,
in {steps} steps up to {pods:,} pods. Kubernetes' objective is a p99 below 1 s for each kind of
write. The latency of a create counts from its scheduled time. The run stops at the first step that
misses the objective or in which a write fails. These nodes share one credential and one watch of
the pods: real agents have [lower limits](limits.md#the-number-of-nodes)."""
STEPS = 10
RATE = 100
P99_MS_MAX = 1000
NODES_TARGET, PODS_TARGET = 5000, 150_000
# The default has subnets for 4,096 nodes.
POD_NETWORK = "10.128.0.0/11"


class Step(NamedTuple):
    """The writes that took the cluster to this number of pods, and its memory then."""

    pods: int
    pod_rate: float
    renewal_rate: float
    create_p99_ms: float
    status_p99_ms: float
    renewal_p99_ms: float
    failures: int
    memory_mib: float

    @property
    def p99_ms(self) -> float:
        """The p99 of the slowest kind of write."""
        return max(self.create_p99_ms, self.status_p99_ms, self.renewal_p99_ms)

    @property
    def is_met(self) -> bool:
        """Whether it meets the objective."""
        return self.p99_ms < P99_MS_MAX and not self.failures


def measure(bench: Bench) -> Section:
    """Grow a cluster until it has its full size or misses the objective."""
    return section(bench, _grow(bench))


def _grow(bench: Bench) -> list[Step]:
    """Return the completed steps. If all meet the objective but some are missing, one failed."""
    pods, steps = max(bench.sized(bench.sizes.pods) // STEPS, 1), []
    with (
        planes.decube(
            bench.directory / "largest", DECUBE_ORCHESTRATOR_POD_NETWORK=POD_NETWORK
        ) as plane,
        kubesim.cluster(plane, bench.sized(bench.sizes.nodes)) as cluster,
    ):
        for number in range(1, STEPS + 1):
            try:
                load = cluster.load(
                    "schedule", namespace=f"step-{number}", pods=pods, rate=RATE, keep=True
                )
            except FailedError as error:
                print(f"  step {number} failed: {error}", flush=True)
                break
            writes = cluster.writes_of_nodes()
            step = Step(
                pods=number * pods,
                pod_rate=load.rate,
                renewal_rate=writes["renewals"]["count"] / writes["seconds"],
                create_p99_ms=load.p99_ms,
                status_p99_ms=writes["statuses"]["p99_ms"],
                renewal_p99_ms=writes["renewals"]["p99_ms"],
                failures=writes["failures"],
                memory_mib=plane.memory_mib(),
            )
            steps.append(step)
            print(f"  {step}", flush=True)
            if not step.is_met:
                break
    return steps


def section(bench: Bench, steps: Sequence[Step]) -> Section:
    """Format the results."""
    nodes, pods = bench.sized(bench.sizes.nodes), bench.sized(bench.sizes.pods)
    head = (
        *("pods", "pods started/s", "lease renewals/s"),
        *("p99 of pod creates, ms", "of pod statuses", "of lease renewals"),
        *("failed writes", "memory, MiB"),
    )
    lines = [
        *table(head, ([f"{step.pods:,}", *map(amount, step[1:])] for step in steps)),
        "",
        _limit(nodes, steps),
    ]
    if len(steps) < STEPS and all(step.is_met for step in steps):
        lines.append(
            f"- step {len(steps) + 1} did not finish: a create failed, or pods did not run"
        )
    about = ABOUT.format(nodes=nodes, rate=RATE, steps=STEPS, pods=pods)
    return Section(TITLE, about, lines=lines)


def _limit(nodes: int, steps: Sequence[Step]) -> str:
    """Describe the largest size that met the objective. A run of a smaller size misses nothing."""
    good = [step for step in steps if step.is_met]
    size = f"no step with {nodes:,} nodes"
    if good:
        p99_ms = max(step.p99_ms for step in good)
        size = f"{nodes:,} nodes and {good[-1].pods:,} pods, p99 {amount(p99_ms)} ms"
    if good and nodes >= NODES_TARGET and good[-1].pods >= PODS_TARGET:
        result = MET
    else:
        result = "not tried" if len(good) == STEPS else MISSED
    target = f"{NODES_TARGET:,} nodes and {PODS_TARGET:,} pods: {result}"
    return f"- largest size within the objective: {size} (target: {target})"
