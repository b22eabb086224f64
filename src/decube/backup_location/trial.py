"""Tries a new location from each server, before any of them uses it.

Each server writes an object, reads those of the others, and deletes its neighbour's. That finds
wrong credentials, a directory that is not shared, and one that only its first user can use.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from decube.archives.location.directory import sharing_remedy
from decube.archives.location.probe import Probe
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.ids import RandomIds
from decube.model.locations import LocationFault
from decube.peer_files.protocol import TryLocation
from decube.snapshots.locations import FOLDER

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.peer_files.client import PeerFileClient
    from decube.server_state import NodeState
    from decube.snapshots.location_record import LocationSpec

STEP_S_MAX: Final = 20.0
"""Longer than the retries of a refused connection, whose error says more than a timeout."""
_SUBJECT: Final = "the location"
_HIDDEN_FROM_SERVICE: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
_STEPS: Final[tuple[Literal["write", "read", "delete"], ...]] = ("write", "read", "delete")


async def try_location(
    node: NodeState, spec: LocationSpec, peers: Sequence[PeerFileClient]
) -> list[LocationFault]:
    """Return the first fault of each server."""
    own, probe_id = node.settings.node.id, RandomIds().request_id()
    clients = {peer.name: peer for peer in peers}
    servers = tuple(dict.fromkeys((own, *clients)))
    faults: dict[str, LocationFault] = {}

    async def ask(server: str, request: TryLocation) -> None:
        try:
            found = await (
                take_step(node, request)
                if server == own
                else clients[server].try_location(request, 2 * STEP_S_MAX)
            )
        except Unavailable as error:
            message = f"it cannot be asked: {error.details.get('cause', error.message)}"
            found = [_fault(server, message, "check that it runs, and that it is upgraded")]
        for fault in found:
            faults.setdefault(server, fault)

    writers = servers
    for step in _STEPS:
        request = TryLocation(spec, probe_id, step, servers, writers)
        await asyncio.gather(*(ask(server, request) for server in writers))
        if step == "write":
            writers = tuple(server for server in servers if server not in faults)
    return [faults[server] for server in servers if server in faults]


async def take_step(node: NodeState, request: TryLocation) -> list[LocationFault]:
    """Do this server's part of a trial."""
    server, spec, servers = node.settings.node.id, request.spec, request.servers
    if "://" not in spec.url and (fault := await find_directory_fault(server, spec.url)):
        return [fault]
    try:
        location = await asyncio.to_thread(node.location.open, spec)
    except DecubeError as error:
        return [_fault(server, error.message, str(error.details.get("hint", "correct the URL")))]
    probe = Probe(server, _SUBJECT, location, FOLDER, STEP_S_MAX)
    if request.step == "write":
        return await probe.write(request.id, servers.index(server))
    if request.step == "read":
        reads = (probe.read(request.id, servers.index(name), name) for name in request.writers)
        return [fault for faults in await asyncio.gather(*reads) for fault in faults]
    neighbour = request.writers[request.writers.index(server) - 1]
    return await probe.require_deletion(request.id, map(servers.index, (neighbour, server)))


async def find_directory_fault(server: str, directory: str) -> LocationFault | None:
    """Return why this server cannot write to a directory, with the commands that correct it."""
    try:
        async with asyncio.timeout(STEP_S_MAX):
            found = await asyncio.to_thread(_explain_directory, Path(directory))
    except TimeoutError:
        found = f"{directory} does not respond", "check its file server"
    return _fault(server, *found) if found else None


def _explain_directory(directory: Path) -> tuple[str, str] | None:
    is_service, path = "INVOCATION_ID" in os.environ and _has_sandbox(), shlex.quote(str(directory))
    if is_service and any(map(directory.is_relative_to, _HIDDEN_FROM_SERVICE)):
        return f"the server's sandbox hides {directory}", "use a directory below /mnt or /srv"
    create = f"`sudo install -d -m 700 -o {os.geteuid()} -g {os.getegid()} {path}`"
    if not os.path.isdir(directory):  # noqa: PTH112 - never raises
        return f"{directory} is not a directory that it can see", f"mount it, or run {create}"
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        remedy = "mount it for writing"
        if is_service:
            line = shlex.quote(f'ReadWritePaths=-"{str(directory).replace("%", "%%")}"')
            remedy = (
                "if the mount is writable, open the server's sandbox: `sudo mkdir -p "
                f"/etc/systemd/system/decube.service.d && printf '%s\\n' '[Service]' {line} | sudo "
                "tee -a /etc/systemd/system/decube.service.d/location.conf && sudo systemctl "
                "daemon-reload && sudo systemctl restart decube`"
            )
        return f"{directory} is read-only for it", remedy
    if not os.access(directory, os.W_OK | os.X_OK):
        remedy = f"run {create}; if the servers' user ids differ, {sharing_remedy(str(directory))}"
        return f"its user may not write to {directory}", remedy
    return None


def _has_sandbox() -> bool:
    """Return whether the system is read-only, as `ProtectSystem=strict` makes it."""
    return bool(os.statvfs("/etc").f_flag & os.ST_RDONLY)


def _fault(server: str, message: str, next_step: str) -> LocationFault:
    return LocationFault(server=server, setting=_SUBJECT, message=message, next_step=next_step)
