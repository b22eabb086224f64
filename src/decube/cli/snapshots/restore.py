"""`decube snapshots restore`: in place, into a new data directory, or into an empty etcd."""

from dataclasses import fields, replace
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.cli.options import Output, Server
from decube.cli.snapshots.options import OfflineOptions
from decube.cli.snapshots.output import (
    SNAPSHOT,
    print_restore_consequences,
    request_with_progress_bar,
)
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import OutputFormat, print_line, print_object
from decube.cli.terminal.progress import progress_bar
from decube.kit.errors import Damaged, Invalid, Unavailable
from decube.kit.text import count_of

_REVISION_MAX: Final = 2**63 - 1
_IN_PLACE_HINTS: Final = {
    "identity_file": "the server decrypts with its setting snapshot.encryption.identity_file",
    "secret_file": "the server uses its own secret file: add the secret there as a further line",
    "end_tokens": "it brings back no tokens; `decube access tokens revoke` revokes current ones",
    "ignore_later": "it always keeps revocations and the results of runs",
}


def restore(
    snapshot: str = "",
    /,
    *,
    skip_hash_check: Annotated[
        bool, Parameter(negative=(), help="Do not compare the hashes of the chunks and the dump.")
    ] = False,
    yes: Yes = False,
    options: OfflineOptions = OfflineOptions(),
    server: Server = Server(),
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

    But a namespace that the snapshot lacks loses its roles and bindings, and
    restoring a newer snapshot does not bring them back. Then apply them again
    (`helm upgrade`), or revert their deletion with `decube history`.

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
    if not options.is_given:
        body = {"skip_hash_check": skip_hash_check}
        _print_result(
            _restore_in_place(snapshot, server, body, dry_run=options.dry_run, yes=yes), output
        )
        return
    if options.from_etcd is not None:
        _validate_from_etcd_options(options, snapshot)
    else:
        _validate_offline_options(options)
    if options.data_dir and options.config:
        raise Invalid("give either --data-dir or --config", field="config")
    if skip_hash_check:
        raise Invalid("without a server, hashes are always compared", field="skip_hash_check")
    if snapshot:
        name = snapshot.removeprefix("snapshot/")
        options = replace(options, source=f"{options.source.rstrip('/')}/{name}")
    result = restore_without_server(options, server)
    _print_result({**result, "dry_run": True} if options.dry_run else result, output)


def restore_without_server(options: OfflineOptions, server: Server = Server()) -> dict[str, Any]:
    """Restore into a new data directory or an empty etcd or PostgreSQL, with a progress bar."""
    import asyncio

    from decube.cli.snapshots import offline
    from decube.cli.snapshots.postgres import configured_postgres_url

    is_remote = options.to_endpoint or configured_postgres_url(options)
    work = offline.restore_to_etcd if is_remote else offline.restore_to_data_directory
    try:
        with progress_bar("restoring", in_bytes=True) as draw:
            if (file := options.from_etcd) is not None:
                return asyncio.run(offline.restore_from_etcd_file(file.absolute(), options))
            return asyncio.run(work(options, draw, server))
    except Unavailable as error:
        # The usual hint is about a server, which this command does not use.
        error.details = {"hint": "", **error.details}
        raise
    except Damaged as error:
        hint = "--from LOCATION/ID restores another snapshot"
        error.details = {"hint": hint, **error.details}
        raise


def _restore_in_place(
    snapshot: str, server: Server, body: dict[str, bool], *, dry_run: bool, yes: bool
) -> dict[str, Any]:
    if not snapshot:
        raise Invalid(
            "name a snapshot to restore in place, or a location with --from",
            field="snapshot",
            hint="`decube snapshots list` shows the snapshots",
        )
    client = server.client()
    snapshot_id = SNAPSHOT.find_id(client, snapshot)
    planned = request_with_progress_bar(
        server, snapshot_id, "restore", "checking", {**body, "dry_run": True}
    )
    consequences = planned["consequences"]
    print_restore_consequences(consequences, is_in_place=True)
    if dry_run:
        return {"snapshot": snapshot_id, "dry_run": True, "consequences": consequences}
    confirm(f"replace all data of {client.address} with {snapshot_id}", yes=yes)
    result = request_with_progress_bar(server, snapshot_id, "restore", "restoring", body)
    # Runs may have advanced since the list was printed, so the later entry counts.
    both = (*consequences, *result.get("consequences", ()))
    latest = list({(entry["kind"], entry["name"]): entry for entry in both}.values())
    return {
        "snapshot": snapshot_id,
        "revision": result["restored_revision"],
        "consequences": latest,
    }


def _validate_from_etcd_options(options: OfflineOptions, snapshot: str) -> None:
    """Raise `Invalid` for options that conflict with `--from-etcd`."""
    if options.to_endpoint:
        raise Invalid(
            "--from-etcd goes with --data-dir, not with --to-endpoint",
            field="to_endpoint",
            hint="`etcdutl snapshot restore` makes an etcd of the file",
        )
    others = {
        "SNAPSHOT": snapshot,
        "--from": options.source,
        "--identity-file": options.identity_file,
        "--log-dir": options.log_dir,
        "--to-revision": options.to_revision,
        "--to-time": options.to_time,
    }
    for name, value in others.items():
        if value not in {None, ""}:
            raise Invalid(f"{name} does not go with --from-etcd", field="from_etcd")
    if not (options.data_dir or options.config):
        raise Invalid(
            "--from-etcd needs --data-dir: the new data directory",
            field="data_dir",
            hint="a file of etcd cannot be restored into a running server: start one on the new "
            "directory",
        )


def _reject_offline_options_in_place(options: OfflineOptions) -> None:
    """Raise `Invalid` for the first option that only a restore without a server takes."""
    for field in fields(options):
        if field.name != "dry_run" and getattr(options, field.name) != field.default:
            raise Invalid(
                f"a restore in place does not take --{field.name.replace('_', '-')}: "
                "leave it out, or restore without a server with --from LOCATION",
                field=field.name,
                hint=_IN_PLACE_HINTS.get(field.name, ""),
            )


def _validate_offline_options(options: OfflineOptions) -> None:
    """Raise `Invalid` for conflicting or incomplete options."""
    if not (options.source or options.data_dir or options.to_endpoint):
        _reject_offline_options_in_place(options)
    if not options.source:
        raise Invalid("--from LOCATION is required: the location of the snapshots", field="from")
    if bool(options.data_dir or options.config) == bool(options.to_endpoint):
        raise Invalid("give either --data-dir or --to-endpoint", field="data_dir")
    by_revision = options.to_revision is not None
    if by_revision and options.to_time:
        raise Invalid("give either --to-revision or --to-time", field="to_time")
    if options.to_revision is not None and not 0 < options.to_revision <= _REVISION_MAX:
        raise Invalid(
            f"--to-revision {options.to_revision} is not a revision: revisions start at 1",
            field="to_revision",
        )
    point = by_revision or bool(options.to_time)
    if point and options.to_endpoint:
        raise Invalid("a point in time can only be restored to --data-dir", field="to_endpoint")
    if point and not options.log_dir:
        raise Invalid(
            "a restore to a point in time needs --log-dir: the data directory of the old server",
            field="log_dir",
            hint="its log has the writes after the snapshot; stop that server first",
        )
    if options.log_dir and not point:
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
            f"the snapshot brought back {count_of(len(tokens), 'token')}",
            "--end-tokens revokes all of them during a restore, `decube access tokens revoke` one "
            "on the running server",
        )
