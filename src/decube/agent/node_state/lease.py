"""The heartbeat of a node: its Lease in the namespace `kube-node-lease`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import AlreadyExists
from decube.kube.kinds import LEASES
from decube.kube.metadata import name_of
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.model.timestamps import rfc3339_micro

if TYPE_CHECKING:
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
    renewed: Lease = {**lease, "spec": {**lease["spec"], "renewTime": rfc3339_micro(now)}}
    return await api.update(LEASES, NODE_LEASE_NAMESPACE, name_of(lease), renewed)
