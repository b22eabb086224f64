"""The CNI configuration with which the container runtime connects pods to the bridge.

A runtime uses the first file of its directory by name. A file of Multus counts as the agent's if it
delegates to the agent's configuration.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.desired import ConfigFile
from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of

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
_MULTUS: Final = frozenset(("multus", "multus-shim"))
_PLUGIN_TYPE: Final = re.compile(r'"type"\s*:\s*"([^"]+)"')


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
    except OSError, ValueError, LookupError, TypeError:
        return ()


def is_configured_without_mtu(paths: CniPaths) -> bool:
    """Return whether the agent's configuration sets no MTU, like that of older releases."""
    try:
        return "mtu" not in json.loads(paths.config_file.read_bytes())["plugins"][0]
    except OSError, ValueError, LookupError, TypeError:
        return False


def list_cni_configs(directory: Path) -> list[Path]:
    """Return the configuration files in a directory, in the order of a runtime's preference."""
    return sorted(
        file for file in directory.glob("*") if file.suffix in _CONFIG_SUFFIXES and file.is_file()
    )


def find_third_party_config(directory: Path) -> Path | None:
    """Return the file that the runtime uses, unless that is the agent's or there is none."""
    first = next(iter(list_cni_configs(directory)), None)
    if first is None or first.name == CNI_CONFIG_FILE:
        return None
    return None if _is_multus_delegating_to_own_cni_config(first) else first


def read_plugin_types(directory: Path) -> set[str]:
    """Return the `type`s in the file that the runtime uses. Multus delegates to the next one."""
    types: set[str] = set()
    for file in list_cni_configs(directory):
        with suppress(OSError):
            found = set(_PLUGIN_TYPE.findall(file.read_text(errors="replace")))
            types |= found
            if not found & _MULTUS:
                break
    return types


def _is_multus_delegating_to_own_cni_config(file: Path) -> bool:
    """Return whether Multus delegates the primary network to the agent's CNI file, or a copy."""
    try:
        config = json.loads(file.read_bytes())
        plugin = config.get("plugins", [config])[0]
        if plugin["type"] not in _MULTUS:
            return False
        if network := plugin.get("clusterNetwork"):
            return network.rpartition("/")[2] in (CNI_CONFIG_FILE, _NETWORK_NAME)
        return bool(plugin["delegates"][0]["name"] == _NETWORK_NAME)
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return False
