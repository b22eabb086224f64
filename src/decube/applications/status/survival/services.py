"""What the loss of one machine does to each service of an application. It is pure.

It follows what the cluster would do: the lost node's pods leave their Services, and are replaced
where the scheduler finds room. Both need a server. Volumes are judged in `volumes.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.applications.names import SERVICE_LABEL, reference_of
from decube.applications.placement.rebalancing import find_targets, why_replicas_stay
from decube.applications.placement.replicas import (
    PREFETCH_FAILURE,
    REBALANCE_FAILURE,
    has_image,
    image_of,
)
from decube.applications.status.survival.volumes import is_lost_with, node_of_copies, volumes_of
from decube.applications.status.types import Effect
from decube.images.references import is_cluster_image
from decube.kube.fencing.marks import singleton_of
from decube.kube.lost_nodes.replacement import is_replaced_quickly
from decube.kube.metadata import annotations_of, controller_of, key_of, labels_of, name_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_node_ready
from decube.kube.placement.images import can_continue_on
from decube.kube.pods import is_active, is_ready
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.applications.placement.replicas import Replicas
    from decube.applications.status.survival.inputs import SurvivalInputs
    from decube.applications.status.types import Outcome
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod
    from decube.kube.metadata import ObjectKey
    from decube.kube.placement.simulation import Fit

    type _Result = tuple[Outcome, str, str]
    """An outcome, its detail and its remedy."""

_MORE_REPLICAS: Final = "give it `deploy.replicas: 2`"
_MORE_ROOM: Final = "add a machine, or lower the reservations"
_LATE: Final = "it starts on another machine after about six minutes"
_MORE_WITNESSES: Final = "see `decube manual node-reference#lost-nodes` for what that takes"


class ServiceLoss:
    """Judges the services of an application without one machine."""

    def __init__(self, inputs: SurvivalInputs, machine: str) -> None:
        self._inputs, self._machine = inputs, machine
        self._fits = self._simulate(after_others=True)

    def effects(self) -> Iterator[Effect]:
        """Yield an effect for each service with a pod on the machine."""
        by_service: dict[str, list[Replicas]] = {}
        for replicas in self._inputs.replicas:  # A rollout has two.
            by_service.setdefault(service_of(replicas.deployment), []).append(replicas)
        for name, sets in by_service.items():
            pods = [pod for replicas in sets for pod in replicas.pods]
            affected = [replicas for replicas in sets if self._machine in replicas.per_node]
            if affected and (result := self._judge(affected[0], pods)):
                yield Effect(name, *result)
        for name, pods in daemon_pods(self._inputs).items():
            if self._here(pods):
                lone: _Result = ("fails", "it runs only on this machine", "add a machine")
                result = self._judge_files(pods) or self._judge_remaining(pods) or lone
                yield Effect(name, *result)

    def _judge(self, replicas: Replicas, pods: list[Pod]) -> _Result | None:
        pod = self._here(replicas.pods)[0]
        volumes = volumes_of(pod["spec"], self._inputs)
        if any(is_lost_with(volume, self._machine) for volume in volumes):
            return None  # The volume's effect says it all.
        if result := self._judge_files(pods) or self._judge_remaining(pods):
            return result
        if obstacle := self._find_obstacle(replicas, pod) or self._find_doubt(pod):
            return obstacle
        return self._describe_recovery(replicas, pod)

    def _judge_files(self, pods: list[Pod]) -> _Result | None:
        if paths := [path for own in self._here(pods) for path in _unsaved_paths(own)]:
            return "fails", f"its files in {paths[0]} are in no volume", "give it a volume for them"
        return None

    def _describe_recovery(self, replicas: Replicas, pod: Pod) -> _Result:
        if volumes := volumes_of(pod["spec"], self._inputs):
            return "recovers", f"it starts on {node_of_copies(volumes)}", ""
        if singleton_of(pod):
            return "recovers", "it starts on another machine, once this one is cut off", ""
        if not is_replaced_quickly(pod, {}):
            return "recovers", _LATE, ""
        if not self._inputs.has_witnesses(self._machine):
            return "recovers", f"{_LATE}, as too few nodes can confirm the loss", _MORE_WITNESSES
        return "recovers", "it starts on another machine", self._advise_on_spreading(replicas)

    def _judge_remaining(self, pods: list[Pod]) -> _Result | None:
        """Judge a service that keeps a ready pod, or return None."""
        others = [pod for pod in serving_pods(pods, self._inputs) if not self._here([pod])]
        if not others:
            return None
        if self._machine in self._inputs.essential_servers:
            detail = "no server is left to keep requests from its dead pod"
            return "fails", detail, self._inputs.advice_on_servers
        detail = f"it keeps {len(others)} of {len(pods)} replicas"
        fits = [self._fits[key] for key in map(key_of, self._here(pods)) if key in self._fits]
        if any(fit.lacking for fit in fits):
            return "survives", f"{detail}, and there is no room for all", _MORE_ROOM
        return "survives", detail, ""

    def _find_obstacle(self, replicas: Replicas, pod: Pod) -> _Result | None:
        """Return what certainly keeps a service from starting elsewhere."""
        inputs, fit = self._inputs, self._best_fit(replicas, self._fits)
        if self._machine in inputs.essential_servers:
            return "fails", "no server is left to start it elsewhere", inputs.advice_on_servers
        if secret := inputs.observed.missing_secrets.get(_reference_of(replicas)):
            return "fails", f"its Secret {secret} is missing", "run `decube deploy` again"
        if fit is None:
            detail = "the cluster is too large, or changes too fast, to check for room"
            return "unknown", detail, "see `decube manual plans`"
        if not fit.nodes:
            return self._explain_misfit(replicas, pod, fit)
        return self._judge_image(replicas, pod, fit) or self._judge_version(pod, fit)

    def _explain_misfit(self, replicas: Replicas, pod: Pod, fit: Fit) -> _Result:
        if fit.lacking:
            detail = f"the other machines lack {' and '.join(fit.lacking)} for it"
            alone = self._best_fit(replicas, self._simulate(after_others=False))
            if alone and alone.nodes:
                return "unknown", f"{detail}, if other pods come first", _MORE_ROOM
            return "fails", detail, _MORE_ROOM
        if _has_rules_on_other_pods(pod):
            remedy = "relax them, or add a machine: the dead one and its pods still count for them"
            return (
                "fails",
                "no other machine accepts it with its rules of spread or affinity",
                remedy,
            )
        if not RequiredNodeAffinityMatcher(pod["spec"]).matches_all_nodes:
            remedy = "add a machine that matches its placement and platform"
            return "fails", "no other machine may run it", remedy
        return "fails", "no other machine accepts its pod", "add a machine, or uncordon one"

    def _judge_image(self, replicas: Replicas, pod: Pod, fit: Fit) -> _Result | None:
        image, nodes = image_of(pod), self._inputs.nodes
        policy = pod["spec"]["containers"][0].get("imagePullPolicy")
        lacking = [
            name for name in fit.nodes if name in nodes and not has_image(nodes[name], image)
        ]
        if not lacking:
            return None
        is_nowhere = len(lacking) == len(fit.nodes)
        if policy == "Never" and not is_cluster_image(image):
            detail = "other machines lack its image, and may not pull it"
            return "fails" if is_nowhere else "unknown", detail, "import the image on each machine"
        if failure := replicas.failure(PREFETCH_FAILURE):
            return "unknown", f"another machine could not get its image: {failure}", ""
        if is_nowhere and not is_cluster_image(image):  # The servers that are left have that.
            return "unknown", "no other machine has its image yet", ""
        return None

    def _judge_version(self, pod: Pod, fit: Fit) -> _Result | None:
        nodes = self._inputs.nodes
        lost, others = (
            nodes.get(self._machine),
            (nodes[name] for name in fit.nodes if name in nodes),
        )
        if lost is None or any(can_continue_on(pod, lost, node) for node in others):
            return None
        detail = f"the other machines have another version of {image_of(pod)}"
        return "unknown", detail, "deploy it with a tag that does not change, or with a digest"

    def _find_doubt(self, pod: Pod) -> _Result | None:
        """Return what may keep a service from working elsewhere."""
        if paths := _paths_of_machine(pod):
            detail = f"it mounts {paths[0]} of this machine, which another may lack"
            return "unknown", detail, "use a volume, or a file of the project"
        if quota := self._inputs.exceeded_quota:
            return "unknown", f"its namespace is above the quota {quota}", "raise the quota"
        volumes = volumes_of(pod["spec"], self._inputs)
        if volumes and not node_of_copies(volumes):
            return "unknown", "after about six minutes, its storage system decides", ""
        return None

    def _advise_on_spreading(self, replicas: Replicas) -> str:
        """Return what would avoid the interruption."""
        if len(replicas.pods) == 1:
            may_run_twice = replicas.deployment["spec"]["strategy"]["type"] == "RollingUpdate"
            return _MORE_REPLICAS if may_run_twice else ""
        if reason := why_replicas_stay(replicas) or replicas.failure(REBALANCE_FAILURE):
            return f"all its replicas stay on one machine, because {reason}"
        is_due = find_targets(replicas, self._inputs.nodes.values())
        return "wait until its replicas have spread" if is_due else ""

    def _simulate(self, *, after_others: bool) -> Mapping[ObjectKey, Fit]:
        """Place the machine's pods, first one of each service. Those with volumes come later."""
        if (simulation := self._inputs.simulation) is None:
            return {}
        ranked = []
        for replicas in self._inputs.replicas:
            for rank, pod in enumerate(self._here(replicas.pods)):
                volumes = volumes_of(pod["spec"], self._inputs)
                if not any(is_lost_with(volume, self._machine) for volume in volumes):
                    ranked.append((bool(volumes), rank, key_of(pod), node_of_copies(volumes)))
        pods = {key: [node] if node else [] for *_, key, node in sorted(ranked)}
        if not pods:
            return {}
        return simulation.fit_replacements(
            self._machine, pods, after_others=after_others, copy_nodes=self._inputs.copy_nodes
        )

    def _best_fit(self, replicas: Replicas, fits: Mapping[ObjectKey, Fit]) -> Fit | None:
        return fits.get(key_of(self._here(replicas.pods)[0]))

    def _here(self, pods: Iterable[Pod]) -> list[Pod]:
        return [pod for pod in pods if pod["spec"].get("nodeName") == self._machine]


def service_of(workload: Mapping[str, object]) -> str:
    """Return the name of a workload's service."""
    own = cast("Pod", workload)
    return labels_of(own).get(SERVICE_LABEL, name_of(own))


def serving_pods(pods: Iterable[Pod], inputs: SurvivalInputs) -> list[Pod]:
    """Return the ready pods on ready nodes."""
    return [
        pod
        for pod in pods
        if is_active(pod)
        and is_ready(pod)
        and (node := inputs.nodes.get(pod["spec"].get("nodeName", ""))) is not None
        and is_node_ready(node)
    ]


def daemon_pods(inputs: SurvivalInputs) -> dict[str, list[Pod]]:
    """Return the pods of the global services, by service."""
    found: dict[str, list[Pod]] = {}
    for pod in cast("list[Pod]", inputs.observed.pods):
        if is_active(pod) and (controller_of(pod) or {}).get("kind") == "DaemonSet":
            found.setdefault(service_of(pod), []).append(pod)
    return found


def _reference_of(replicas: Replicas) -> str:
    return reference_of(cast("Object", replicas.deployment))


def _has_rules_on_other_pods(pod: Pod) -> bool:
    spec = pod["spec"]
    affinity, constraints = spec.get("affinity", {}), spec.get("topologySpreadConstraints") or ()
    terms = affinity.get("podAffinity", {}), affinity.get("podAntiAffinity", {})
    return any(term.get("requiredDuringSchedulingIgnoredDuringExecution") for term in terms) or any(
        constraint["whenUnsatisfiable"] == "DoNotSchedule" for constraint in constraints
    )


def _unsaved_paths(pod: Pod) -> tuple[str, ...]:
    return protocol.unsaved_paths(pod).written


def _paths_of_machine(pod: Pod) -> list[str]:
    """Return its devices, and the paths of its node, except those that every node has."""
    annotations = annotations_of(pod)
    without_data = annotations.get(protocol.EXCLUDE_VOLUMES, "").split(",")
    return [
        *protocol.devices_of(annotations),
        *(
            volume["hostPath"]["path"]
            for volume in pod["spec"].get("volumes") or ()
            if "hostPath" in volume and volume["name"] not in without_data
        ),
    ]
