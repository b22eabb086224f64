"""Sets up the machine for the network of its pods. Everything can be repeated.

Each `ensure_` function compares with the machine first, and changes only what differs.

The container runtime calls the CNI plugins, with a configuration that is written here. One that
somebody else has written stays, and then so does the rest of the machine's network.
"""

from __future__ import annotations

import ipaddress
import json
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Unavailable, system_reason
from decube.kit.programs import run_program
from decube.parts.orchestrator.model.networks import POD_NETWORK, SERVICE_NETWORK
from decube.parts.orchestrator.service_proxy.nft import commit, has_rules

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

BRIDGE: Final = "decube0"
FILE: Final = "10-decube.conflist"
WAY_OUT_REMOVAL: Final = "table ip decube_pods\ndelete table ip decube_pods\n"
"""It also works without the table."""
_ANY_PORT: Final = 9
_FORWARDING: Final = Path("/proc/sys/net/ipv4/ip_forward")
_BRIDGE_FILTER: Final = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
_BRIDGE_FILTER_6: Final = Path("/proc/sys/net/bridge/bridge-nf-call-ip6tables")
_log = structlog.get_logger("decube.agent")


async def ensure_local_addresses(addresses: Sequence[str]) -> None:
    """Give this machine addresses that all nodes have. Raises `Unavailable`."""
    if not all(map(is_local_address, addresses)):
        lines = "".join(f"address replace {address}/32 dev lo\n" for address in addresses)
        await run_program("ip", "-batch", "-", text=lines)


def is_local_address(address: str) -> bool:
    """Return whether this machine has an address. Sends nothing."""
    # `bind` would also accept the address of another machine, with the sysctl `ip_nonlocal_bind`.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, _ANY_PORT))
        except OSError:
            return False
        return bool(probe.getsockname()[0] == address)


def owns_cni_config(directory: Path) -> bool:
    """Return whether no other program has configured the network of pods."""
    others = [file for file in _configurations(directory) if file.name != FILE]
    if others:
        _log.info("the network of pods is that of another program", file=str(others[0]))
    return not others


async def ensure_bridge(pod_range: str) -> None:
    """Create the bridge of pods, and let the kernel forward their packets. Raises `Unavailable`."""
    _turn_on(_FORWARDING)
    network = ipaddress.ip_network(pod_range)
    if not any(name == BRIDGE for _, name in socket.if_nameindex()):
        # A bridge without a hardware address of its own changes it with each pod.
        hardware = ":".join(f"{byte:02x}" for byte in (2, *network.network_address.packed, 1))
        await run_program("ip", "link", "add", BRIDGE, "address", hardware, "type", "bridge")
    if {pod_range, str(SERVICE_NETWORK)} <= await _routes_to_bridge():
        return
    gateway = network.network_address + 1
    lines = (
        f"link set {BRIDGE} up\n"
        f"address replace {gateway}/{network.prefixlen} dev {BRIDGE}\n"
        # Connections of the machine itself to Services need a way before nftables sees them.
        f"route replace {SERVICE_NETWORK} dev {BRIDGE}\n"
    )
    await run_program("ip", "-batch", "-", text=lines)
    if pod_range not in await _routes_to_bridge():  # Only a new address brings its route.
        await run_program("ip", "route", "append", pod_range, "dev", BRIDGE)


async def _routes_to_bridge() -> set[str]:
    listing = await run_program("ip", "-json", "-4", "route", "show", "dev", BRIDGE)
    return {route["dst"] for route in json.loads(listing)}


async def ensure_ports(known: Collection[str]) -> set[str]:
    """Return the bridge's ports, after attaching the known ones that still exist.

    Pods lose their connection when another program deletes the bridge. Raises `Unavailable`.
    """
    listing = await run_program("ip", "-json", "-brief", "link", "show", "master", BRIDGE)
    attached = {link["ifname"] for link in json.loads(listing) if link}
    detached = {name for _, name in socket.if_nameindex() if name in known} - attached
    if detached:
        lines = "".join(
            f"link set {name} master {BRIDGE}\nlink set {name} type bridge_slave hairpin on\n"
            for name in detached
        )
        with suppress(Unavailable):  # A pod can end at this moment.
            await run_program("ip", "-force", "-batch", "-", text=lines)
    return attached | detached


async def ensure_bridge_filter() -> None:
    """Let rules see the packets between pods of this machine. Raises `Unavailable`."""
    if not _BRIDGE_FILTER.exists():
        await run_program("modprobe", "br_netfilter")
    _turn_on(_BRIDGE_FILTER)
    if _BRIDGE_FILTER_6.exists():
        _turn_on(_BRIDGE_FILTER_6)


async def ensure_masquerade(pod_range: str, *, is_known: bool) -> None:
    """Let pods reach what is outside of the cluster. Raises `Unavailable`.

    Unless the rule `is_known`, it is replaced: it can be that of a former range.
    """
    if not (is_known and await has_rules("decube_pods", "out")):
        await commit([_way_out(pod_range)])


def ensure_configuration(pod_range: str, directory: Path, addresses: Path) -> None:
    """Write the CNI configuration for the container runtime. Raises `Unavailable`.

    `addresses` is the directory in which the plugin keeps those that are in use.
    """
    file = directory / FILE
    content = json.dumps(_configuration(pod_range, addresses), indent=2).encode() + b"\n"
    try:
        if not file.exists() or file.read_bytes() != content:
            directory.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
    except OSError as error:
        raise Unavailable(f"cannot write {file}: {system_reason(error)}") from error


def _turn_on(switch: Path) -> None:
    try:
        if switch.read_text().strip() != "1":
            switch.write_text("1")
    except OSError as error:
        raise Unavailable(f"cannot set {switch}: {system_reason(error)}") from error


def _configurations(directory: Path) -> list[Path]:
    """Return the files that the container runtime considers, the first of which counts."""
    suffixes = (".conf", ".conflist", ".json")
    return sorted(file for file in directory.glob("*") if file.suffix in suffixes)


def _way_out(pod_range: str) -> str:
    """Return the rules by which pods reach what is outside of the cluster."""
    return f"""\
{WAY_OUT_REMOVAL}table ip decube_pods {{
  chain out {{
    type nat hook postrouting priority srcnat + 1;
    ip saddr {pod_range} ip daddr != {{ {POD_NETWORK}, {SERVICE_NETWORK} }} masquerade fully-random;
  }}
}}
"""


def _configuration(pod_range: str, addresses: Path) -> dict[str, object]:
    """Return the configuration for the CNI plugins."""
    management = {
        "type": "host-local",
        "dataDir": str(addresses),
        "ranges": [[{"subnet": pod_range}]],
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    bridge = {
        "type": "bridge",
        "bridge": BRIDGE,
        "isGateway": True,
        "hairpinMode": True,
        "ipam": management,
    }
    ports = {"type": "portmap", "capabilities": {"portMappings": True}}
    return {"cniVersion": "0.4.0", "name": "decube", "plugins": [bridge, ports]}
