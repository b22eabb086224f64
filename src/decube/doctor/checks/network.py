"""Checks of the network: other servers' ports, overlaps, forwarding, firewalls and proxies."""

from __future__ import annotations

import asyncio
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.agent.cluster_networks import read_saved_network_config
from decube.agent.network.cni_choice import read_cni_choice
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.firewall.controller import (
    find_chains_blocking_pods,
    read_host_firewall_state,
)
from decube.agent.network.firewall.ports import Port, find_blocked_ports
from decube.agent.network.firewall.traffic import AllowedPodTraffic
from decube.agent.network.overlaps import read_host_subnets
from decube.agent.network.pod_network import find_disabled_required_sysctls
from decube.client.responses import failure_reason
from decube.config.clusters import GOSSIP_PORT_OFFSET, PEER_PORT
from decube.config.store_addresses import store_addresses
from decube.cri.containerd_paths import locate_containerd
from decube.doctor.findings import Check, Result, join_names, ok_unless
from decube.installation.checks import check_networks
from decube.installation.components import load_failover_config
from decube.kit.errors import DecubeError
from decube.kit.net.addresses import Address, parse_address
from decube.kit.net.ip_families import ip_family_of
from decube.kit.net.local_addresses import default_route_host
from decube.kit.net.proxies import proxy_url_for
from decube.kit.text import count_of
from decube.model.free_networks import choose_free_networks

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.config.settings import Settings
    from decube.doctor.target import Target
    from decube.model.cluster_networks import ClusterNetworks

_CONNECT_TIMEOUT_S: Final = 3.0
_CONNECTIONS_MAX: Final = 32


def server_urls(target: Target) -> dict[str, str]:
    """Return a public route of each server that this machine depends on, by the server's name."""
    if target.api is not None:
        with suppress(DecubeError):  # `cluster/store` reports it.
            return {name: f"{url}/health" for name, url in target.api.other_servers().items()}
    if target.server_urls:
        return {urlsplit(url).netloc: f"{url}/health" for url in target.server_urls}
    return {str(address): f"https://{address}/readyz" for address in _api_servers(target)}


def _api_servers(target: Target) -> list[Address]:
    """Return the addresses of the Kubernetes API that the agent knows."""
    if target.agent_kubeconfig is None:
        return []
    failover = load_failover_config(target.agent_kubeconfig).destination.failover
    return [Address(*server) for server in failover.all()] if failover else []


def _needed_ports(target: Target) -> dict[Address, str]:
    """Return the addresses on other servers that this machine connects to, with their purpose."""
    ports = dict.fromkeys(_api_servers(target), "Kubernetes API")
    if target.api is not None or target.server_urls:
        ports |= {_address_of(url): "REST API" for url in server_urls(target).values()}
    cluster = None
    with suppress(DecubeError):  # `cluster/store` reports it.
        cluster = target.server.cluster() if target.server else None
    if cluster is not None:
        for machine in cluster.machines:
            if machine.name != cluster.machine and machine.peer_url:
                peer = _address_of(machine.peer_url)
                ports[peer] = "etcd peers"
                ports[Address(peer.host, peer.port + GOSSIP_PORT_OFFSET)] = "gossip"
                if machine.client_url:
                    ports[_address_of(machine.client_url)] = "etcd clients"
    if target.settings is not None:
        peers = target.settings.node.peer_addresses
        ports = dict.fromkeys(peers, "peers") | ports
        ports |= {_address_of(url): "store" for url in target.settings.store.endpoints}
        if target.settings.store.backend == "postgres":
            ports |= _ports_with_postgres(target, target.settings)
    return ports


def _ports_with_postgres(target: Target, settings: Settings) -> dict[Address, str]:
    """Return the database, unless some of its hosts may be down, and the servers' etcd ports."""
    hosts = list(store_addresses(settings))
    ports = dict.fromkeys(hosts if len(hosts) == 1 else (), "PostgreSQL")
    with suppress(DecubeError):
        for url in target.api.other_servers().values() if target.api else ():
            ports[Address(_address_of(url).host, settings.node.listen_address.port)] = (
                "etcd clients"
            )
    return ports


def _address_of(url: str) -> Address:
    parts = urlsplit(url if "://" in url else f"//{url}")
    if parts.port is None and parts.scheme:
        return Address(parts.hostname or "", 443 if parts.scheme == "https" else 80)
    return parse_address(parts.netloc)


def check_server_ports(target: Target) -> Iterator[Result]:
    """Connect to each port that this machine needs. One unreachable server of several is a risk."""
    ports = _needed_ports(target)
    with ThreadPoolExecutor(_CONNECTIONS_MAX) as pool:
        failures = dict(zip(ports, pool.map(_connection_failure, ports), strict=True))
    hosts = sorted({address.host for address in ports})
    for host in hosts:
        failed = [address for address in ports if address.host == host and failures[address]]
        if failed:
            named = ", ".join(f"{address.port} ({ports[address]})" for address in failed)
            yield Result(
                "error" if all(failures.values()) else "warning",
                f"cannot connect to {host} on {named}: {failures[failed[0]]}",
                "start that server, or open these TCP ports in the firewalls on the way",
            )
    if ports and not any(failures.values()):
        yield Result("ok", f"connected to {count_of(len(ports), 'port')} of {join_names(hosts)}")


def _connection_failure(address: Address) -> str:
    try:
        socket.create_connection((address.host, address.port), _CONNECT_TIMEOUT_S).close()
    except OSError as error:
        return failure_reason(error)
    return ""


def check_overlaps(target: Target) -> Iterator[Result]:
    """Find networks of this machine that the pod or the Service network would hide."""
    if not _has_own_pod_network(target):
        yield Result("skipped", "a third-party CNI plugin provides the pod network")
        return
    networks = _networks_of(target)
    problems = (
        Result("warning", finding.problem, finding.remedy)
        for finding in check_networks(networks, read_host_subnets())
    )
    fine = f"no local network overlaps {networks.pod_network} or {networks.service_network}"
    yield from ok_unless(problems, fine)


def _has_own_pod_network(target: Target) -> bool:
    data = target.agent_data
    return data is None or read_cni_choice(CniPaths(locate_containerd().cni, data)) == "decube"


def _networks_of(target: Target) -> ClusterNetworks:
    """Return the networks of this machine's cluster, or those that a new one would choose."""
    if target.agent_data:
        return read_saved_network_config(target.agent_data)
    return choose_free_networks({}, [subnet.cidr for subnet in read_host_subnets()])


def check_forwarding(target: Target) -> Iterator[Result]:
    """Check that the kernel forwards and filters the packets of pods."""
    remedy = (
        "the agent turns it on: start the agent, and remove any line in /etc/sysctl.d that turns "
        "it off; `decube agent check` sends real traffic"
    )
    is_own_network = _has_own_pod_network(target)
    disabled = (
        find_disabled_required_sysctls(_networks_of(target).families) if is_own_network else []
    )
    problems = (Result("error", f"{name} is off", remedy) for name in disabled)
    yield from ok_unless(problems, "the kernel forwards the packets of pods")


def check_firewall(target: Target) -> Iterator[Result]:
    """Find firewalls that drop the traffic of pods, and that the agent cannot open."""
    if os.geteuid() != 0:
        yield Result("skipped", "only root can inspect the firewall")
        return
    if not _has_own_pod_network(target):
        yield Result("skipped", "a third-party CNI plugin provides the pod network")
        return
    traffic = AllowedPodTraffic(_networks_of(target).pod_cidrs)
    closed = asyncio.run(
        find_chains_blocking_pods(asyncio.run(read_host_firewall_state()), traffic)
    )
    problems = (
        Result(
            "error" if target.agent_data else "warning",
            f"{chain.firewall} drops the traffic of pods",
            f"run `{chain.command}`, and add these rules to the firewall's file",
        )
        for chain in closed
        if not chain.is_managed
    )
    fine = "no firewall drops the traffic of pods by default"
    if names := sorted({chain.firewall for chain in closed}):
        fine = f"the agent opens {join_names(names)} for pods; `decube agent check` tries that"
    yield from ok_unless(problems, fine)


def check_own_ports(target: Target) -> Iterator[Result]:
    """Find firewalls of this machine that close the server's ports. The agent never opens those."""
    if target.settings is None or not (ports := _public_ports(target.settings)):
        return
    if os.geteuid() != 0:
        yield Result("skipped", "only root can inspect the firewall")
        return
    host = target.installation.host if target.installation else default_route_host()
    filters = asyncio.run(read_host_firewall_state())
    problems = (
        Result(
            "warning",
            f"{closed.firewall} closes " + ", ".join(f"{at} ({ports[at]})" for at in closed.ports),
            f"if other machines need them, run `{closed.command}`",
        )
        for closed in asyncio.run(find_blocked_ports(filters, list(ports), ip_family_of(host)))
    )
    yield from ok_unless(problems, f"no firewall here closes {', '.join(map(str, ports))}")


def _public_ports(settings: Settings) -> dict[Port, str]:
    """Return the ports on which a server expects other machines, with their purpose."""
    node, api, orchestrator = settings.node, settings.api, settings.orchestrator
    listeners = (
        (orchestrator.enabled, orchestrator.address, "Kubernetes API"),
        (api.rest.enabled, api.rest.address, "REST API"),
        (api.grpc.enabled, api.grpc.address, "gRPC API"),
        (True, node.listen_address, "etcd clients"),
    )
    ports = {
        Port(address.port): purpose
        for is_enabled, address, purpose in listeners
        if is_enabled and address.port and not address.is_loopback
    }
    if settings.store.backend in ("auto", "cluster") and not node.listen_address.is_loopback:
        peers = node.peer_addresses
        own = [address for address in peers if str(address) == settings.cluster.own_address]
        peer = (own or peers)[0].port if peers else PEER_PORT
        gossip = peer + GOSSIP_PORT_OFFSET
        ports |= {Port(peer): "etcd peers", Port(gossip): "gossip", Port(gossip, "udp"): "gossip"}
    return ports


def check_proxy(target: Target) -> Iterator[Result]:
    """Warn if kubectl, curl or containerd would reach the cluster's machines through a proxy."""
    own = target.installation.host if target.installation else default_route_host()
    hosts = sorted({own, *(address.host for address in _needed_ports(target))})
    environments: dict[str, Mapping[str, str]] = {"this shell": os.environ}
    if target.installation is not None:
        environments[str(target.layout.environment)] = target.environment
    problems = (
        Result(
            "warning",
            f"{source} sets a proxy, and NO_PROXY lacks {join_names(proxied)}",
            f"add {','.join(proxied)} to NO_PROXY: kubectl, curl and containerd use the proxy",
        )
        for source, environment in environments.items()
        if (proxied := [host for host in hosts if is_proxied(host, environment)])
    )
    yield from ok_unless(problems, "no proxy is set for the cluster's addresses")


def is_proxied(host: str, environment: Mapping[str, str]) -> bool:
    """Return whether a Go program would reach a host through a proxy."""
    urls = (f"{scheme}://{Address(host, port)}" for scheme, port in (("http", 80), ("https", 443)))
    return any(proxy_url_for(url, environment, like_go=True) for url in urls)


CHECKS: Final = (
    Check("network/servers", check_server_ports),
    Check("network/overlaps", check_overlaps, lambda target: target.may_run_pods),
    Check("network/forwarding", check_forwarding, lambda target: target.agent_data),
    Check("network/firewall", check_firewall, lambda target: target.may_run_pods),
    Check("network/ports", check_own_ports),
    Check("network/proxy", check_proxy),
)
