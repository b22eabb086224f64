"""`decube volumes`: local PersistentVolumes, deleted ones, and orphaned directories on nodes."""

from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.orchestrator import volume_snapshots
from decube.cli.orchestrator.operations.copies import promote
from decube.cli.orchestrator.volume_conversion import convert
from decube.cli.orchestrator.volume_listing import list_
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Conflict, Denied, Invalid, NotFound, Unimplemented
from decube.kit.text import count_of

if TYPE_CHECKING:
    from decube.backups.types import Move
    from decube.cli.orchestrator.volume_inventory import LocalVolume
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import ObjectReference, PersistentVolume, PersistentVolumeClaim
    from decube.kube.deleted_volumes.types import DeletedVolume

Name = Annotated[str, Parameter(help="The volume, as `decube volumes list` shows it.")]
OnNode = Annotated[str, Parameter(help="The node, if several have a directory with this name.")]
ClaimName = Annotated[
    str, Parameter(help="NAME or NAMESPACE/NAME of the claim, or the name of its volume.")
]
ToNode = Annotated[str, Parameter(help="The new node; by default one that suits the pods.")]
FromNode = Annotated[str, Parameter(name="--from", help="Take all volumes of this node.")]
DryRun = Annotated[bool, Parameter(negative=(), help="Only show what would happen.")]
Wait = Annotated[bool, Parameter(help="Wait for the end; it also continues without this command.")]
app = App(name="volumes", help="Manage the volumes on the disks of nodes.", version_flags=[])
app.command(promote)
app.command(volume_snapshots.app)
app.command(volume_snapshots.clone)
app.command(list_, name="list")


@app.command
def move(
    claim: ClaimName = "",
    /,
    *,
    to: ToNode = "",
    from_: FromNode = "",
    keep_source: Annotated[
        bool, Parameter(negative=(), help="Keep the old copy, as a Released volume.")
    ] = False,
    ignore_budgets: Annotated[
        bool, Parameter(negative=(), help="Stop the pods despite their disruption budgets.")
    ] = False,
    dry_run: DryRun = False,
    wait: Wait = True,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Move a volume to another node, with a short stop of its pods.

    It copies the files while the pods run, stops them, copies what has changed,
    and lets them start on the new node. Volumes that share a pod move together.
    The old copy is deleted when the pods are ready. It needs no backup.

    For example:

        decube volumes move data-db-0 -n shop --to worker-2
        decube volumes move --from worker-1 --dry-run
    """
    from decube.backups.types import MoveRequest
    from decube.cli.orchestrator.operations import moves

    request = MoveRequest(
        volume="", node=to, keeps_source=keep_source, ignores_budgets=ignore_budgets
    )

    async def work(session: Session) -> list[Move]:
        claims = await moves.select_claims(session, claim, from_)
        plans = await moves.plan_moves(session, claims, request)
        return plans if dry_run else await moves.run_moves(session, plans, wait=wait)

    results = cluster.run(work)
    moves.print_moves(results, output)
    moves.require_success(results)


app.command(convert)


@app.command
def recover(
    claim: ClaimName = "",
    /,
    *,
    to: ToNode = "",
    from_: FromNode = "",
    backup: Annotated[str, Parameter(help="The id of the backup; by default the last one.")] = "",
    dry_run: DryRun = False,
    wait: Wait = True,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Bring the volume of a lost node back from its last backup, on another node.

    It says how old the data is, and asks first. The pods start on the new node,
    with the volumes that they share. Lost images of the namespace come back too.
    If the node returns, its copy stays as a Released volume, which no pod mounts.

    For example:

        decube volumes recover data-db-0 -n shop
        decube volumes recover --from worker-1 --yes
    """
    from decube.backups.types import MoveRequest
    from decube.cli.orchestrator.operations import moves

    request = MoveRequest(volume="", node=to, from_backup=True, backup=backup)
    claims = cluster.run(lambda session: moves.select_claims(session, claim, from_))
    # One volume without a backup must not keep a node's others down.
    results = plans = cluster.run(
        lambda session: moves.plan_moves(session, claims, request, skips_errors=bool(from_))
    )
    if not dry_run:
        for plan in plans:
            report(f"recovering {moves.describe_plan(plan)}")
        confirm("continue without all that was written after the backup", yes=yes)
        results = cluster.run(lambda session: moves.run_recoveries(session, plans, wait=wait))
    moves.print_moves(results, output)
    moves.require_success(results)
    if left := set(claims) - {(plan.namespace, name) for plan in plans for name in plan.claims}:
        raise Conflict(f"{count_of(len(left), 'volume')} of {from_} cannot be recovered")


@app.command
def undelete(
    name: ClaimName,
    /,
    *,
    claim: Annotated[
        str, Parameter(help="NAME or NAMESPACE/NAME of the claim; by default the last one.")
    ] = "",
    replace: Annotated[
        bool,
        Parameter(negative=(), help="If the claim exists, delete its volume and its pods."),
    ] = False,
    node: OnNode = "",
    dry_run: DryRun = False,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Bring a deleted volume back, with its claim and its files.

    A node keeps a deleted volume for 7 days, or until its disk runs low. The claim
    gets its labels and annotations again, so Helm and `decube deploy` continue with
    it. If a redeployment has made a new claim, use --replace: the replaced volume
    can be undeleted in turn. After the deletion of a namespace, only a cluster
    administrator can undelete its volumes.

    For example:

        decube volumes undelete data-db-0 -n shop
        decube volumes undelete data-db-0 -n shop --replace
        decube volumes undelete pvc-0a1b2c3d --claim shop/old-data
    """
    import msgspec

    from decube.cli.orchestrator.operations import deleted_volumes as deleted
    from decube.kube.deleted_volumes.types import UndeleteRequest

    found = cluster.run(lambda s: deleted.require_deleted(s, name, cluster.namespace, node))
    namespace, _, claim = claim.rpartition("/")
    request = UndeleteRequest(claim=claim, namespace=namespace, replace=replace, dry_run=True)
    result = cluster.run(lambda session: deleted.undelete(session, found, request))
    target = f"{result.namespace}/{result.claim}"
    if not dry_run:
        if result.changes_owner and is_interactive():
            confirm(f"give the present {result.namespace} the files of another namespace", yes=yes)
        if result.replaced_volume:
            pods = f", and its pods {', '.join(result.deleted_pods)}" * bool(result.deleted_pods)
            confirm(f"delete the present volume of {target}{pods}", yes=yes)
        request = msgspec.structs.replace(request, dry_run=False)
        result = cluster.run(lambda session: deleted.undelete(session, found, request))
    if output in ("json", "yaml"):
        print_object(msgspec.to_builtins(result), output)
        return
    for note in result.notes:
        report(note)
    if result.replaced_volume and not dry_run:
        report(f"the replaced volume {result.replaced_volume} can be undeleted in turn")
    text = f"({deleted.describe(found)}) belongs to the claim {target}" + " (dry run)" * dry_run
    _print_result(found.name, text, {}, output)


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
    """Erase a deleted, orphaned or released volume for good.

    The agent of its node deletes them, as soon as it runs. If the node was retired or
    deleted, the files stay on that machine. A deleted volume can also be named by its
    claim, and needs only a role in its namespace.

    For example:

        decube volumes remove pvc-0a1b2c3d
        decube volumes remove data-db-0 -n shop
    """
    from decube.cli.orchestrator.operations.deleted_volumes import find_deleted

    found = None
    with suppress(Unimplemented, Denied):
        found = cluster.run(lambda session: find_deleted(session, name, cluster.namespace, node))
    if found is None or found.is_retained:
        _remove_unclaimed(found.name if found else name, node, cluster, output, yes=yes)
    else:
        _purge(found, cluster, output, yes=yes)


def _purge(volume: DeletedVolume, cluster: Cluster, output: str, *, yes: bool) -> None:
    from decube.cli.orchestrator.operations.deleted_volumes import describe, purge

    claim = f" of {volume.namespace}/{volume.claim}" * bool(volume.claim)
    confirm(f"erase the deleted volume {volume.name}{claim} ({describe(volume)}) for good", yes=yes)
    cluster.run(lambda session: purge(session, volume))
    result = "is erased" if volume.expires_at else f"is being deleted on the node {volume.node}"
    _print_result(volume.name, result, {"node": volume.node}, output)


def _remove_unclaimed(name: str, node: str, cluster: Cluster, output: str, *, yes: bool) -> None:
    from decube.cli.orchestrator.volume_inventory import find_volume
    from decube.kube.deleted_volumes import UNDELETE_FOR
    from decube.kube.kinds import NODES, PERSISTENT_VOLUMES

    try:
        local = cluster.run(lambda session: find_volume(session.api, name, node))
    except Denied as error:
        error.details = {"hint": f"{name} is not among those of `decube volumes list --deleted`"}
        raise
    _require_unbound(local)
    nodes, _ = cluster.run(lambda session: session.api.list(NODES, {}))
    question = f"delete all files of {name} on the node {local.node}"
    result = f"is being deleted on the node {local.node}"
    if all(known["metadata"]["name"] != local.node for known in nodes):
        question = f"remove {name} from the cluster, and leave its files on {local.node}"
        result = (
            f"is removed from the cluster, but its files stay on {local.node}, which is no longer "
            "a node: delete them there, or erase its disk"
        )
    confirm(question, yes=yes)

    async def work(session: Session) -> None:
        path = PERSISTENT_VOLUMES.path(name=name)
        if local.volume is None:
            volume = local.to_persistent_volume("Delete")
            volume["spec"]["storageClassName"] = "being-removed"  # No claim must get it.
            volume["metadata"]["annotations"][UNDELETE_FOR] = "0s"
            volume = await session.api.create(PERSISTENT_VOLUMES, "", volume)
        else:
            patch = {
                "metadata": {
                    "resourceVersion": local.volume["metadata"]["resourceVersion"],
                    "annotations": {UNDELETE_FOR: "0s"},
                },
                "spec": {"persistentVolumeReclaimPolicy": "Delete"},
            }
            volume = await session.api.patch(PERSISTENT_VOLUMES, "", name, patch)
        with suppress(NotFound):  # The new policy can have been enough.
            options = {"preconditions": {"uid": volume["metadata"]["uid"]}}
            await session.api.call("DELETE", path, options)

    cluster.run(work)
    _print_result(name, result, {"node": local.node}, output)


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


def _require_unbound(local: LocalVolume) -> None:
    if local.status == "Copy":
        text = f"{local.name} is the copy of a replicated volume"
        raise Conflict(text, hint="see `decube volumes promote --help`")
    if local.is_bound:
        text = f"{local.name} is bound to the claim {local.record.claim}"
        raise Conflict(text, hint="this command is for orphaned and released volumes")


async def _bind_volume_to_claim(
    api: KubernetesClient, local: LocalVolume, namespace: str, name: str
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


def _build_claim_for_volume(volume: PersistentVolume, name: str) -> PersistentVolumeClaim:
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
