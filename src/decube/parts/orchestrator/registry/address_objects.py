"""The IPAddress objects that show which Service has an address.

They are written with the Service, next to the reservation of the address. An address for which a
client has made an object is not given to Services.
"""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.kinds import IP_ADDRESSES
from decube.parts.orchestrator.registry.rows import encode
from decube.store.types import KeyRange, Put, RangeRequest

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.store.protocol import Store

_LABELS: Final = {
    "ipaddress.kubernetes.io/ip-family": "IPv4",
    "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
}


def address_key(address: str) -> bytes:
    """Return the key of the object of an address."""
    return IP_ADDRESSES.key("", address)


def put_address(address: str, service: Object) -> Put:
    """Return what writes the object of a Service's address."""
    metadata = service["metadata"]
    parent = {"resource": "services", "namespace": metadata["namespace"], "name": metadata["name"]}
    item = {
        "metadata": {
            "name": address,
            "uid": str(uuid.uuid5(uuid.UUID(metadata["uid"]), address)),
            "creationTimestamp": metadata["creationTimestamp"],
            "labels": _LABELS,
        },
        "spec": {"parentRef": parent},
    }
    return Put(address_key(address), encode(IP_ADDRESSES, item))


async def used_addresses(store: Store) -> set[str]:
    """Return all addresses that have an object."""
    everything = KeyRange.prefix(IP_ADDRESSES.root.encode())
    found = await store.range(RangeRequest(range=everything, keys_only=True))
    return {IP_ADDRESSES.identity(row.key)[1] for row in found.kvs}
