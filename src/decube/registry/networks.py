"""Stores the cluster's pod network, service network and DNS domain, so all servers agree.

The first server stores its settings, choosing free networks for unset ones, and the stored values
never change. A later server adopts them where its own settings are unset, and fails to start where
they differ. A cluster with namespaces but no stored values predates these settings, and has the
defaults. Corrupt values are rebuilt from the settings and the IPs of nodes and Services.
"""

from __future__ import annotations

import json
from contextlib import suppress
from ipaddress import ip_interface, ip_network
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Exhausted, Invalid, NotLeader, Unavailable
from decube.kit.net.ip_families import IP_FAMILIES, first_of_family
from decube.kube.kinds import NODES, SERVICES
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks, describe_conflict
from decube.model.free_networks import CANDIDATES, choose_free_networks
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.store.pages import read_all
from decube.store.row_format import RowFormat
from decube.store.table import RowDamaged, Table
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Collection, Mapping
    from ipaddress import IPv4Interface, IPv6Interface

    from decube.store.protocol import Store

NETWORKS_KEY: Final = b"/decube/kubernetes/networks"
_FORMAT: Final = RowFormat[ClusterNetworks](
    lambda networks: json.dumps(networks.to_fields()).encode(),
    lambda stored: ClusterNetworks.from_fields(json.loads(stored)),
)
NETWORKS: Final = Table(NETWORKS_KEY, _FORMAT, "the cluster's networks").row()
_ALL_NODES: Final = KeyRange.prefix(NODES.key_prefix.encode())
_ALL_SERVICES: Final = KeyRange.prefix(SERVICES.key_prefix.encode())
_API_SERVICE: Final = KeyRange(SERVICES.key("default", "kubernetes"))
_PRIMARY_FAMILY, _ANY_FAMILY = slice(1), slice(None)
_ADDRESSES_IN_USE: Final = (
    ("pod_network", _ALL_NODES, "podCIDR", _PRIMARY_FAMILY),
    ("pod_network", _ALL_NODES, "podCIDRs", _ANY_FAMILY),
    ("service_network", _API_SERVICE, "clusterIP", _PRIMARY_FAMILY),
    ("service_network", _ALL_SERVICES, "clusterIPs", _ANY_FAMILY),
)
"""A setting, objects, a field of their `spec`, and the setting's networks that must contain it."""
_log = structlog.get_logger("decube.kubernetes")


class _CorruptClusterNetworks(Invalid):
    """The stored pod network, service network and cluster domain cannot be decoded."""


async def load_or_initialize_cluster_networks(
    store: Store,
    configured: Mapping[str, str],
    local_networks: Collection[str] = (),
    *,
    is_standby: bool = False,
    report_repair: Callable[[str], None] = lambda _: None,
) -> ClusterNetworks:
    """Return the cluster's pod CIDR, Service CIDR and DNS domain, storing them if missing.

    Raises `Invalid` if the server's settings in `configured` contradict the stored values. Default
    CIDRs are chosen to avoid the host's `local_networks`. With `is_standby`, this server has a
    read-only replica of the store, and writes nothing. If the stored values are corrupt, they are
    inferred from the IPs in use, and `report_repair` is called with a message.
    """
    try:
        recorded = await (
            read_cluster_networks_from_replica(store)
            if is_standby
            else read_cluster_networks(store)
        )
    except _CorruptClusterNetworks as damage:
        recorded = await _infer_networks_from_ips_in_use(store, configured, damage)
        if not is_standby:
            with suppress(Exhausted):
                await NETWORKS.overwrite(store, recorded)
        message = f"{damage.message}; this server has replaced it by {', '.join(recorded)}"
        _log.error(message)
        report_repair(f"{message}: check these values, then restart the server")
    if recorded is None:
        recorded = chosen = _network_settings_with_defaults(configured, local_networks)
        if not is_standby:
            with suppress(Exhausted):  # A full store must start. The leader records them later.
                recorded = await store_cluster_networks_if_absent(store, chosen)
        if recorded == chosen != DEFAULT_NETWORKS._replace(**configured):
            _log.info("the cluster avoids this machine's networks", **chosen._asdict())
    require_matching_network_settings(configured, recorded)
    return recorded


async def read_cluster_networks(store: Store, *, is_local: bool = False) -> ClusterNetworks | None:
    """Read the pod and service networks from the store; None in a new cluster. Raises `Invalid`."""
    # In this order, because the record is written before the first namespace.
    namespaces = RangeRequest(
        range=KeyRange.prefix(NAMESPACES_PREFIX), count_only=True, serializable=is_local
    )
    has_run = (await store.range(namespaces)).count > 0
    try:
        recorded = await NETWORKS.get(store, serializable=is_local)
    except RowDamaged as error:
        raise _CorruptClusterNetworks(
            f"the record of the cluster's networks, {NETWORKS_KEY.decode()}, is damaged: "
            f"{error.reason}",
            hint="restart the primary, whose settings then replace it",
        ) from error
    return recorded or (DEFAULT_NETWORKS if has_run else None)


async def read_cluster_networks_from_replica(store: Store) -> ClusterNetworks | None:
    """Read the pod CIDR, Service CIDR and DNS domain from a read-only replica of the store.

    Returns None if they are not stored yet or unavailable. Raises `Invalid` if they are corrupt.
    """
    try:
        return await read_cluster_networks(store, is_local=True)
    except NotLeader, Unavailable:  # Without a copy, the read goes to the primary.
        return None


async def store_cluster_networks_if_absent(
    store: Store, networks: ClusterNetworks
) -> ClusterNetworks:
    """Store the cluster's pod and service networks unless already set. Return the stored ones."""
    if recorded := await read_cluster_networks(store):
        return recorded
    await NETWORKS.create(store, networks)
    return await read_cluster_networks(store) or networks


def _network_settings_with_defaults(
    configured: Mapping[str, str], local_networks: Collection[str] = ()
) -> ClusterNetworks:
    """Default the unset pod network, service network and domain. Raises `Invalid` on a conflict."""
    networks = choose_free_networks(configured, local_networks)
    if conflict := describe_conflict(networks.pod_network, networks.service_network):
        raise Invalid(conflict, hint="set both: the one that is not set has its default")
    return networks


async def _infer_networks_from_ips_in_use(
    store: Store, configured: Mapping[str, str], damage: _CorruptClusterNetworks
) -> ClusterNetworks:
    """Infer the pod and Service CIDRs from the IPs in use, when the stored CIDRs are corrupt.

    Picks the configured CIDR, or if unset a default one, that contains all those IPs. Raises
    `Invalid` if there is none.
    """
    candidates = {**CANDIDATES, **{name: (value,) for name, value in configured.items()}}
    for name, keys, field, families in _ADDRESSES_IN_USE:
        async for address in _read_ip_addresses_in_use(store, keys, field):
            candidates[name] = tuple(
                value
                for value in candidates[name]
                if any(address.ip in ip_network(cidr) for cidr in value.split(",")[families])
            )
            if not candidates[name]:
                raise Invalid(
                    f"{damage.message}; {address} is in use, but not in orchestrator.{name}",
                    hint="set orchestrator.pod_network, service_network and cluster_domain to the "
                    "cluster's values",
                ) from damage
    return _network_settings_with_defaults({name: values[0] for name, values in candidates.items()})


async def _read_ip_addresses_in_use(
    store: Store, keys: KeyRange, field: str
) -> AsyncIterator[IPv4Interface | IPv6Interface]:
    """Yield the first IPv4 and the first IPv6 address in a `spec` field of each stored object.

    Further addresses are ignored, because older releases stored arbitrary ones.
    """
    async for row in read_all(store, keys):
        try:
            value = json.loads(row.value)["spec"][field]
            texts = list(map(str, value if isinstance(value, list) else [value]))
            firsts = (first_of_family(texts, family) for family in IP_FAMILIES)
            addresses = [ip_interface(text) for text in firsts if text]
        except ValueError, KeyError, TypeError:
            continue  # An unreadable row proves nothing.
        for address in addresses:
            yield address


def require_matching_network_settings(
    configured: Mapping[str, str], recorded: ClusterNetworks
) -> None:
    """Raise `Invalid` if the server's network settings differ from the cluster's stored ones."""
    differences = [
        f"orchestrator.{name} is {configured[name]}, but this cluster was created with {value}"
        for name, value in recorded._asdict().items()
        if configured.get(name, value) != value
    ]
    if differences:
        raise Invalid(
            "; ".join(differences),
            hint="remove the setting, or set the cluster's value; Services and nodes depend on it, "
            "so only a new cluster can have another",
        )
