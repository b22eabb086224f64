"""`decube snapshots restore`: in place, into a new data directory, or into an empty etcd."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.confirmation import Yes, confirm
from decube.cli.failures import report
from decube.cli.options import Node, Output
from decube.cli.output import OutputFormat, print_line, print_object
from decube.cli.progress import Report, progress_bar
from decube.cli.snapshots.consequences import print_consequences
from decube.cli.snapshots.output import SNAPSHOT
from decube.cli.snapshots.progress import with_progress
from decube.kit.errors import Damaged, Invalid, Unavailable

_GROUP: Final = "Without a server"
_REVISION_MAX: Final = 2**63 - 1


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Offline:
    """The source and the target of a restore without a server."""

    from_place: Annotated[
        str,
        Parameter(
            name="--from",
            help="LOCATION, or LOCATION/ID or LOCATION/NAME: a folder, s3://, gs:// or az://. "
            "Without an id or name, the newest snapshot is restored; it must be readable.",
            group=_GROUP,
        ),
    ] = ""
    from_etcd: Annotated[
        Path | None,
        Parameter(
            help="A snapshot of `etcdctl snapshot save`, or the file member/snap/db of a stopped "
            "member, of etcd 3.4 to 3.7. Needs --data-dir.",
            group=_GROUP,
        ),
    ] = None
    data_dir: Annotated[
        Path | None,
        Parameter(help="The new data directory; it must be empty or absent.", group=_GROUP),
    ] = None
    to_endpoint: Annotated[
        str,
        Parameter(help="The endpoints of an empty etcd to fill, by commas.", group=_GROUP),
    ] = ""
    identity_file: Annotated[
        Path | None,
        Parameter(help="The age identity that decrypts the snapshot.", group=_GROUP),
    ] = None
    secret_file: Annotated[
        tuple[Path, ...],
        Parameter(
            negative=(),
            help="A file with the cluster secret, which Secrets and secrets of jobs need; or "
            "secret.key or jobs.key of an earlier version. Can be repeated. Default: "
            "DECUBE_CLUSTER_SECRET or DECUBE_CLUSTER_SECRET_FILE.",
            group=_GROUP,
        ),
    ] = ()
    lost_secret: Annotated[
        str,
        Parameter(
            help="Restore without a secret that is lost for good, by the id that a failed restore "
            "names. Leaves out the values that it encrypts, and lists them.",
            group=_GROUP,
        ),
    ] = ""
    to_revision: Annotated[
        int | None,
        Parameter(help="With --log-dir: the last revision to restore.", group=_GROUP),
    ] = None
    to_time: Annotated[
        str,
        Parameter(
            help="With --log-dir: the last moment to restore, like 2026-01-31T12:00:00Z.",
            group=_GROUP,
        ),
    ] = ""
    log_dir: Annotated[
        Path | None,
        Parameter(
            help="The data directory of the old server, or the directory of its log.",
            group=_GROUP,
        ),
    ] = None

    end_tokens: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Revoke all tokens that the snapshot brings back.",
            group=_GROUP,
        ),
    ] = False

    ignore_later: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Do not take revocations and results of runs from newer snapshots and the log.",
            group=_GROUP,
        ),
    ] = False
    dry_run: Annotated[
        bool,
        Parameter(negative=(), help="Only list the affected runs, schedules and credentials."),
    ] = False

    @property
    def is_given(self) -> bool:
        """Whether any option was given that a restore in place does not have."""
        return self != Offline(dry_run=self.dry_run)


def restore(
    snapshot: str = "",
    /,
    *,
    skip_hash_check: Annotated[
        bool, Parameter(negative=(), help="Do not compare the hashes of the chunks and the dump.")
    ] = False,
    yes: Yes = False,
    offline: Offline = Offline(),
    node: Node = Node(),
    output: Output = "table",
) -> None:
    r"""Restore a snapshot, by its id or name.

    It first lists the runs, schedules and credentials that it affects. No run
    executes a second time by itself, and known revocations stay in force.

    In place: the server's store then has the contents of the snapshot, at a new
    revision above all earlier ones, and watches start again. Later writes are
    lost: create a snapshot first if you may need them. A damaged snapshot
    changes nothing (exit code 12). Tokens, roles and the state of access control
    stay as they are. It asks first on a terminal, and needs --yes elsewhere.

    Without a server: into a new data directory, on which you then start a server.
    The log of the old server can be replayed up to a point in time. Or into an
    empty etcd: after an interruption, the same command continues. The tokens that
    become valid again are listed; --end-tokens revokes them.

    From etcd: --from-etcd reads a snapshot of etcd, with its revisions, history and
    leases.

    For example:

        decube snapshots restore snap-20260131T120000000Z-1f2e3d4c --yes
        decube snapshots restore before-upgrade --dry-run
        decube snapshots restore --from s3://backups/prod --data-dir NEW \
            --secret-file cluster-secret.key
        decube snapshots restore --from /srv/backups --data-dir NEW \
            --log-dir OLD --to-time 2026-01-31T12:00:00Z
        decube snapshots restore --from s3://backups --to-endpoint HOST:2379
        decube snapshots restore --from-etcd etcd.db --data-dir NEW
    """
    if not offline.is_given:
        body = {"skip_hash_check": skip_hash_check}
        _print_result(_in_place(snapshot, node, body, dry_run=offline.dry_run, yes=yes), output)
        return
    if offline.from_etcd is not None:
        _check_from_etcd(offline, snapshot)
    else:
        _check_offline(offline)
    if skip_hash_check:
        raise Invalid("without a server, hashes are always compared", field="skip_hash_check")
    if snapshot:
        name = snapshot.removeprefix("snapshot/")
        offline = replace(offline, from_place=f"{offline.from_place.rstrip('/')}/{name}")
    work = _chosen(offline)
    with progress_bar("restoring", in_bytes=True) as draw:
        result = _run(work, offline, draw, node)
    _print_result({**result, "dry_run": True} if offline.dry_run else result, output)


def _chosen(offline: Offline) -> Callable[..., Any]:
    """Return the function that reads the source and fills the target."""
    from decube.cli.snapshots import offline as without_node
    from decube.cli.snapshots.from_etcd import fill_from_etcd

    if offline.from_etcd is not None:
        return fill_from_etcd
    return without_node.fill_endpoint if offline.to_endpoint else without_node.fill_directory


def _run(work: Callable[..., Any], offline: Offline, draw: Report, node: Node) -> dict[str, Any]:
    import asyncio

    try:
        result: dict[str, Any] = asyncio.run(work(offline, draw, node))
    except Unavailable as error:
        # The usual hint is about a server, which this command does not use.
        error.details = {"hint": "", **error.details}
        raise
    except Damaged as error:
        hint = "--from LOCATION/ID restores another snapshot"
        error.details = {"hint": hint, **error.details}
        raise
    return result


def _in_place(
    snapshot: str, node: Node, body: dict[str, bool], *, dry_run: bool, yes: bool
) -> dict[str, Any]:
    if not snapshot:
        raise Invalid(
            "name a snapshot to restore in place, or a location with --from",
            field="snapshot",
            hint="`decube snapshots list` shows the snapshots",
        )
    client = node.client()
    snapshot_id = SNAPSHOT.find_id(client, snapshot)
    try:
        planned = with_progress(node, snapshot_id, "restore", "checking", {**body, "dry_run": True})
    except Invalid as error:
        if dry_run or "dry_run" not in error.message:
            raise
        planned = {"consequences": []}  # a server of an earlier version
    consequences = planned["consequences"]
    print_consequences(consequences)
    if dry_run:
        return {"snapshot": snapshot_id, "dry_run": True, "consequences": consequences}
    confirm(f"replace all data of {client.address} with {snapshot_id}", yes=yes)
    result = with_progress(node, snapshot_id, "restore", "restoring", body)
    # Runs may have advanced since the list was printed, so the later entry counts.
    both = (*consequences, *result.get("consequences", ()))
    latest = list({(item["kind"], item["name"]): item for item in both}.values())
    return {
        "snapshot": snapshot_id,
        "revision": result["restored_revision"],
        "consequences": latest,
    }


def _check_from_etcd(offline: Offline, snapshot: str) -> None:
    """Raise `Invalid` for options that do not go with --from-etcd."""
    if offline.to_endpoint:
        raise Invalid(
            "--from-etcd goes with --data-dir, not with --to-endpoint",
            field="to_endpoint",
            hint="`etcdutl snapshot restore` makes an etcd of the file",
        )
    others = {
        "SNAPSHOT": snapshot,
        "--from": offline.from_place,
        "--identity-file": offline.identity_file,
        "--lost-secret": offline.lost_secret,
        "--log-dir": offline.log_dir,
        "--to-revision": offline.to_revision,
        "--to-time": offline.to_time,
    }
    for name, value in others.items():
        if value not in {None, ""}:
            raise Invalid(f"{name} does not go with --from-etcd", field="from_etcd")
    if offline.data_dir is None:
        raise Invalid(
            "--from-etcd needs --data-dir: the new data directory",
            field="data_dir",
            hint="a file of etcd cannot be restored into a running server: start one on the new "
            "directory",
        )


def _check_offline(offline: Offline) -> None:
    """Raise `Invalid` for options that contradict each other."""
    if not offline.from_place:
        raise Invalid("--from LOCATION is required: the location of the snapshots", field="from")
    if bool(offline.data_dir) == bool(offline.to_endpoint):
        raise Invalid("give either --data-dir or --to-endpoint", field="data_dir")
    by_revision = offline.to_revision is not None
    if by_revision and offline.to_time:
        raise Invalid("give either --to-revision or --to-time", field="to_time")
    if offline.to_revision is not None and not 0 < offline.to_revision <= _REVISION_MAX:
        raise Invalid(
            f"--to-revision {offline.to_revision} is not a revision: revisions start at 1",
            field="to_revision",
        )
    point = by_revision or bool(offline.to_time)
    if point and offline.to_endpoint:
        raise Invalid("a point in time can only be restored to --data-dir", field="to_endpoint")
    if point != bool(offline.log_dir):
        raise Invalid("--log-dir goes with --to-revision or --to-time", field="log_dir")


def _print_result(result: dict[str, Any], output: OutputFormat) -> None:
    if output in ("json", "yaml"):
        print_object(result, output)
        return
    name = result["file"] if "file" in result else f"snapshot/{result['snapshot']}"
    print_line(f"{name} can be restored (dry run)" if result.get("dry_run") else f"{name} restored")
    if output == "name":
        return
    for key, value in result.items():
        if key not in ("file", "snapshot", "tokens", "lost_values", "consequences", "dry_run"):
            print_line(f"  {key.replace('_', ' ')}: {value}")
    for title in result.get("lost_values", ()):
        print_line(f"  lost: {title}")
    tokens = result.get("tokens") or []
    for token in tokens:
        print_line(f"  valid again: token {token['id']} of {token['user']}")
    if tokens:
        report(
            f"the snapshot brought back {len(tokens)} tokens",
            "--end-tokens revokes all of them during a restore, `decube access tokens revoke` one "
            "on the running server",
        )
