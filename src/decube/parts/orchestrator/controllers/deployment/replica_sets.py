"""The ReplicaSets of a Deployment: one for each template that it had, with a revision number.

`kubectl rollout history` lists the revisions, and `undo` copies the template of one back. The
ReplicaSet of that template then gets the newest number.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.controllers.portions import portion
from decube.parts.orchestrator.model.metadata import controller_reference, name_of
from decube.parts.orchestrator.validation.metadata import SUFFIX_LETTERS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.metadata import Object

HASH: Final = "pod-template-hash"
REVISION: Final = "deployment.kubernetes.io/revision"
HISTORY: Final = "deployment.kubernetes.io/revision-history"
DESIRED: Final = "deployment.kubernetes.io/desired-replicas"
MAX: Final = "deployment.kubernetes.io/max-replicas"
_NOT_COPIED: Final = (
    "kubectl.kubernetes.io/last-applied-configuration",
    "deprecated.deployment.rollback.to",
    REVISION,
    HISTORY,
    DESIRED,
    MAX,
)
_HISTORY_LENGTH_MAX: Final = 2000
_NAME_LENGTH_MAX: Final = 253


class Member:
    """A ReplicaSet of a Deployment, with the changes that are planned for it."""

    def __init__(self, item: Object) -> None:
        self.item = item
        self.replicas: int = item["spec"]["replicas"]
        self.min_ready_s: int = item["spec"].get("minReadySeconds", 0)
        self.annotations: dict[str, str] = dict(item["metadata"].get("annotations", {}))

    @property
    def size(self) -> int:
        """The number of pods that it wants now."""
        size: int = self.item["spec"]["replicas"]
        return size

    def count(self, name: str) -> int:
        """Return a number in its status."""
        number: int = self.item.get("status", {}).get(name, 0)
        return number

    @property
    def available(self) -> int:
        """The number of pods that can take requests."""
        return self.count("availableReplicas")

    @property
    def revision(self) -> int:
        """The number of the template's last use; 0 if there is none."""
        return number_of(self.annotations.get(REVISION))

    @property
    def age_order(self) -> tuple[str, str]:
        """Sorts older ones first."""
        return self.item["metadata"].get("creationTimestamp", "~"), name_of(self.item)

    def scale(self, deployment: Object, replicas: int) -> None:
        """Plan a number of pods, and note for which size of the Deployment it is."""
        self.replicas = replicas
        self.annotations |= sizes(deployment)


def number_of(text: str | None) -> int:
    """Return the number in an annotation, 0 if there is none."""
    return int(text) if text and text.isascii() and text.isdecimal() else 0


def sizes(deployment: Object) -> dict[str, str]:
    """Return the annotations with the wanted number of pods, and with how many there can be."""
    wanted = deployment["spec"]["replicas"]
    return {DESIRED: f"{wanted}", MAX: f"{wanted + surge_max(deployment)}"}


def surge_max(deployment: Object) -> int:
    """Return how many pods there can be during an update in addition to the wanted ones."""
    rolling = deployment["spec"]["strategy"].get("rollingUpdate") or {}
    return portion(rolling.get("maxSurge"), deployment["spec"]["replicas"], round_up=True)


def unavailable_max(deployment: Object) -> int:
    """Return how many of the wanted pods can be missing during an update."""
    spec = deployment["spec"]
    if spec["strategy"].get("type") != "RollingUpdate" or not spec["replicas"]:
        return 0
    wanted: int = spec["replicas"]
    number = portion(
        spec["strategy"]["rollingUpdate"].get("maxUnavailable"), wanted, round_up=False
    )
    if not number and not surge_max(deployment):
        return 1
    return min(number, wanted)


def find_new(deployment: Object, members: Iterable[Member]) -> Member | None:
    """Return the oldest ReplicaSet that has the template of a Deployment."""
    wanted = _without_hash(deployment["spec"]["template"])
    return next(
        (
            member
            for member in sorted(members, key=lambda one: one.age_order)
            if _without_hash(member.item["spec"]["template"]) == wanted
        ),
        None,
    )


def _without_hash(template: dict[str, Any]) -> dict[str, Any]:
    metadata = template.get("metadata", {})
    labels = {name: value for name, value in metadata.get("labels", {}).items() if name != HASH}
    return {**template, "metadata": {**metadata, "labels": labels}}


def new_set(deployment: Object) -> Object:
    """Return the ReplicaSet for the template of a Deployment, without pods. Its name is the hash.

    The number of collisions is part of the hash. It grows if the name belongs to another template.
    """
    spec, name = deployment["spec"], name_of(deployment)
    mark = template_hash(spec["template"], deployment.get("status", {}).get("collisionCount", 0))
    metadata = spec["template"].get("metadata", {})
    labels = {**metadata.get("labels", {}), HASH: mark}
    selector = spec["selector"]
    return {
        "metadata": {
            "name": f"{name[: _NAME_LENGTH_MAX - len(mark) - 1]}-{mark}",
            "namespace": deployment["metadata"]["namespace"],
            "ownerReferences": [controller_reference(deployment)],
            "labels": labels,
        },
        "spec": {
            "replicas": 0,
            "minReadySeconds": spec.get("minReadySeconds", 0),
            "selector": {
                **selector,
                "matchLabels": {**selector.get("matchLabels", {}), HASH: mark},
            },
            "template": {**spec["template"], "metadata": {**metadata, "labels": labels}},
        },
    }


def template_hash(template: Any, collisions: int) -> str:  # noqa: ANN401 - any JSON
    """Return a short mark for a template, which never forms a word."""
    content = msgspec.json.encode([template, collisions or 0], order="sorted")
    number = int.from_bytes(hashlib.sha256(content).digest()[:4])
    return "".join(SUFFIX_LETTERS[ord(digit) % len(SUFFIX_LETTERS)] for digit in f"{number}")


def annotate(deployment: Object, new: Member, others: list[Member]) -> None:
    """Give the ReplicaSet of the current template the newest revision, and copy annotations."""
    new.min_ready_s = deployment["spec"].get("minReadySeconds", 0)
    copied = deployment["metadata"].get("annotations", {})
    new.annotations |= {name: text for name, text in copied.items() if name not in _NOT_COPIED}
    revision = max((member.revision for member in others), default=0) + 1
    if new.revision >= revision:
        return
    if REVISION in new.annotations:
        earlier = [one for one in new.annotations.get(HISTORY, "").split(",") if one]
        earlier.append(new.annotations[REVISION])
        while len(",".join(earlier)) > _HISTORY_LENGTH_MAX:
            del earlier[0]
        new.annotations[HISTORY] = ",".join(earlier)
    new.annotations[REVISION] = f"{revision}"


def outdated(deployment: Object, others: list[Member]) -> list[Member]:
    """Return the ReplicaSets that the history does not need any more."""
    kept = [one for one in others if not one.item["metadata"].get("deletionTimestamp")]
    kept.sort(key=lambda one: (one.revision, one.age_order))
    surplus = kept[: max(0, len(kept) - deployment["spec"]["revisionHistoryLimit"])]
    return [
        one
        for one in surplus
        if not (one.size or one.replicas or one.count("replicas"))
        and one.count("observedGeneration") >= one.item["metadata"]["generation"]
    ]
