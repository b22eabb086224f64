"""On which nodes the pods of a DaemonSet run. They tolerate problems that keep other pods away."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.model.metadata import labels_of, name_of
from decube.parts.orchestrator.model.node_affinity import RequiredNodeAffinity
from decube.parts.orchestrator.model.taints import untolerated_taints

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_PREFIX: Final = "node.kubernetes.io/"
_ALWAYS_TOLERATED: Final = (
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
)
_WITH_HOST_NETWORK: Final = ("network-unavailable", "NoSchedule")


class Fit(NamedTuple):
    """Whether a node gets a pod, and whether one that it has can stay."""

    starts: bool
    stays: bool


class Places:
    """Decides about nodes for one template."""

    def __init__(self, template: Object) -> None:
        spec = template["spec"]
        self._node_name = spec.get("nodeName", "")
        self._tolerations = tolerations(spec)
        self._affinity = RequiredNodeAffinity(spec)

    def fit(self, item: Object) -> Fit:
        """Return what a node does with the pod."""
        name = name_of(item)
        if self._node_name not in ("", name) or not self._affinity.matches(name, labels_of(item)):
            return Fit(starts=False, stays=False)
        repelling = untolerated_taints(item.get("spec", {}).get("taints", ()), self._tolerations)
        stays = not any(taint["effect"] == "NoExecute" for taint in repelling)
        return Fit(starts=not repelling, stays=stays)


def tolerations(spec: dict[str, Any]) -> list[dict[str, str]]:
    """Return the tolerations of a template, and those of all DaemonSets."""
    names = [*_ALWAYS_TOLERATED, *([_WITH_HOST_NETWORK] if spec.get("hostNetwork") else [])]
    added = [
        {"key": f"{_PREFIX}{name}", "operator": "Exists", "effect": effect}
        for name, effect in names
    ]
    return [*(one for one in spec.get("tolerations", ()) if one not in added), *added]


def bind_to(spec: dict[str, Any], node: str) -> None:
    """Let the scheduler place a pod on one node only."""
    field = {"key": "metadata.name", "operator": "In", "values": [node]}
    affinity = spec.setdefault("affinity", {})
    affinity["nodeAffinity"] = {
        **affinity.get("nodeAffinity", {}),
        "requiredDuringSchedulingIgnoredDuringExecution": {
            "nodeSelectorTerms": [{"matchFields": [field]}]
        },
    }


def node_of(pod: Object) -> str:
    """Return the node of a pod, also if it is not scheduled yet."""
    spec = pod["spec"]
    if name := spec.get("nodeName"):
        return str(name)
    affinity = spec.get("affinity", {}).get("nodeAffinity", {})
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution", {})
    for term in required.get("nodeSelectorTerms", ()):
        for field in term.get("matchFields", ()):
            if field["key"] == "metadata.name" and field["values"]:
                return str(field["values"][0])
    return ""
