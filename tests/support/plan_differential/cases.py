"""Random clusters and changes, from a seed.

Sizes are in units of memory. A node has about eight, and the workloads fill most of the cluster, so
that changes often leave pods Pending or preempt others.
"""

from __future__ import annotations

import copy
from dataclasses import dataclass
from random import Random  # noqa: TID251 - repeatable
from typing import TYPE_CHECKING, Final

from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import LEAVES_AT_ONCE
from tests.support.plan_clusters import Object, manifest, service, workload

from decube.kube.nodes import LABEL_HOSTNAME, LABEL_ZONE
from decube.plans.types import AddMachines, Apply, Change, Delete, Drain, LoseMachine, Scale

if TYPE_CHECKING:
    from collections.abc import Iterator

PRIORITIES: Final = {"middle": 100, "high": 1000}
RECLAIM_POLICIES: Final = {"deleted": "Delete", "retained": "Retain"}
UNITS_PER_NODE: Final = 8
_TAINT: Final = {"key": "dedicated", "value": "yes", "effect": "NoSchedule"}
_ORDER: Final = (AddMachines, Apply, Scale, Delete, Drain, LoseMachine)
"""The order in which `decube plan` takes its options."""


@dataclass(frozen=True)
class Machine:
    """A node. `extra_mib` is memory beyond its units: machines of one type differ a little."""

    name: str
    units: int
    extra_mib: int
    labels: dict[str, str]
    taints: list[dict[str, str]]


@dataclass(frozen=True)
class Case:
    """A cluster, and what happens to it."""

    seed: int
    namespace: str
    machines: list[Machine]
    manifests: list[Object]
    changes: list[Change]


def new_case(seed: int, unit_mib: int = 1024, fixed_nodes: int = 0) -> Case:
    """Return a case. With `fixed_nodes`, it has that many nodes of one size, and adds none."""
    return _Generator(seed, unit_mib, fixed_nodes).case()


class _Generator:
    def __init__(self, seed: int, unit_mib: int, fixed_nodes: int) -> None:
        self._seed, self._random, self._unit_mib = seed, Random(seed), unit_mib  # noqa: S311
        self._namespace, self._can_add = f"case-{seed}", not fixed_nodes
        count = fixed_nodes or self._random.randint(2, 5)
        self._machines = [self._machine(number) for number in range(count)]
        self._workloads: list[Object] = []
        self._daemon_pods = 0

    def case(self) -> Case:
        random, others = self._random, []
        free = sum(machine.units for machine in self._machines) * random.uniform(0.4, 0.9)
        while free > 0 and len(self._workloads) < 6:
            replicas, units = random.choice((1, 1, 2, 2, 3, 4)), random.randint(1, 3)
            name = f"app{len(self._workloads)}"
            self._workloads.append(self._workload(name, replicas, units))
            free -= replicas * units
            others += [service(name)] * self._chance(0.8)
            others += [self._budget(name)] * self._chance(0.25)
        if self._chance(0.2):
            agent = self._workload("agent", 1, 1, kind="DaemonSet")
            others += [agent, service("agent")]
            self._daemon_pods = len(self._machines)
        quotas = [self._quota()] * self._chance(0.15)
        changes = [made for _ in range(random.choice((1, 1, 2, 2, 3))) for made in self._change()]
        return Case(
            self._seed,
            self._namespace,
            self._machines,
            [self._placed(obj) for obj in (*quotas, *self._workloads, *others)],
            sorted(_without_repeats(changes), key=lambda change: _ORDER.index(type(change))),
        )

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _placed(self, obj: Object) -> Object:
        return {**obj, "metadata": {**obj["metadata"], "namespace": self._namespace}}

    def _machine(self, number: int) -> Machine:
        random = self._random
        return Machine(
            name=f"node-{number}",
            units=random.choice((4, 6, 8, 8, 12)) if self._can_add else UNITS_PER_NODE,
            extra_mib=random.choice((0, 0, 200, 400, 600)),
            labels={LABEL_ZONE: random.choice("ab"), "disk": random.choice(("ssd", "hdd"))},
            taints=[_TAINT] * (number > 0 and self._chance(0.15)),
        )

    def _requests(self, units: int) -> Object:
        return {"requests": {"memory": f"{units * self._unit_mib}Mi"}}

    def _workload(self, name: str, replicas: int, units: int, kind: str = "") -> Object:
        random = self._random
        kind = kind or random.choice(("Deployment", "Deployment", "StatefulSet"))
        obj = workload(name, replicas, kind=kind, image=IMAGE)
        spec, template = obj["spec"], obj["spec"]["template"]
        template["metadata"]["annotations"] = {"simulation.decube.io/start-seconds": "2"}
        pod, container = template["spec"], template["spec"]["containers"][0]
        container |= {"command": ["sleep", "1000000"], "resources": self._requests(units)}
        pod |= {"terminationGracePeriodSeconds": 1, "tolerations": [*LEAVES_AT_ONCE]}
        pod["tolerations"] += [{"key": _TAINT["key"], "operator": "Exists"}] * self._chance(0.3)
        if self._chance(0.25):
            pod["priorityClassName"] = random.choice(sorted(PRIORITIES))
        if kind == "DaemonSet":
            del spec["replicas"]
            return obj
        pod |= self._placement(name)
        if kind == "StatefulSet":
            spec |= self._storage() | {"serviceName": name}
            container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        elif self._chance(0.3):
            rolling = {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
            spec["strategy"] = random.choice(({"type": "Recreate"}, rolling))
        return obj

    def _placement(self, name: str) -> Object:
        random, required = self._random, "requiredDuringSchedulingIgnoredDuringExecution"
        own = {"labelSelector": {"matchLabels": {"app": name}}}
        near = {"labelSelector": {"matchLabels": {"app": "app0"}}, "topologyKey": LABEL_ZONE}
        zone = {"key": LABEL_ZONE, "operator": "In", "values": [random.choice("ab")]}
        terms = {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}
        spread = {"maxSkew": 1, "topologyKey": LABEL_ZONE, "whenUnsatisfiable": "DoNotSchedule"}
        rules: list[Object] = [
            {"nodeSelector": {"disk": random.choice(("ssd", "hdd"))}},
            {"affinity": {"nodeAffinity": {required: terms}}},
            {"affinity": {"podAntiAffinity": {required: [{**own, "topologyKey": LABEL_HOSTNAME}]}}},
            {"affinity": {"podAffinity": {required: [near]}}},
            {"topologySpreadConstraints": [own | spread]},
        ]
        return random.choice(rules) if self._chance(0.4) else {}

    def _storage(self) -> Object:
        claim = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Mi"}},
            "storageClassName": "retained" if self._chance(0.2) else "deleted",
        }
        retention = {
            when: self._random.choice(("Retain", "Delete"))
            for when in ("whenDeleted", "whenScaled")
        }
        return {
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
            "persistentVolumeClaimRetentionPolicy": retention,
            "podManagementPolicy": self._random.choice(("OrderedReady", "Parallel")),
        }

    def _budget(self, name: str) -> Object:
        limit = self._random.choice(({"minAvailable": 1}, {"maxUnavailable": 1}))
        spec = {"selector": {"matchLabels": {"app": name}}, **limit}
        return manifest("policy/v1", "PodDisruptionBudget", name, spec=spec)

    def _quota(self) -> Object:
        pods = sum(obj["spec"]["replicas"] for obj in self._workloads) + self._daemon_pods
        pods += self._random.randint(0, 3)
        return manifest("v1", "ResourceQuota", "pods", spec={"hard": {"pods": str(pods)}})

    def _change(self) -> Iterator[Change]:  # noqa: C901 - a case for each type
        random, namespace = self._random, self._namespace
        target, node = random.choice(self._workloads), random.choice(self._machines).name
        name, resource = target["metadata"]["name"], target["kind"].lower() + "s"
        weights = {"new": 3, "edit": 5, "scale": 3, "delete": 2, "data": 3, "drain": 4, "lose": 3}
        weights |= {"add": 2 * self._can_add, "other": 1}
        match random.choices(list(weights), list(weights.values()))[0]:
            case "new":
                new = self._workload("extra", random.randint(1, 4), random.randint(1, 6))
                if self._chance(0.5):
                    new["spec"]["template"]["spec"]["priorityClassName"] = "high"
                yield Apply(manifest=self._placed(new))
            case "edit":
                yield Apply(manifest=self._placed(self._edited(target)))
            case "scale":
                replicas = random.choice((0, 1, 2, 5, 7))
                yield Scale(resource=resource, name=name, namespace=namespace, replicas=replicas)
            case "delete":
                yield Delete(group="apps", resource=resource, name=name, namespace=namespace)
            case "data":
                yield from self._loss_of_data()
            case "drain":
                yield Drain(node=node)
            case "lose":
                yield LoseMachine(node=node)
            case "add":
                yield AddMachines(like=node)
            case "other":
                mistyped = service(name)
                mistyped["spec"]["selector"] = {"app": "mistyped"}
                other = random.choice((mistyped, self._quota(), self._budget(name)))
                yield Apply(manifest=self._placed(other))

    def _edited(self, old: Object) -> Object:
        new = copy.deepcopy(old)
        pod = new["spec"]["template"]["spec"]
        match self._random.choice(("restart", "size", "size", "selector")):
            case "restart":
                pod["containers"][0]["env"] = [{"name": "VERSION", "value": "2"}]
            case "size":
                pod["containers"][0]["resources"] = self._requests(self._random.randint(1, 9))
            case "selector":
                pod["nodeSelector"] = {"disk": self._random.choice(("ssd", "hdd", "nvme"))}
        return new

    def _loss_of_data(self) -> Iterator[Change]:
        names = [obj["metadata"]["name"] for obj in self._workloads if obj["kind"] == "StatefulSet"]
        namespace = self._namespace
        if not names or self._chance(0.1):
            yield Delete(resource="namespaces", name=namespace)
            return
        name = self._random.choice(names)
        if self._chance(0.8):
            yield Delete(group="apps", resource="statefulsets", name=name, namespace=namespace)
        yield Delete(resource="persistentvolumeclaims", name=f"data-{name}-0", namespace=namespace)


def _without_repeats(changes: list[Change]) -> list[Change]:
    """Keep one change of each type for each object, as a user's files and options would."""

    def key_of(change: Change) -> object:
        if isinstance(change, Apply):
            kind, name = change.manifest["kind"], change.manifest["metadata"]["name"]
            return kind.replace("StatefulSet", "Deployment"), name
        return type(change), getattr(change, "name", "")

    return list({key_of(change): change for change in changes}.values())
