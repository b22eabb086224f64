"""The earlier templates of a DaemonSet or StatefulSet, as ControllerRevisions.

`kubectl rollout history` lists them, and `undo` applies one as a patch. A template that is used
again gets the newest number.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.parts.orchestrator.controllers.deployment.replica_sets import template_hash
from decube.parts.orchestrator.controllers.runtime.plan import Create, Step, change_of, removal_of
from decube.parts.orchestrator.controllers.workloads.adoption import claim
from decube.parts.orchestrator.model.kinds import CONTROLLER_REVISIONS
from decube.parts.orchestrator.model.metadata import controller_reference, name_of

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

HASH: Final = "controller-revision-hash"
_NAME_LENGTH_MAX: Final = 223
# Clients compare the text of a revision with that of a template in Go, which sorts names.
_SORTED: Final = msgspec.json.Encoder(order="sorted")
_DECODER: Final = msgspec.json.Decoder(dict[str, Any])


class History:
    """The revisions of an owner. `current` has its template, and may not exist yet.

    `collisions` grows if the name of the next revision belongs to another one.
    """

    def __init__(self, owner: Object, world: Snapshot) -> None:
        found, self.steps = claim(owner, CONTROLLER_REVISIONS, world)
        found.sort(key=_number)
        template = owner["spec"]["template"]
        data = {"spec": {"template": {**template, "$patch": "replace"}}}
        same = [one for one in found if one.get("data") == data]
        self.collisions: int = owner.get("status", {}).get("collisionCount", 0)
        newest = max(map(_number, found), default=0)
        if same:
            self.current = same[-1]
            if _number(self.current) < newest:
                number = newest + 1
                change = {"revision": number}
                self.steps.append(change_of(self.current, lambda item: {**item, **change}))
        else:
            self.current = _revision(owner, data, newest + 1, self.collisions)
            if (
                world.get(
                    CONTROLLER_REVISIONS, owner["metadata"]["namespace"], name_of(self.current)
                )
                is None
            ):
                self.steps.append(Create(CONTROLLER_REVISIONS, self.current))
            else:
                self.collisions += 1
        self.others = [one for one in found if one is not self.current]

    def template(self, name: str, default: dict[str, Any]) -> dict[str, Any]:
        """Return the template of a revision."""
        for one in self.others:
            if name_of(one) == name:
                found = dict(one["data"]["spec"]["template"])
                found.pop("$patch", None)
                return found
        return default

    def outdated(self, limit: int, used: Collection[str]) -> list[Step]:
        """Return the deletion of revisions that neither pods nor the history need."""
        unused = [one for one in self.others if not {name_of(one), hash_of(one)} & set(used)]
        return [removal_of(one) for one in unused[: max(0, len(self.others) - limit)]]


def _number(revision: Object) -> int:
    number: int = revision.get("revision", 0)
    return number


def hash_of(revision: Object) -> str:
    """Return the mark of a revision, which the pods of a DaemonSet have as a label."""
    text: str = revision["metadata"].get("labels", {}).get(HASH, "")
    return text


def _revision(owner: Object, data: dict[str, Any], number: int, collisions: int) -> Object:
    template = owner["spec"]["template"]
    mark = template_hash(template, collisions)
    labels = template.get("metadata", {}).get("labels", {})
    return {
        "metadata": {
            "name": f"{name_of(owner)[:_NAME_LENGTH_MAX]}-{mark}",
            "namespace": owner["metadata"]["namespace"],
            "labels": {**labels, HASH: mark},
            "annotations": owner["metadata"].get("annotations", {}),
            "ownerReferences": [controller_reference(owner)],
        },
        "data": _DECODER.decode(_SORTED.encode(data)),
        "revision": number,
    }
