"""Makes Docker's DNS address, 127.0.0.11, lead to the cluster's DNS inside a pod.

Rules in the pod's network namespace do that, as under Docker. They need no running agent, and a
name server in the pod can still listen on port 53.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from decube.agent.runtime.pod_namespace import load_rules, run_in_pod_network
from decube.kit.net.ip_families import IPV4
from decube.kube.nftables_syntax import nft_delete_table_script

_TABLE_NAME: Final = "decube_resolver"
_ROUTE_LOOPBACK: Final = Path("/proc/sys/net/ipv4/conf/all/route_localnet")


async def redirect_docker_resolver(sandbox_pid: int, pod_ip: str, dns_ip: str) -> None:
    """Load the rules of a pod with IPv4 addresses. Idempotent. Raises `Unavailable`."""

    def load() -> None:
        load_rules(_script(pod_ip, dns_ip))
        _ROUTE_LOOPBACK.write_text("1")

    await run_in_pod_network(sandbox_pid, pod_ip, load)


def _script(pod_ip: str, dns_ip: str) -> str:
    """`route_localnet` would open the pod's loopback ports to others, which `arriving` prevents."""
    return f"""{nft_delete_table_script(IPV4, _TABLE_NAME)}table ip {_TABLE_NAME} {{
  chain own {{
    type nat hook output priority -100;
    ip daddr 127.0.0.11 udp dport 53 dnat to {dns_ip}
    ip daddr 127.0.0.11 tcp dport 53 dnat to {dns_ip}
  }}
  chain leaving {{
    type nat hook postrouting priority 100;
    ip saddr 127.0.0.0/8 ip daddr {dns_ip} snat to {pod_ip}
  }}
  chain arriving {{
    type filter hook prerouting priority -300;
    iifname != "lo" ip daddr 127.0.0.0/8 drop
    iifname != "lo" ip saddr 127.0.0.0/8 drop
  }}
}}
"""
