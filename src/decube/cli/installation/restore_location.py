"""Lets the restored server read the backups that are beside its snapshot.

A bucket, or a directory that servers have written, becomes the cluster's location again. Any other
directory is a copy, such as that on another node or on a read-only disk: its backups go to the
server's own disk, and it stays as it is.
"""

import os
import shutil
from pathlib import Path
from typing import Final

from decube.archives.location.directory import shared_group_of
from decube.archives.location.variables import select_variables, usual_credentials
from decube.backups.repositories import FOLDER as BACKUPS_FOLDER
from decube.cli.backups.credentials import collect_credentials, read_environment
from decube.cli.terminal.errors import report
from decube.client.routes import BACKUP_LOCATION
from decube.config.settings import Settings
from decube.installation.configuration import RawSettings
from decube.installation.layout import Layout
from decube.installation.local_server import LocalServer
from decube.installation.plan import Plan
from decube.installation.server_data import can_server_write
from decube.installation.server_list import SERVER_STATE_FILE
from decube.installation.server_settings import read_service_environment
from decube.installation.users import may_be_a_server
from decube.keyring.sources import SecretSources
from decube.kit.clock import SystemClock
from decube.kit.disk_reserve import require_space
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.presence import directory_exists, path_exists
from decube.snapshots.location_record import continue_in_location
from decube.snapshots.locations import FOLDER, parse_snapshot_url

_REQUEST_S_MAX: Final = 60.0


def use_credentials(source: str, file: Path) -> None:
    """Replace the bucket's variables of this process by those of a file. Raises `Invalid`."""
    if not usual_credentials(source):
        raise Invalid("only s3://, gs:// and az:// locations have credentials")
    access = collect_credentials(source, file)
    for name in select_variables(source, os.environ):
        del os.environ[name]
    os.environ.update(access.variables)


def default_settings(layout: Layout, source: str) -> RawSettings:
    """Return the setting for a directory, which the server's unit must let it write."""
    path = Path(parse_snapshot_url(source).location).absolute()
    directory = (
        path if directory_exists(path) else path.parent
    )  # It ends with the name of a snapshot.
    is_needed = "://" not in source and not path_exists(layout.settings) and _is_location(directory)
    return {"snapshot.location": str(directory)} if is_needed else {}


def names_snapshot(source: str, location: str) -> bool:
    """Return whether `--restore` has more than the location: the id or the name of a snapshot."""
    parsed = parse_snapshot_url(source)
    return bool(parsed.snapshot_id) or Path(parsed.location).absolute().name != Path(location).name


def is_copy(location: str, plan: Plan) -> bool:
    """Return whether a location is a directory that the server is not going to use."""
    is_usable = "://" in location or _is_location(Path(location))
    return not is_usable and location != _configured_location(plan)


def connect_backups(location: str, data_directory: Path, plan: Plan) -> None:
    """Prepare a restored data directory, so that its server finds the backups of a location.

    New ones go to `snapshot.location` if that is set, as for a rehearsal. Raises `DecubeError`.
    """
    configured = _configured_location(plan)
    has_own_access = read_environment(location, read_service_environment(Layout())) is not None
    if location == configured and ("://" not in location or has_own_access):
        return
    current = configured or location
    found = (read_environment(url, os.environ) for url in (location, current))
    variables = {
        name: text for access in found if access for name, text in access.variables.items()
    }
    sources, now = SecretSources(Settings(), data_directory), SystemClock().now()
    earlier = "" if current == location else location
    if not continue_in_location(sources, current, variables, now, earlier) and not configured:
        report(
            f"the environment has no keys for {location}, so the snapshot's location applies",
            "if that is another one, run `decube backups location set`, and repeat this command",
        )


def copy_backups(location: str, data_directory: Path) -> None:
    """Copy the backups of a directory into a restored data directory. Raises `DecubeError`."""
    source = Path(location, BACKUPS_FOLDER)
    try:
        if directory_exists(source):
            size_bytes = sum(
                Path(parent, name).lstat().st_size
                for parent, _, names in os.walk(source)
                for name in names
            )
            remedy = "give the directory to the user decube, so that it is used in place"
            require_space(data_directory, f"a copy of {source}", size_bytes, remedy=remedy)
            shutil.copytree(source, data_directory / BACKUPS_FOLDER, symlinks=True)
            os.sync()
    except OSError as error:
        raise Unavailable(f"cannot copy {source}: {system_reason(error)}") from error


def leave_lost_directory(layout: Layout) -> None:
    """Let new backups go to the server's disk if the snapshot's directory is not here."""
    client = LocalServer(layout.server_data, _REQUEST_S_MAX).client()
    location = client.call("GET", BACKUP_LOCATION)
    url = location["url"]
    if location["origin"] == "command" and "://" not in url and not can_server_write(Path(url)):
        client.call("DELETE", BACKUP_LOCATION, query={"name": url})
        report(
            f"the server cannot write to {url}, so new backups go to its own disk",
            "`decube backups location set` chooses another location",
        )


def _configured_location(plan: Plan) -> str:
    return plan.server.settings.snapshot.location.rstrip("/") if plan.server else ""


def _is_location(directory: Path) -> bool:
    """Return whether servers use a directory for snapshots, and it is not the data of one."""
    try:
        is_of_servers = may_be_a_server(directory.stat().st_uid) or shared_group_of(directory)
        if os.statvfs(directory).f_flag & os.ST_RDONLY:
            return False
    except OSError:
        return False
    has_snapshots = directory_exists(directory / FOLDER)
    return bool(is_of_servers) and has_snapshots and not path_exists(directory / SERVER_STATE_FILE)
