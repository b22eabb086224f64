"""An installed server on PostgreSQL: certifies its etcd port, and follows the list of servers.

The servers forward writes to each other before any of them has read the keyring. So their
certificates derive from the peer secret, like those of etcd members.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.daemon.backends.backend import open_with_front_end
from decube.daemon.backends.cluster_options import derive_certificates
from decube.daemon.backends.local_member import LocalMember
from decube.daemon.growth.founder import Founder
from decube.daemon.growth.member import peer_address, with_peer_secrets
from decube.daemon.growth.removal import find_server_to_remove, remove_from_list
from decube.etcd_clusters.pki.certificates import files_of, renew_certificates
from decube.etcd_clusters.pki.renewal import CertificateRenewer
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Invalid
from decube.serving.part import Task

if TYPE_CHECKING:
    from contextlib import AsyncExitStack
    from pathlib import Path

    from decube.daemon.backends.backend import Backend
    from decube.daemon.backends.cluster_options import ClusterTls
    from decube.daemon.data_directory import DataDirectory
    from decube.daemon.growth.registry import ServerRegistry
    from decube.daemon.listeners import Listeners
    from decube.server_state import NodeState

_POLL_S: Final = 2.0
_CLOCK: Final = SystemClock()


class PostgresStage:
    """Runs a listed server. All of them serve, whatever their number."""

    _founder: Founder

    def __init__(self, registry: ServerRegistry, node: NodeState) -> None:
        self._registry = registry
        self._node = node
        registry.remove_server = lambda name, dry_run: remove_from_list(
            registry, find_server_to_remove(registry, name), dry_run=dry_run
        )

    async def open_backend(
        self, directory: DataDirectory, listeners: Listeners, resources: AsyncExitStack
    ) -> Backend:
        """Open the store. Raises `StartFailure`, and `Invalid` if this server was removed."""
        node, registry = self._node, self._registry
        self._reject_removed_server()
        derived = await asyncio.to_thread(self._issue_certificates, directory.path)
        has_had_data = not registry.state.uses_postgres or len(registry.servers) > 1
        backend = await open_with_front_end(
            directory,
            listeners,
            node,
            resources,
            derived=derived.files,
            expects_data=has_had_data,
        )
        self._founder = Founder(registry, backend.store, node.settings.node.listen_address.port)
        await self._founder.check_start(is_first=not has_had_data)
        registry.save(backend="postgres")
        registry.store = backend.store
        with suppress(DecubeError):  # `run` repeats it
            await registry.synchronize()
        self._reject_removed_server()
        ca = derived.authority.certificate
        node.etcd_client_files = (ca, *files_of(ca.parent, "client"))
        renewer = CertificateRenewer(derived.authority, _CLOCK)
        node.part_problems.append(lambda: renewer.problem)
        return backend._replace(tasks=(*backend.tasks, Task("etcd-certificates", renewer.run)))

    async def run(self) -> None:
        """Follow the list, and return when this server was removed or replaced, or must restart."""
        registry = self._registry
        while registry.state.own in registry.servers and not registry.must_restart:
            with suppress(DecubeError):  # other parts report a store that is down
                await self._founder.claim()
                if await self._founder.find_successor():
                    return
                await registry.synchronize()
                await self._founder.publish_addresses()
            await _CLOCK.sleep(_POLL_S)

    def _issue_certificates(self, directory: Path) -> ClusterTls:
        state = self._registry.state
        local = LocalMember(peer_address(state.own), state.own.name)
        settings = with_peer_secrets(self._node.settings, state)
        derived = derive_certificates(settings, local, directory)
        if derived is None:
            raise AssertionError("listed servers have derived certificates")
        ca = files_of(derived.authority.certificate.parent, "ca")
        renew_certificates(ca, derived.authority.hosts, _CLOCK.now())
        return derived

    def _reject_removed_server(self) -> None:
        if (own := self._registry.state.own) not in self._registry.servers:
            raise Invalid(
                f"{own.name} is no longer a server of its cluster",
                hint="`decube join --as server` adds it again, and `decube uninstall` removes it",
            )
