"""`decube store`: reads and repairs a store without a server."""

import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NamedTuple

from cyclopts import App, Parameter

from decube.cli.options import OUTPUT, ConfigFile, Credentials, ObjectOutput
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import print_table
from decube.kit.errors import Corrupt, Invalid, Unavailable, system_reason

if TYPE_CHECKING:
    from decube.daemon.recovery.planning import Write
    from decube.store.protocol import Store

# The first bytes of each file of a store, in all versions (docs/internals/store-format.md).
_MAGIC: Final = b"DECUBE"

app = App(name="store", help="Read and repair a store without a server.", version_flags=[])


@app.command(name="dump-log")
def dump_log(
    *,
    data_dir: Annotated[
        Path | None, Parameter(help="The data directory of a server, or the directory of its log.")
    ] = None,
    file: Annotated[
        Path | None, Parameter(help="A file of writes that were not replicated (tail-*.frames).")
    ] = None,
    output: Annotated[Literal["simple", "json"], OUTPUT] = "simple",
) -> None:
    """Print the log of a store, one entry a line, the oldest first.

    An entry is a change of keys, leases or alarms, or a compaction. The log starts
    after the removed segments. A gap in the sequence numbers means that a snapshot
    replaced the data. The server must not run, and nothing is changed. If a file is
    damaged, the entries before the damage are printed, with exit code 12.

    --file prints the writes that an old primary did not replicate.
    `decube replication status` shows the file. The server can run.

    For example:

        decube store dump-log --data-dir /var/lib/decube
        decube store dump-log --data-dir /var/lib/decube -o json | jq 'select(.revision > 100)'
        decube store dump-log --file /var/lib/decube/etcd/wal/tail-1-00000000000000000042.frames
    """
    from decube.cli.store.output import print_json, print_simple
    from decube.daemon.backends.stores import find_log_directory
    from decube.store.embedded.wal import read_log

    print_entry = print_json if output == "json" else print_simple
    match data_dir, file:
        case None, Path():
            _validate_wal_file(file)
            path = file
        case Path(), None:
            path = find_log_directory(data_dir)
        case _:
            raise Invalid("give either --data-dir or --file", field="data_dir")
    try:
        read_log(path, print_entry)
    except Unavailable as error:
        # The usual hint is about a server, which this command does not use.
        error.details = {"hint": "", **error.details}
        raise


@app.command
def repair(
    *,
    data_dir: Annotated[
        Path | None, Parameter(help="The data directory of a server that is not running.")
    ] = None,
    config: ConfigFile = None,
    endpoints: Annotated[
        str, Parameter(help="The endpoints of the etcd that has the data, by commas.")
    ] = "",
    credentials: Annotated[Credentials, Parameter(name="*")] = Credentials(),
    dry_run: Annotated[
        bool, Parameter(negative=(), help="Only list the rows. Exit code 12 if there are any.")
    ] = False,
    yes: Yes = False,
    output: ObjectOutput = "table",
) -> None:
    """List the rows of DeCube's objects that cannot be read, and repair them.

    A damaged state of access control is replaced by "on". Other rows are deleted,
    except the keyring. They are first saved in a file: in the data directory, or
    with --endpoints in the current one. Keys of other programs are never touched.
    Without options, it finds the data directory as `decube up` does.

    For example:

        decube store repair --data-dir /var/lib/decube --dry-run
        decube store repair --data-dir /var/lib/decube
        decube store repair --endpoints 10.0.0.1:2379 --yes
    """
    import asyncio

    from decube.cli.kv.target import EtcdTarget, run_with_store

    if endpoints and (data_dir or config):
        raise Invalid("give either --endpoints or a data directory", field="endpoints")
    options = _RepairOptions(dry_run=dry_run, yes=yes, is_table=output == "table")
    if endpoints:
        target = EtcdTarget(**vars(credentials), endpoints=endpoints)
        work = run_with_store(
            target, lambda store: _repair_store(store, store.txn, Path(), options)
        )
    else:
        work = _repair_directory(data_dir, config, options)
    result = asyncio.run(work)
    if output != "table":
        print_object(result, output)
    elif not result["rows"]:
        print_line("no damaged rows")
    elif result["repaired"]:
        print_line(f"repaired; the old values are in {result['saved_in']}")
    if any(row["repair"] == "none" for row in result["rows"]):
        raise Corrupt(
            "the keyring is damaged, and this command cannot repair it",
            hint="restore a snapshot; `decube up --lost-secret keyring` deletes the encrypted "
            "values instead",
        )
    if dry_run and result["rows"]:
        raise Corrupt("the store has damaged rows", hint="run this command without --dry-run")


class _RepairOptions(NamedTuple):
    dry_run: bool
    yes: bool
    is_table: bool


async def _repair_directory(
    data_dir: Path | None, config: Path | None, options: _RepairOptions
) -> dict[str, Any]:
    from decube.cli.server.start import load_settings
    from decube.config.data_path import choose_path
    from decube.config.store_directories import log_directories
    from decube.daemon.backends.stores import find_log_directory, open_embedded, with_engine_of_data
    from decube.installation.server_list import effective_backend
    from decube.kit.ownership import creating_files_for_owner

    settings = load_settings(config, data_dir)
    directory = choose_path(settings.node.data_dir, os.environ)
    if (backend := effective_backend(settings, directory)) != "embedded":
        raise Invalid(
            f"the data of the backend {backend} is not in the data directory",
            field="endpoints",
            hint="give its etcd port with --endpoints",
        )
    find_log_directory(log_directories(settings, directory)[0])  # opening would create a store
    with creating_files_for_owner(directory):
        store = await open_embedded(with_engine_of_data(settings, directory), directory)
        try:
            write = partial(store.txn, beyond_quota=True)
            return await _repair_store(store, write, directory, options)
        finally:
            await store.close()


async def _repair_store(
    store: Store, write: Write, directory: Path, options: _RepairOptions
) -> dict[str, Any]:
    from decube.cli.store.repair import find_damaged_rows, repair_rows, save_rows
    from decube.model.access_state import KEY

    damaged = await find_damaged_rows(store)
    rows = [damage.view() for damage in damaged]
    if rows and options.is_table:
        table = [(row["key"], row["repair"], row["problem"]) for row in rows]
        print_table(("KEY", "REPAIR", "PROBLEM"), table)
    damaged = [damage for damage in damaged if damage.is_repairable]
    if options.dry_run or not damaged:
        return {"rows": rows, "repaired": False}
    confirm(f"repair the damaged rows ({len(damaged)})", yes=options.yes)
    file = save_rows(damaged, directory)
    await repair_rows(damaged, write)
    if any(damage.row.key == KEY for damage in damaged):
        report(
            "access control is on",
            "on the running server, `decube access recover` creates a token and `decube access "
            "off` turns it off",
        )
    return {"rows": rows, "repaired": True, "saved_in": str(file)}


def _validate_wal_file(file: Path) -> None:
    """Raise `Invalid` for a file of another program, instead of reporting it as damaged."""
    if not file.is_file():
        raise Invalid(f"there is no file {file}", field="file")
    try:
        with file.open("rb") as opened:
            magic = opened.read(len(_MAGIC))
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}", field="file") from error
    if magic != _MAGIC:
        raise Invalid(
            f"{file} is not a file of writes that were not replicated",
            field="file",
            hint="such files are called tail-*.frames; `decube replication status` shows them",
        )
