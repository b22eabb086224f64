"""The heartbeat of a node: its Lease in the namespace `kube-node-lease`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import AlreadyExists, Conflict, DecubeError, Exhausted, Unavailable
from decube.kube.kinds import LEASES
from decube.kube.lost_nodes.verdict import SILENT_PEERS_ANNOTATION
from decube.kube.metadata import annotations_of, name_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from datetime import datetime

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Lease, ObjectMeta, OwnerReference

RENEW_INTERVAL_S: Final = 10.0
LEASE_DURATION_S: Final = 40


def node_lease_url_path(node: str = "") -> str:
    """Return the URL path of a node's Lease, or of the collection of node Leases."""
    return LEASES.path(NODE_LEASE_NAMESPACE, node)


def new_lease(node: str, now: datetime, *owners: OwnerReference) -> Lease:
    """Return a Lease that the node holds."""
    metadata: ObjectMeta = {"name": node, "namespace": NODE_LEASE_NAMESPACE}
    if owners:
        metadata["ownerReferences"] = list(owners)
    return {
        "metadata": metadata,
        "spec": {
            "holderIdentity": node,
            "leaseDurationSeconds": LEASE_DURATION_S,
            "renewTime": rfc3339_micro(now),
        },
    }


async def ensure_lease(api: KubernetesClient, lease: Lease) -> Lease:
    """Create a Lease, or return the existing one. Raises `DecubeError`."""
    try:
        return await api.create(LEASES, NODE_LEASE_NAMESPACE, lease)
    except AlreadyExists:
        return await api.get(LEASES, NODE_LEASE_NAMESPACE, name_of(lease))


async def renew_lease(api: KubernetesClient, lease: Lease, now: datetime) -> Lease:
    """Set `renewTime`, and return the updated Lease. Raises `DecubeError`."""
    metadata = lease["metadata"].copy()
    metadata.pop("managedFields", None)  # A third of the request. The server keeps its own.
    spec = {**lease["spec"], "renewTime": rfc3339_micro(now)}
    renewed = {**lease, "metadata": metadata, "spec": spec}
    return await api.update(LEASES, NODE_LEASE_NAMESPACE, name_of(lease), renewed)


class NodeLeaseRenewer:
    """Renews a node's Lease, with one request also after an outage.

    A retry that read the Lease first would triple the load on a server that is too slow already.
    """

    def __init__(self, api: KubernetesClient, node: str) -> None:
        self.silent_peers: Collection[str] = ()
        """Reported with each renewal, which also removes the report of an earlier process."""
        self._api = api
        self._node = node
        self._lease: Lease | None = None

    async def send(self, now: datetime, *owners: OwnerReference) -> None:
        """Renew the Lease, or create it. Raises `DecubeError`: `NotFound` if it was deleted."""
        if self._lease is not None:
            with suppress(Conflict):
                return await self._renew(self._lease, now, owners)
        lease = await ensure_lease(self._api, new_lease(self._node, now))
        return await self._renew(lease, now, owners)

    async def _renew(self, lease: Lease, now: datetime, owners: Sequence[OwnerReference]) -> None:
        if owners:
            lease["metadata"]["ownerReferences"] = list(owners)
        if self.silent_peers:
            names = ",".join(sorted(self.silent_peers))
            lease["metadata"].setdefault("annotations", {})[SILENT_PEERS_ANNOTATION] = names
        else:
            annotations_of(lease).pop(SILENT_PEERS_ANNOTATION, None)
        try:
            self._lease = await renew_lease(self._api, lease, now)
        except DecubeError as error:
            self._lease = lease if isinstance(error, (Exhausted, Unavailable)) else None
            raise
