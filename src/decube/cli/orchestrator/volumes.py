"""`decube volumes`: local PersistentVolumes, and orphaned volume directories on nodes."""

from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from decube.cli.options import Output
from decube.cli.orchestrator.options import Cluster, Session
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table
from decube.kit.errors import Conflict, Invalid, NotFound

if TYPE_CHECKING:
    from decube.cli.orchestrator.volume_inventory import LocalVolume
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import ObjectReference, PersistentVolume, PersistentVolumeClaim

Name = Annotated[str, Parameter(help="The volume, as `decube volumes list` shows it.")]
OnNode = Annotated[str, Parameter(help="The node, if several have a directory with this name.")]
app = App(name="volumes", help="Manage the volumes on the disks of nodes.", version_flags=[])


@app.command(name="list")
def list_(*, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """List the volumes on the disks of nodes.

    The files of an Orphaned volume exist without a PersistentVolume, for example
    after a restore. The directory of a Missing one has vanished.

    For example:

        decube volumes list
    """
    from decube.cli.orchestrator.volume_inventory import read_inventory

    rows = [
        {
            "name": local.name,
            "node": local.node,
            "status": local.status,
            "claim": local.record.claim,
            "capacity": local.record.capacity,
        }
        for local in cluster.run(lambda session: read_inventory(session.api))
    ]
    if output in ("json", "yaml"):
        print_list("volumes", rows, output)
    elif output == "name":
        for row in rows:
            print_line(row["name"])
    else:
        columns = ("NAME", "NODE", "STATUS", "CLAIM", "CAPACITY")
        print_table(columns, [[cell or "-" for cell in row.values()] for row in rows])


@app.command
def adopt(
    name: Name,
    *,
    claim: Annotated[
        str, Parameter(help="NAME or NAMESPACE/NAME of the claim; by default the last one.")
    ] = "",
    node: OnNode = "",
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Bind an orphaned or released volume to a claim, with its files.

    The claim is created if it does not exist. The reclaim policy becomes Retain.

    For example:

        decube volumes adopt pvc-0a1b2c3d
        decube volumes adopt pvc-0a1b2c3d --claim shop/data-db-0
    """
    from decube.cli.orchestrator.volume_inventory import find_volume

    async def work(session: Session) -> str:
        local = await find_volume(session.api, name, node)
        _require_unbound(local)
        if local.volume is not None and "deletionTimestamp" in local.volume["metadata"]:
            hint = "set its reclaim policy to Retain, and adopt it when it is an orphan"
            raise Conflict(f"the PersistentVolume {name} is being deleted", hint=hint)
        namespace, _, claim_name = (claim or local.record.claim).rpartition("/")
        if not claim_name:
            raise Invalid(f"the last claim of {name} is unknown", field="claim", hint="add --claim")
        namespace = namespace or session.namespace
        await _bind_volume_to_claim(session.api, local, namespace, claim_name)
        return f"{namespace}/{claim_name}"

    bound = cluster.run(work)
    _print_result(name, f"belongs to the claim {bound}", {"claim": bound}, output)


@app.command
def remove(
    name: Name,
    *,
    node: OnNode = "",
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Delete an orphaned or released volume with all its files.

    The agent of its node deletes them, as soon as it runs.

    For example:

        decube volumes remove pvc-0a1b2c3d
    """
    from decube.cli.orchestrator.volume_inventory import find_volume
    from decube.kube.kinds import PERSISTENT_VOLUMES

    local = cluster.run(lambda session: find_volume(session.api, name, node))
    _require_unbound(local)
    confirm(f"delete all files of {name} on the node {local.node}", yes=yes)

    async def work(session: Session) -> None:
        path = PERSISTENT_VOLUMES.path(name=name)
        if local.volume is None:
            volume = local.to_persistent_volume("Delete")
            volume["spec"]["storageClassName"] = "being-removed"  # No claim must get it.
            volume = await session.api.create(PERSISTENT_VOLUMES, "", volume)
        else:
            patch = {
                "metadata": {"resourceVersion": local.volume["metadata"]["resourceVersion"]},
                "spec": {"persistentVolumeReclaimPolicy": "Delete"},
            }
            volume = await session.api.patch(PERSISTENT_VOLUMES, "", name, patch)
        with suppress(NotFound):  # The new policy can have been enough.
            options = {"preconditions": {"uid": volume["metadata"]["uid"]}}
            await session.api.call("DELETE", path, options)

    cluster.run(work)
    _print_result(name, f"is being deleted on the node {local.node}", {"node": local.node}, output)


@app.command
def recreate(name: Name, *, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Recreate the missing directory of a volume, empty.

    Until then, its pods wait, so that you can put the files back.

    For example:

        decube volumes recreate pvc-0a1b2c3d
    """
    from decube.cli.orchestrator.volume_inventory import find_volume
    from decube.kube.kinds import PERSISTENT_VOLUMES
    from decube.kube.local_volumes import STATE, VolumeDirectoryState

    async def work(session: Session) -> None:
        local = await find_volume(session.api, name)
        if local.status != "Missing":
            raise Conflict(f"the directory of {name} is not missing: its status is {local.status}")
        patch = {"metadata": {"annotations": {STATE: str(VolumeDirectoryState.PENDING)}}}
        await session.api.patch(PERSISTENT_VOLUMES, "", name, patch)

    cluster.run(work)
    _print_result(name, "starts empty with its next pod", {}, output)


def _require_unbound(local: "LocalVolume") -> None:
    if local.is_bound:
        text = f"{local.name} is bound to the claim {local.record.claim}"
        raise Conflict(text, hint="this command is for orphaned and released volumes")


async def _bind_volume_to_claim(
    api: "KubernetesClient", local: "LocalVolume", namespace: str, name: str
) -> None:
    """Pre-bind a volume to a claim, and create the claim. Both steps are idempotent."""
    from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES

    volume = local.volume or local.to_persistent_volume("Retain")
    claim = _build_claim_for_volume(volume, name)
    try:
        existing = await api.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
    except NotFound:
        existing = None
        await api.call("POST", f"{PERSISTENT_VOLUME_CLAIMS.path(namespace)}?dryRun=All", claim)
    if existing is not None and existing["spec"].get("volumeName") != local.name:
        text = f"the claim {namespace}/{name} exists, and is not for {local.name}"
        raise Conflict(text, hint="delete that claim, or choose another one with --claim")
    reference: ObjectReference = {
        "kind": "PersistentVolumeClaim",
        "namespace": namespace,
        "name": name,
    }
    spec = {**volume["spec"], "persistentVolumeReclaimPolicy": "Retain", "claimRef": reference}
    if local.volume is None:
        await api.call("POST", PERSISTENT_VOLUMES.path(), {**volume, "spec": spec})
    else:
        await api.call("PUT", PERSISTENT_VOLUMES.path(name=local.name), {**volume, "spec": spec})
    if existing is None:
        await api.call("POST", PERSISTENT_VOLUME_CLAIMS.path(namespace), claim)


def _build_claim_for_volume(volume: "PersistentVolume", name: str) -> "PersistentVolumeClaim":
    spec = volume["spec"]
    return {
        "metadata": {"name": name},
        "spec": {
            "volumeName": volume["metadata"]["name"],
            "accessModes": spec["accessModes"],
            "storageClassName": spec.get("storageClassName", ""),
            "resources": {"requests": spec["capacity"]},
        },
    }


def _print_result(name: str, text: str, details: dict[str, str], output: str) -> None:
    if output in ("json", "yaml"):
        print_object({"name": name, **details}, output)
    else:
        print_line(name if output == "name" else f"{name} {text}")
