"""`decube rollout`: watches and changes rollouts of Deployments, DaemonSets and StatefulSets."""

from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import (
    STRATEGIC_MERGE_PATCH,
    Cluster,
    Session,
    Targets,
    WaitingCluster,
    parse_named_targets,
)
from decube.cli.kubernetes.references import ObjectRef
from decube.cli.options import Output
from decube.cli.orchestrator.wait import WaitCondition, wait_for_conditions
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, NotFound, Unavailable
lazy from decube.kube.databases.replicated import is_replicated_database, is_rolled_out, status_of

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import PodTemplateSpec

app = App(name="rollout", help="Watch, restart and undo rollouts.", version_flags=[])
_TIMEOUT_S: Final = 600.0
_HISTORY_HINT: Final = "`decube rollout history` shows the revisions"
_KINDS: Final = ("Deployment", "DaemonSet", "StatefulSet")
_JSON_PATCH: Final = "application/json-patch+json"
_RESTARTED_AT: Final = "kubectl.kubernetes.io/restartedAt"
_CHANGE_CAUSE: Final = "kubernetes.io/change-cause"


@app.command
def status(
    *resources: Targets,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Wait until rollouts are finished, by default for at most 10 minutes.

    For example:

        decube rollout status deploy/web
        decube rollout status deploy/web ds/agent --timeout 1m
    """
    timeout_s = cluster.timeout_s(_TIMEOUT_S)
    cluster.run(lambda session: wait_for_rollouts(session, resources, timeout_s, output))


async def wait_for_rollouts(
    session: Session, resources: Sequence[str], timeout_s: float, output: Output
) -> None:
    """Print the progress of workloads until all are rolled out. Raises `DecubeError`."""
    refs = [
        ObjectRef(kind, session.namespace, name)
        async for kind, name, _ in _get_workloads(session, resources)
    ]
    waits = [_wait_for_rollout(ref, is_shown=output == "table") for ref in refs]
    done = []
    async for ref in wait_for_conditions(session, waits, "rolled out", timeout_s):
        done.append(ref.reference)
        if output == "name":
            print_line(ref.reference)
    if output in ("json", "yaml"):
        print_list("rolled_out", done, output)


@app.command
def history(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the revisions that `undo` can restore, the newest last.

    For example:

        decube rollout history deploy/web
    """

    async def work(session: Session) -> None:
        histories = {}
        async for kind, name, obj in _get_workloads(session, resources):
            revisions = await read_revisions(session, obj)
            histories[kind.reference(name)] = [
                {"revision": entry.number, "images": entry.images, "change_cause": entry.cause}
                for entry in revisions
            ]
            if output == "name":
                print_line(kind.reference(name))
            elif output == "table":
                rows = [
                    [str(entry.number), entry.images, entry.cause or "<none>"]
                    for entry in revisions
                ]
                print_line(kind.reference(name))
                print_table(("REVISION", "IMAGES", "CHANGE-CAUSE"), rows)
        if output in ("json", "yaml"):
            print_object(histories, output)

    cluster.run(work)


@app.command
def undo(
    *resources: Targets,
    to_revision: Annotated[int, Parameter(help="A revision; 0 is the previous one.")] = 0,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Roll back to an earlier revision.

    For example:

        decube rollout undo deploy/web
        decube rollout undo deploy/web --to-revision 3
    """

    async def work(session: Session) -> None:
        async for kind, name, obj in _get_workloads(session, resources):
            _reject_paused(kind, obj)
            revision = _find_revision(await read_revisions(session, obj), to_revision)
            patched = await _patch_workload(session, kind, name, revision.patch)
            _print_result(kind, patched, f"rolled back to revision {revision.number}", output)

    cluster.run(work)


@app.command
def restart(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Replace all pods with a rolling update.

    For example:

        decube rollout restart deploy/web
    """
    _patch_spec(cluster, resources, restart_patch(), "restarted", output)


def restart_patch() -> Object:
    """Return the change of a workload's `spec` that replaces its pods."""
    annotations = {_RESTARTED_AT: SystemClock().now().isoformat(timespec="seconds")}
    return {"template": {"metadata": {"annotations": annotations}}}


@app.command
def pause(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Stop the rollout of a deployment, until `resume`.

    For example:

        decube rollout pause deploy/web
    """
    _patch_spec(cluster, resources, {"paused": True}, "paused", output)


@app.command
def resume(*resources: Targets, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Continue the rollout of a deployment.

    For example:

        decube rollout resume deploy/web
    """
    _patch_spec(cluster, resources, {"paused": None}, "resumed", output)


def _wait_for_rollout(ref: ObjectRef, *, is_shown: bool) -> WaitCondition:
    """Return a condition for a finished rollout, which prints each change of progress."""
    last = ""

    def is_finished(obj: Object | None) -> bool:
        nonlocal last
        if obj is None:
            raise NotFound(f"{ref.reference} was deleted")
        finished, text = rollout_status(ref.kind.name, obj)
        if is_shown and text != last:
            print_line(f"{ref.reference}: {text}")
        last = text
        return finished

    return WaitCondition(ref, is_finished, lambda _: last)


def _patch_spec(
    cluster: Cluster, resources: Sequence[str], spec: dict[str, Any], verb: str, output: str
) -> None:
    async def work(session: Session) -> None:
        async for kind, name, obj in _get_workloads(session, resources):
            if "template" in spec:
                _reject_paused(kind, obj)
            if "paused" in spec and kind.name != "Deployment":
                raise Invalid(f"{kind.reference(name)} cannot be {verb}: only deployments can")
            patched = await _patch_workload(session, kind, name, {"spec": spec})
            _print_result(kind, patched, verb, output)

    cluster.run(work)


def _reject_paused(kind: ApiResource, obj: Object) -> None:
    """Raise `Invalid` for a paused Deployment, as kubectl does: no pod would be replaced."""
    if obj["spec"].get("paused"):
        reference = kind.reference(obj["metadata"]["name"])
        raise Invalid(f"{reference} is paused", hint="run `decube rollout resume` first")


async def _patch_workload(
    session: Session, kind: ApiResource, name: str, patch: Object | list[Object]
) -> Object:
    """Send a JSON patch (a list) or a strategic merge patch, and return the object."""
    path = kind.resource.path(session.namespace, name)
    media_type = _JSON_PATCH if isinstance(patch, list) else STRATEGIC_MERGE_PATCH
    patched: Object = await session.api.call("PATCH", path, patch, media_type=media_type)
    return patched


def _print_result(kind: ApiResource, obj: Object, verb: str, output: str) -> None:
    if output in ("json", "yaml"):
        obj["metadata"].pop("managedFields", None)
        print_object(obj, output)
    else:
        print_line(kind.reference(obj["metadata"]["name"]) + f" {verb}" * (output == "table"))


async def _get_workloads(
    session: Session, resources: Sequence[str]
) -> AsyncIterator[tuple[ApiResource, str, Object]]:
    """Yield the resource, name and object of each named workload, which must exist."""
    for kind, names in parse_named_targets(await session.kinds(), resources):
        if kind.name not in _KINDS or kind.group != "apps":
            raise Invalid(
                f"{kind.plural} have no rollouts",
                hint="deployments, daemonsets and statefulsets have",
            )
        for name in names:
            yield kind, name, await session.api.get(kind.resource, session.namespace, name)


def rollout_status(kind: str, obj: dict[str, Any]) -> tuple[bool, str]:
    """Return whether a rollout is finished, and a progress message, like `kubectl rollout status`.

    Raises `Unavailable` if it exceeded its progress deadline.
    """
    if is_replicated_database(obj):
        database = status_of(obj)
        if database.state == "Failed":
            raise Unavailable(database.detail, hint=database.next_step)
        return is_rolled_out(database), database.detail
    return _rollout_status_of_pods(kind, obj)


def _rollout_status_of_pods(kind: str, obj: dict[str, Any]) -> tuple[bool, str]:
    spec, status = obj["spec"], obj.get("status") or {}
    if obj["metadata"].get("generation", 0) > status.get("observedGeneration", 0):
        return False, "the change is not processed yet"
    for condition in status.get("conditions") or ():
        if condition.get("reason") == "ProgressDeadlineExceeded":
            raise Unavailable(
                f"deployment {obj['metadata']['name']} exceeded its progress deadline",
                hint="`decube describe` shows its pods' events; `decube rollout undo` goes back",
            )
    if kind == "DaemonSet":
        desired, updated_field = status.get("desiredNumberScheduled", 0), "updatedNumberScheduled"
        available, partition = status.get("numberAvailable", 0), 0
    else:
        desired, updated_field = spec.get("replicas", 1), "updatedReplicas"
        available, partition = status.get("availableReplicas", 0), 0
        if kind == "StatefulSet":
            # Pods below the partition stay as they are.
            update = spec.get("updateStrategy", {}).get("rollingUpdate") or {}
            partition = min(desired, update.get("partition") or 0)
    updated = status.get(updated_field, 0)
    if updated < desired - partition:
        pause = "; paused until `decube rollout resume`" if spec.get("paused") else ""
        if spec.get("updateStrategy", {}).get("type") == "OnDelete":
            pause = "; the strategy OnDelete waits until you delete the others"
        return False, f"{updated} of {desired - partition} pods are updated{pause}"
    if kind == "Deployment" and (old := status.get("replicas", 0) - updated) > 0:
        return False, f"{old} old pods still exist"
    if available < desired:
        return False, f"{available} of {desired} pods are available"
    return True, f"all {desired} pods are " + (
        "available" if partition else "updated and available"
    )


class Revision(NamedTuple):
    """A rollout revision, with the patch that rolls back to it."""

    number: int
    cause: str
    images: str
    patch: Object | list[Object]


async def read_revisions(session: Session, obj: Object) -> list[Revision]:
    """Return a workload's revisions from its ReplicaSets or ControllerRevisions, oldest first."""
    from decube.client.kubernetes.resource import Resource
    from decube.kube.metadata import controller_of

    is_deployment = obj["kind"] == "Deployment"
    resource = Resource("apps/v1", "replicasets" if is_deployment else "controllerrevisions")
    candidates, _ = await session.api.list(resource, {}, obj["metadata"]["namespace"])
    read = (
        partial(_revision_from_replica_set, obj)
        if is_deployment
        else _revision_from_controller_revision
    )
    revisions = (
        read(child)
        for child in candidates
        if (owner := controller_of(child)) and owner["uid"] == obj["metadata"]["uid"]
    )
    return sorted(filter(None, revisions), key=lambda revision: revision.number)


def _find_revision(revisions: list[Revision], number: int) -> Revision:
    """Return a revision by its number; 0 is the previous one. Raises `NotFound`."""
    if not number and len(revisions) > 1:
        return revisions[-2]
    for revision in revisions:
        if revision.number == number:
            return revision
    raise NotFound(
        f"there is no revision {number}" if number else "there is no previous revision",
        hint=_HISTORY_HINT,
    )


def _revision_from_replica_set(deployment: Object, obj: Object) -> Revision | None:
    from decube.kube.workloads import (
        REVISION_ANNOTATION,
        TEMPLATE_HASH_LABEL,
        UNVERSIONED_ANNOTATIONS,
    )

    annotations = obj["metadata"].get("annotations") or {}
    if not (number := annotations.get(REVISION_ANNOTATION, "")).isdecimal():
        return None
    template = obj["spec"]["template"]
    template["metadata"]["labels"].pop(TEMPLATE_HASH_LABEL, None)
    current = deployment["metadata"].get("annotations") or {}
    restored = {key: annotations[key] for key in annotations if key not in UNVERSIONED_ANNOTATIONS}
    restored |= {key: current[key] for key in UNVERSIONED_ANNOTATIONS if key in current}
    patch = [
        {"op": "replace", "path": "/spec/template", "value": template},
        {"op": "add", "path": "/metadata/annotations", "value": restored},
    ]
    cause, images = annotations.get(_CHANGE_CAUSE, ""), _format_container_images(template)
    return Revision(int(number), cause, images, patch)


def _revision_from_controller_revision(obj: Object) -> Revision:
    cause = (obj["metadata"].get("annotations") or {}).get(_CHANGE_CAUSE, "")
    return Revision(
        obj["revision"],
        cause,
        _format_container_images(obj["data"]["spec"]["template"]),
        obj["data"],
    )


def _format_container_images(template: PodTemplateSpec) -> str:
    return ",".join(container["image"] for container in template["spec"]["containers"])
