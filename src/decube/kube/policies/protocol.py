"""The messages in which the API server streams the pod IPs of NetworkPolicy peers to a node."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from decube.kit.net.ip_families import IPV4

if TYPE_CHECKING:
    from decube.kit.net.ip_families import IpFamily


class PeerPodSelector(NamedTuple):
    """Selects the pods of a NetworkPolicy peer, whose IPs form an nftables set on each node.

    Either `namespace` or `namespace_selector` is set; selectors are JSON. The set's elements are
    pod IPs, such as `10.240.1.2`. A named `port` selects only pods that declare that port, and adds
    protocol and port number to each element: `10.240.1.2 . 6 . 8080`.
    """

    namespace: str
    namespace_selector: str
    pod_selector: str
    port: str = ""
    protocol: str = ""

    @property
    def nftables_set_name(self) -> str:
        """The name of the nftables set of the selected pods' IPs: a hash, equal on all machines."""
        return "pods_" + sha256(msgspec.json.encode(self)).hexdigest()[:20]


class PeerPodIpUpdate(msgspec.Struct, rename="camel", omit_defaults=True):
    """Changes to the IPs of the pods that NetworkPolicy peers select, as sent to one node.

    The first update of a stream is a full snapshot. A later update deletes the IP sets in `gone`,
    then deletes the IPs in `removed`, then adds the IPs in `added`. IPv6 addresses have fields of
    their own, which agents that support only IPv4 ignore.
    """

    is_first: bool = False
    gone: list[str] = []
    removed: dict[str, list[str]] = {}
    added: dict[str, list[str]] = {}
    removed_ipv6: dict[str, list[str]] = {}
    added_ipv6: dict[str, list[str]] = {}

    def removed_and_added_ips(
        self, family: IpFamily
    ) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
        """Return the removed and the added pod IPs of one IP family, keyed by nftables set name."""
        return (
            (self.removed, self.added) if family == IPV4 else (self.removed_ipv6, self.added_ipv6)
        )
