"""Operations whose time is that of the controllers: rollouts, Jobs, preemption and deletions."""

from __future__ import annotations

import json
import shutil
import time
from typing import TYPE_CHECKING, Any, NamedTuple

from tools.bench import kubesim, planes
from tools.bench.figures import Bench, Section, amount, table
from tools.bench.programs import FailedError

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.bench.planes import Plane

ABOUT = """\
kubectl starts an operation on a new control plane with {size} kubesim nodes, and waits for its end.
Pods start and stop at once, so this is the share of the control plane; real containers add their
own time. Workloads have {size} pods. Figures are ratios of one run to Kubernetes, whose Job
controller delays its work on purpose; CPU time includes etcd."""
HEAD = ("operation", f"{planes.KUBERNETES}, s", "speed, embedded", "CPU", "speed, on etcd", "CPU")
SIZE = 300
SECONDS_MAX = 300
TIMEOUT = f"--timeout={SECONDS_MAX}s"
HOSTNAME = "kubernetes.io/hostname"
POLL_S = 0.2
LOCAL_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local"},
    "provisioner": "kubernetes.io/no-provisioner",
    "volumeBindingMode": "WaitForFirstConsumer",
}
Manifest = dict[str, Any]


class Cost(NamedTuple):
    """What an operation took."""

    seconds: float
    cpu_s: float


class Scenario:
    """The steps of an operation. Those before `start` prepare it, and are not measured."""

    def __init__(self, plane: Plane, size: int) -> None:
        self.kubectl, self.size = plane.kubectl, size
        self._plane = plane
        self.start()

    def start(self) -> None:
        """Start the measurement."""
        self._started = Cost(time.perf_counter(), self._plane.cpu_s())

    def cost(self) -> Cost:
        """Return the cost since `start`."""
        seconds, cpu_s = self._started
        return Cost(time.perf_counter() - seconds, self._plane.cpu_s() - cpu_s)

    def create(self, *manifests: Manifest) -> None:
        """Create objects."""
        path = self._plane.kubeconfig.with_name("manifests.json")
        path.write_text("\n".join(map(json.dumps, manifests)))
        self.kubectl("create", "--validate=false", f"--filename={path}")

    def deploy(self, item: Manifest) -> None:
        """Create a workload, and wait until it is available."""
        self.create(item)
        self.kubectl("rollout", "status", item["kind"], item["metadata"]["name"], TIMEOUT)

    def roll_out(self, item: Manifest) -> None:
        """Measure a rolling update of a workload that has a Service and a disruption budget."""
        self.kubectl("create", "service", "clusterip", "app", "--tcp=80")
        self.kubectl("create", "pdb", "app", "--selector=app=app", "--max-unavailable=1")
        self.deploy(item)
        self.start()
        self.kubectl("set", "image", item["kind"], "app", "app=app:2")
        self.kubectl("rollout", "status", item["kind"], "app", TIMEOUT)

    def wait_while(self, what: str, holds: Callable[[], object]) -> None:
        """Poll a condition on many objects, for each of which `kubectl wait` makes a request."""
        while holds():
            if self.cost().seconds > SECONDS_MAX:
                raise FailedError(f"{what} after {SECONDS_MAX} s")
            time.sleep(POLL_S)  # noqa: TID251 - polls


def manifest(api_version: str, kind: str, name: str, **spec: object) -> Manifest:
    """Return an object with a spec."""
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def workload(kind: str, name: str = "app", pod: Manifest | None = None, **spec: object) -> Manifest:
    """Return a workload. `pod` has further fields for the spec of its pods."""
    labels = {"app": name}
    pod = {"containers": [{"name": "app", "image": "app:1"}], **(pod or {})}
    template = {"metadata": {"labels": labels}, "spec": pod}
    if kind == "Job":
        pod["restartPolicy"] = "Never"
        return manifest("batch/v1", kind, name, template=template, **spec)
    return manifest(
        "apps/v1", kind, name, selector={"matchLabels": labels}, template=template, **spec
    )


def _update_deployment(run: Scenario) -> None:
    run.roll_out(workload("Deployment", replicas=run.size))


def _update_deployment_pod_by_pod(run: Scenario) -> None:
    strategy = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    run.roll_out(workload("Deployment", replicas=run.size, strategy=strategy))


def _update_with_anti_affinity(run: Scenario) -> None:
    term = {"labelSelector": {"matchLabels": {"app": "app"}}, "topologyKey": HOSTNAME}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    strategy = {"rollingUpdate": {"maxUnavailable": 3}}
    run.roll_out(
        workload("Deployment", pod={"affinity": affinity}, replicas=run.size, strategy=strategy)
    )


def _update_daemon_set(run: Scenario) -> None:
    run.roll_out(workload("DaemonSet"))


def _update_stateful_set(run: Scenario) -> None:
    run.roll_out(workload("StatefulSet", replicas=run.size, podManagementPolicy="Parallel"))


def _start_stateful_set_with_volumes(run: Scenario) -> None:
    storage, common = (
        {"storage": "1Gi"},
        {"accessModes": ["ReadWriteOnce"], "storageClassName": "local"},
    )

    def volume_on(node: str) -> Manifest:
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
        place = {
            "local": {"path": "/data"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }
        return manifest("v1", "PersistentVolume", node, capacity=storage, **place, **common)

    nodes = run.kubectl("get", "nodes", "--output=jsonpath={.items[*].metadata.name}").split()
    run.create(LOCAL_CLASS, *map(volume_on, nodes))
    claim = manifest(
        "v1", "PersistentVolumeClaim", "data", resources={"requests": storage}, **common
    )
    run.start()
    run.deploy(
        workload(
            "StatefulSet",
            replicas=run.size,
            podManagementPolicy="Parallel",
            volumeClaimTemplates=[claim],
        )
    )


def _run_job(run: Scenario) -> None:
    run.create(workload("Job", completions=5 * run.size, parallelism=run.size))
    run.kubectl("wait", "job/app", "--for=condition=Complete", TIMEOUT)


def _preempt(run: Scenario) -> None:
    container = {"name": "app", "image": "app:1", "resources": {"requests": {"cpu": "20"}}}
    run.kubectl("create", "priorityclass", "high", "--value=1000")
    run.deploy(workload("Deployment", "low", {"containers": [container]}, replicas=run.size))
    run.start()
    urgent = {"containers": [container], "priorityClassName": "high"}
    run.deploy(workload("Deployment", "high", urgent, replicas=run.size))


def _delete_in_foreground(run: Scenario) -> None:
    run.deploy(workload("Deployment", replicas=run.size))
    run.start()
    run.kubectl("delete", "deployment/app", "--cascade=foreground", TIMEOUT)


OPERATIONS: dict[str, Callable[[Scenario], None]] = {
    "update a Deployment": _update_deployment,
    "the same, pod by pod": _update_deployment_pod_by_pod,
    "the same, three at a time with anti-affinity": _update_with_anti_affinity,
    "update a DaemonSet": _update_daemon_set,
    "update a StatefulSet": _update_stateful_set,
    "start a StatefulSet that binds local volumes": _start_stateful_set_with_volumes,
    "run a Job in five waves": _run_job,
    "preempt a Deployment": _preempt,
    "delete a Deployment in the foreground": _delete_in_foreground,
}


def measure(bench: Bench) -> Section:
    """Measure each operation on all control planes in turn."""
    size, rows = bench.sized(SIZE), []

    def cost_on(start: planes.Start, operation: Callable[[Scenario], None]) -> Cost:
        directory = bench.directory / "operations"
        shutil.rmtree(directory, ignore_errors=True)
        with start(directory) as plane, kubesim.cluster(plane, size):
            plane.kubectl("wait", "serviceaccount/default", "--for=create", TIMEOUT)
            run = Scenario(plane, size)
            run.wait_while(
                "a node has taints",
                lambda: run.kubectl("get", "nodes", "--output=jsonpath={..taints}"),
            )
            run.start()
            operation(run)
            return run.cost()

    starts = (planes.kubernetes, planes.decube, planes.decube_on_etcd)
    for what, operation in OPERATIONS.items():
        peer, *others = (cost_on(start, operation) for start in starts)
        cells = [what, amount(peer.seconds)]
        for own in others:
            cells += [f"**{peer.seconds / own.seconds:.1f}x**", f"{own.cpu_s / peer.cpu_s:.2f}x"]
        rows.append(cells)
        print(f"  {cells}", flush=True)
    return Section(
        "Rollouts and other operations", ABOUT.format(size=size), lines=table(HEAD, rows)
    )
