"""Earlier pod templates: replica sets of deployments, and revisions of the other sets."""

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.cli.orchestrator.cluster import Session
    from decube.client.kubernetes.resource import Object

_NUMBER: Final = "deployment.kubernetes.io/revision"
_CAUSE: Final = "kubernetes.io/change-cause"
_HASH: Final = "pod-template-hash"


class Revision(NamedTuple):
    """A revision, with the patch that restores it."""

    number: int
    cause: str
    images: str
    patch: "Object | list[Object]"


async def read_revisions(session: "Session", item: "Object") -> list[Revision]:
    """Return the revisions of an object, the newest last."""
    from decube.client.kubernetes.resource import Resource

    is_deployment = item["kind"] == "Deployment"
    resource = Resource("apps/v1", "replicasets" if is_deployment else "controllerrevisions")
    found, _ = await session.api.list(resource, {}, item["metadata"]["namespace"])
    uid = item["metadata"]["uid"]
    owned = [
        one
        for one in found
        if any(owner["uid"] == uid for owner in one["metadata"].get("ownerReferences") or ())
    ]
    return sorted(map(_of_replica_set if is_deployment else _of_revision, owned))


def chosen(revisions: list[Revision], number: int) -> Revision:
    """Return a revision by its number; 0 is the previous one. Raises `NotFound`."""
    if not number and len(revisions) > 1:
        return revisions[-2]
    for one in revisions:
        if one.number == number:
            return one
    raise NotFound(
        f"there is no revision {number}" if number else "there is no previous revision",
        hint="`decube rollout history` shows the revisions",
    )


def _of_replica_set(item: "Object") -> Revision:
    notes = item["metadata"].get("annotations") or {}
    template = item["spec"]["template"]
    labels = {key: text for key, text in template["metadata"]["labels"].items() if key != _HASH}
    template = {**template, "metadata": {**template["metadata"], "labels": labels}}
    patch = [{"op": "replace", "path": "/spec/template", "value": template}]
    return Revision(int(notes.get(_NUMBER, 0)), notes.get(_CAUSE, ""), _images(template), patch)


def _of_revision(item: "Object") -> Revision:
    notes = item["metadata"].get("annotations") or {}
    template = item["data"]["spec"]["template"]
    return Revision(item["revision"], notes.get(_CAUSE, ""), _images(template), item["data"])


def _images(template: dict[str, Any]) -> str:
    return ",".join(one["image"] for one in template["spec"]["containers"])
