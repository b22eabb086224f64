"""The ControllerRevisions of a DaemonSet or StatefulSet: one for each pod template that it had.

`kubectl rollout history` lists them, and `kubectl rollout undo` applies one as a patch. A template
that is used again gets the highest revision number.
"""

from __future__ import annotations

import hashlib
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.controllers.runtime.plan import CreateStep, Step, UpdateStep, plan_delete, plan_update
from decube.controllers.workloads.adoption import plan_adoption_and_release
from decube.kube.api import ControllerRevision, DaemonSet, Pod, PodTemplateSpec, StatefulSet
from decube.kube.kinds import CONTROLLER_REVISIONS
from decube.kube.metadata import (
    annotations_of,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    new_controller_reference,
)
from decube.kube.schema.semantic import semantic_equal
from decube.kube.validation.metadata import SUFFIX_LETTERS
from decube.kube.workloads import REVISION_HASH_LABEL

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.controllers.runtime.snapshot import CacheSnapshot

_NAME_PREFIX_LENGTH_MAX: Final = 223
_HASH_LABELS: Final = {
    "DaemonSet": REVISION_HASH_LABEL,
    "StatefulSet": "controller.kubernetes.io/hash",
}
# kubectl compares the bytes of a revision with a template that Go has encoded, with sorted keys.
_SORTED_ENCODER: Final = msgspec.json.Encoder(order="sorted")


class ControllerRevisionHistory:
    """The ControllerRevisions of a DaemonSet or StatefulSet, and the writes that update them.

    `latest` has the owner's current template, and may be created by `steps`. `collision_count` is
    the new `status.collisionCount`: it grows if another object has the name of a new revision.
    `latest_hashes` includes those of duplicates of `latest`, which a restored backup can add.
    `has_new_collision` is whether the count has grown: a wrong revision would replace all pods.
    """

    def __init__(self, owner: DaemonSet | StatefulSet, snapshot: CacheSnapshot) -> None:
        owned, self.steps = plan_adoption_and_release(owner, CONTROLLER_REVISIONS, snapshot)
        revisions = sorted(map(snapshot.decode_full_object, owned), key=_revision_number)
        patch = {"spec": {"template": {**owner["spec"]["template"], "$patch": "replace"}}}
        patch_type = f"apps/v1.{owner['kind']}"
        matching = [
            revision
            for revision in revisions
            if semantic_equal(revision.get("data"), patch, patch_type)
        ]
        highest = max(map(_revision_number, revisions), default=0)
        self.collision_count = owner.get("status", {}).get("collisionCount", 0)
        self.has_new_collision = False
        if matching:
            self.latest = matching[-1]
            if _revision_number(self.latest) < highest:
                self.steps.append(_plan_revision_number_update(self.latest, highest + 1))
        else:
            new_revision = partial(_new_controller_revision, owner, patch, highest + 1)
            self.latest = new_revision(self.collision_count)
            while snapshot.get(CONTROLLER_REVISIONS, *key_of(self.latest)) is not None:
                self.collision_count += 1
                self.has_new_collision = True
                self.latest = new_revision(self.collision_count)
            self.steps.append(CreateStep(CONTROLLER_REVISIONS, self.latest))
        self.latest_hashes = {*map(controller_revision_hash_label, matching or [self.latest])}
        self._is_stateful_set = owner["kind"] == "StatefulSet"
        self.older = [revision for revision in revisions if revision is not self.latest]

    def pod_template_of_revision(
        self, revision_name: str, default: PodTemplateSpec
    ) -> PodTemplateSpec:
        """Return the pod template of an older revision, or `default` if it does not exist."""
        for revision in self.older:
            if name_of(revision) == revision_name:
                template = dict(revision["data"]["spec"]["template"])
                template.pop("$patch", None)
                return cast(PodTemplateSpec, template)
        return default

    def plan_history_truncation(self, history_limit: int, in_use: Collection[str]) -> list[Step]:
        """Plan deleting the oldest ControllerRevisions beyond `revisionHistoryLimit`.

        Revisions whose name or hash is in `in_use` are kept. They count towards the limit only for
        a DaemonSet. A negative limit keeps all revisions.
        """
        unused = [
            revision
            for revision in self.older
            if name_of(revision) not in in_use
            and controller_revision_hash_label(revision) not in in_use
        ]
        count = len(unused if self._is_stateful_set else self.older)
        excess = count - history_limit if 0 <= history_limit < count else 0
        return [plan_delete(revision) for revision in unused[:excess]]


def controller_revision_hash_label(obj: ControllerRevision | Pod) -> str:
    """Return the `controller-revision-hash` label of a pod or ControllerRevision, or "".

    On a StatefulSet's pod, the value is the full name of a ControllerRevision.
    """
    return labels_of(obj).get(REVISION_HASH_LABEL, "")


def pod_template_hash(template: PodTemplateSpec, collision_count: int) -> str:
    """Return a short hash of a pod template for names and labels, in place of `ComputeHash`."""
    encoded = _SORTED_ENCODER.encode([template, collision_count or 0])
    digits = f"{int.from_bytes(hashlib.sha256(encoded).digest()[:4])}"
    return "".join(SUFFIX_LETTERS[ord(digit) % len(SUFFIX_LETTERS)] for digit in digits)


def _revision_number(revision: ControllerRevision) -> int:
    return revision.get("revision", 0)


def _plan_revision_number_update(
    revision: ControllerRevision, number: int
) -> UpdateStep[ControllerRevision]:
    return plan_update(revision, lambda current: {**current, "revision": number})


def _new_controller_revision(
    owner: DaemonSet | StatefulSet, patch: object, number: int, collision_count: int
) -> ControllerRevision:
    template = owner["spec"]["template"]
    revision_hash = pod_template_hash(template, collision_count)
    labels = template.get("metadata", {}).get("labels", {})
    return {
        "metadata": {
            "name": f"{name_of(owner)[:_NAME_PREFIX_LENGTH_MAX]}-{revision_hash}",
            "namespace": namespace_of(owner),
            "labels": {**labels, _HASH_LABELS[owner["kind"]]: revision_hash},
            "annotations": annotations_of(owner),
            "ownerReferences": [new_controller_reference(owner)],
        },
        "data": msgspec.json.decode(_SORTED_ENCODER.encode(patch)),
        "revision": number,
    }
