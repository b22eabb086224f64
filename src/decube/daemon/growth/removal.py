"""`decube cluster remove`: takes a server out of the list, and its member out of etcd."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.daemon.growth.member import peer_url
from decube.etcd_clusters.overview import fetch_overview
from decube.etcd_clusters.types import ChangePlan, ReplaceRequest
from decube.kit.errors import Conflict, NotFound
from decube.model.joining import MEMBERS_MIN

if TYPE_CHECKING:
    from decube.daemon.growth.registry import ServerRegistry
    from decube.etcd_clusters.manager import Manager
    from decube.model.joining import Server


def find_server_to_remove(registry: ServerRegistry, name: str) -> Server:
    """Return a server other than this one. Raises `NotFound` and `Conflict`."""
    server = next((server for server in registry.servers if server.name == name), None)
    if server is None:
        names = ", ".join(server.name for server in registry.servers)
        raise NotFound(f'no server is called "{name}": there are {names}')
    if len(registry.servers) == 1:
        raise Conflict(f"{name} is the only server", hint="`decube uninstall` ends its cluster")
    if server == registry.state.own:
        raise Conflict(f"{name} cannot remove itself", hint="run the command on another server")
    return server


async def remove_from_list(
    registry: ServerRegistry, server: Server, *, dry_run: bool
) -> ChangePlan:
    """Remove a server from the list, after which it cannot become a member."""
    if not dry_run:
        await registry.synchronize(
            lambda current: current.with_servers(*filter(server.__ne__, current.servers))
        )
    steps = (
        f"{server.name} is no longer a server",
        f"its node and executor stay until `decube nodes retire {server.name}`",
    )
    return ChangePlan(steps=steps, done=not dry_run)


async def remove_member_and_server(
    registry: ServerRegistry, manager: Manager, request: ReplaceRequest
) -> ChangePlan:
    """Remove a server of an etcd cluster. Raises `DecubeError`.

    The member goes first: if the command is interrupted, the server is still listed, and the
    command can be repeated.
    """
    await registry.synchronize()
    server = find_server_to_remove(registry, request.member)
    if len(registry.servers) < MEMBERS_MIN:
        raise Conflict(
            f"{server.name} is one of the last two servers", hint="let another server join first"
        )
    members = (probed.member for probed in (await fetch_overview(manager.context)).members)
    member = next((member for member in members if peer_url(server) in member.peer_urls), None)
    steps: tuple[str, ...] = ()
    if member is not None:
        removal = ReplaceRequest(member=f"{member.id:x}", dry_run=request.dry_run)
        # Its last step says that the machine joins again.
        steps = (await manager.service.changes.replace(removal)).steps[:-1]
    unlisted = await remove_from_list(registry, server, dry_run=request.dry_run)
    return ChangePlan(steps=(*steps, *unlisted.steps), done=unlisted.done)
