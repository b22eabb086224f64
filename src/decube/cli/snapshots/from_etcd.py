"""`decube snapshots restore --from-etcd`: a new data directory from a file of etcd."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from decube.cli.snapshots.offline import claim, new_store_options, release
from decube.cli.snapshots.recovery import OfflineRecovery
from decube.kit.errors import Corrupt, Invalid, NotFound, Unavailable, system_reason

if TYPE_CHECKING:
    from pathlib import Path

    from decube.cli.options import Node
    from decube.cli.progress import Report
    from decube.cli.snapshots.restore import Offline
    from decube.store.embedded import RestoredStore

# etcd finds out in the same way whether a file has a checksum: the database has only whole sectors.
_SECTOR_SIZE, _CHECKSUM_SIZE = 512, 32
_CHANGED: Final = (
    "`etcdutl hashkv` changes a snapshot, but not its checksum. If that is the reason, remove the"
    " checksum: truncate --size=-32 FILE"
)


async def fill_from_etcd(offline: Offline, _report: Report, _node: Node) -> dict[str, Any]:
    """Make a new data directory from a snapshot of etcd or the database of a stopped member."""
    if offline.from_etcd is None or offline.data_dir is None:
        raise Invalid("--from-etcd and --data-dir are needed", field="data_dir")
    file = offline.from_etcd.expanduser().absolute()
    directory = offline.data_dir.expanduser().absolute()
    is_new = claim(directory)
    try:
        made = await asyncio.to_thread(_import, file, directory)
        tokens = await OfflineRecovery(offline).recover_directory(directory, made.revision)
        if offline.dry_run:
            release(directory, is_new=is_new)
    except BaseException:
        release(directory, is_new=is_new)
        raise
    return {
        "file": str(file),
        "data_dir": str(directory),
        "revision": str(made.revision),
        "keys": made.keys,
        "leases": made.leases,
        **tokens,
    }


def _import(file: Path, directory: Path) -> RestoredStore:
    """Make the store. Every error names the file."""
    from decube.store.embedded import import_etcd_file

    try:
        return import_etcd_file(file, new_store_options(directory))
    except FileNotFoundError as error:
        raise NotFound(f"{file} does not exist") from error
    except OSError as error:
        raise Unavailable(f"cannot read {file}: {system_reason(error)}") from error
    except Corrupt as error:
        has_checksum = file.stat().st_size % _SECTOR_SIZE == _CHECKSUM_SIZE
        hint = _CHANGED if has_checksum else ""
        raise Corrupt(f"cannot restore {file}: {error.message}", hint=hint) from error
    except (Invalid, Unavailable) as error:
        raise type(error)(f"cannot restore {file}: {error.message}") from error
