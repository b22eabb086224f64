"""The CNI configuration with which the container runtime connects pods to the bridge.

If another program has written a CNI configuration, the agent leaves the pod network to it, unless
that is Multus and delegates to the agent's configuration.
"""

from __future__ import annotations

import json
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of
from decube.parts.orchestrator.agent.network.desired import ConfigFile

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

BRIDGE: Final = "decube0"
CNI_CONFIG_FILE: Final = "10-decube.conflist"
IPAM_DIRECTORY: Final = "addresses"
"""Where the plugin `host-local` records the IPs of pods, in the agent's data directory."""
DEFAULT_ROUTES: Final = {IPV4: "0.0.0.0/0", IPV6: "::/0"}
_NETWORK_NAME: Final = "decube"
_CONFIG_SUFFIXES: Final = (".conf", ".conflist", ".json")
_log = structlog.get_logger("decube.agent")


class CniPaths(NamedTuple):
    """The CNI configuration directory, and the agent's data directory, which has IPAM's state."""

    config_directory: Path
    data_directory: Path

    @property
    def config_file(self) -> Path:
        """The path of the CNI configuration file that the agent writes."""
        return self.config_directory / CNI_CONFIG_FILE

    def is_ip_allocated(self, ip: str) -> bool:
        """Return whether `host-local` IPAM has allocated this IP in the agent's CNI network."""
        return (self.data_directory / IPAM_DIRECTORY / _NETWORK_NAME / ip).exists()


def build_cni_config(paths: CniPaths, pod_cidrs: Sequence[str], mtu: int) -> ConfigFile:
    """Return the configuration for the plugins `bridge`, `host-local` and `portmap`."""
    ipam = {
        "type": "host-local",
        "dataDir": str(paths.data_directory / IPAM_DIRECTORY),
        "ranges": [[_build_ipam_range(cidr)] for cidr in pod_cidrs],
        "routes": [{"dst": DEFAULT_ROUTES[ip_family_of(cidr)]} for cidr in pod_cidrs],
    }
    bridge = {
        "type": "bridge",
        "bridge": BRIDGE,
        "isGateway": True,
        "hairpinMode": True,
        **({"mtu": mtu} if mtu else {}),
        "ipam": ipam,
    }
    ports = {"type": "portmap", "capabilities": {"portMappings": True}}
    config = {"cniVersion": "0.4.0", "name": _NETWORK_NAME, "plugins": [bridge, ports]}
    return ConfigFile(paths.config_file, json.dumps(config, indent=2) + "\n")


def _build_ipam_range(pod_cidr: str) -> dict[str, str]:
    """Return a pod CIDR's `host-local` IPAM range.

    An IPv6 range omits the last IP, from which this node probes the reachability of other nodes.
    """
    if ip_family_of(pod_cidr) == IPV4:
        return {"subnet": pod_cidr}
    return {"subnet": pod_cidr, "rangeEnd": str(ip_network(pod_cidr).broadcast_address - 1)}


def read_configured_pod_cidrs(paths: CniPaths) -> tuple[str, ...]:
    """Return the pod CIDRs in the agent's configuration, none if it is absent or damaged."""
    try:
        ranges = json.loads(paths.config_file.read_bytes())["plugins"][0]["ipam"]["ranges"]
        return tuple(str(ip_network(range_set[0]["subnet"])) for range_set in ranges)
    except (OSError, ValueError, LookupError, TypeError):
        return ()


def has_no_third_party_cni_config(directory: Path) -> bool:
    """Return whether the CNI directory has no configuration from a third-party plugin."""
    foreign = sorted(
        file
        for file in directory.glob("*")
        if file.suffix in _CONFIG_SUFFIXES
        and file.name != CNI_CONFIG_FILE
        and not _is_multus_delegating_to_own_cni_config(file)
    )
    if foreign:
        _log.info("a third-party CNI plugin provides the pod network", file=str(foreign[0]))
    return not foreign


def _is_multus_delegating_to_own_cni_config(file: Path) -> bool:
    """Return whether Multus delegates the primary network to the agent's CNI file, or a copy."""
    try:
        config = json.loads(file.read_bytes())
        plugin = config.get("plugins", [config])[0]
        if plugin["type"] not in ("multus", "multus-shim"):
            return False
        if network := plugin.get("clusterNetwork"):
            return network.rpartition("/")[2] in (CNI_CONFIG_FILE, _NETWORK_NAME)
        return bool(plugin["delegates"][0]["name"] == _NETWORK_NAME)
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return False
