"""Checks the addresses that this machine listens on, before etcd fails at them again and again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.kit.addresses import Address
    from decube.parts.etcd_clusters.configuration.file import ClusterFile


def validate_listen_addresses(file: ClusterFile) -> None:
    """Raise `Invalid` for a listen address that etcd cannot bind, or for a port used twice."""
    etcd_addresses = {
        "clientAddr": file.client_addr,
        "peerAddr": file.peer_addr,
        "metrics.addr": file.metrics.addr,
    }
    for key, address in etcd_addresses.items():
        if address is None:
            continue
        if not address.port:
            raise Invalid(f"{key}: {address} needs a port from 1 to 65535", field=key)
        if not (address.is_ip or address.host == "localhost"):
            raise Invalid(
                f"{key}: etcd cannot listen on the name {address.host}: write an IP address of "
                f"this machine, or :{address.port} for all",
                field=key,
            )
    checked: dict[str, Address] = {}
    all_addresses = {**etcd_addresses, "gossipAddr": file.gossip_addr, "apiAddr": file.api_addr}
    for key, address in all_addresses.items():
        if address is None:
            continue
        for other_key, used in checked.items():
            is_same = used.host == address.host or used.is_any or address.is_any
            if is_same and used.port == address.port:
                raise Invalid(f"{key}: {other_key} uses the port {address.port} already", field=key)
        checked[key] = address
