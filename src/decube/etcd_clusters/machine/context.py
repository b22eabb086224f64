"""The state and clients that all components of one manager share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys
    from decube.etcd_clusters.machine.binaries import EtcdBinaries
    from decube.etcd_clusters.machine.disk import MemberDisk
    from decube.etcd_clusters.machine.history import EventHistory
    from decube.etcd_clusters.machine.state_file import ManagerStateFile
    from decube.etcd_clusters.options import ManagerOptions
    from decube.etcd_clusters.peers.machines import GossipView
    from decube.etcd_clusters.process.binary import EtcdBinary

_SYSTEM_CLOCK: Final = SystemClock()


class ManagerContext(NamedTuple):
    """This machine's options and local state, its gossip view, and its etcd clients."""

    options: ManagerOptions
    binaries: EtcdBinaries
    disk: MemberDisk
    state_file: ManagerStateFile
    machines: GossipView
    etcd: EtcdGatewayClient
    # The cluster's shared keys and event history, accessed through the local member.
    keys: SharedKeys
    events: EventHistory
    clock: Clock = _SYSTEM_CLOCK

    @property
    def binary(self) -> EtcdBinary:
        """The etcd binary in use. An upgrade changes it."""
        return self.binaries.current

    async def local_status(self) -> StatusResponse | None:
        """Return the status of the local etcd member, None if it does not respond."""
        try:
            return await self.etcd.status(self.options.local_url)
        except DecubeError:
            return None
