"""The nftables rules that cut a pod off when its lease ends, whatever its agent does.

They are in the pod's own network namespace. So they apply to every packet, whether it is of an
established connection or passes a Service, a host port or a relay, and a reload of the host's
firewall does not remove them.

A packet must pass two limits. The timeout of the set's elements holds if the wall clock is set
back. The time in the rule holds if `nft` runs late, or if the machine was suspended.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.runtime.pod_namespace import load_rules, run_in_pod_network

if TYPE_CHECKING:
    from decube.kit.clock import Clock

_TABLE: Final = "inet decube_fence"
_TIMEOUT_MS_MIN: Final = 100
"""The kernel would round a very short timeout to 0, which means none."""
_CLOSED: Final = f"""table {_TABLE} {{
  set lease {{ type nf_proto; flags timeout; }}
  chain gate {{
  }}
  chain arriving {{ type filter hook prerouting priority -450; }}
  chain leaving {{ type filter hook postrouting priority 450; }}
}}
flush table {_TABLE}
flush set {_TABLE} lease
add rule {_TABLE} arriving jump gate
add rule {_TABLE} leaving jump gate
add rule {_TABLE} gate drop
"""


class PodNetwork(NamedTuple):
    """A sandbox. That of the simulated runtime has no `pid`, and nothing to cut off."""

    sandbox_id: str
    pid: int
    ip: str


def fence_script(remaining_s: float, unix_s: float) -> str:
    """Return the transaction that opens a fence for some seconds from `unix_s`, or closes it."""
    if remaining_s * 1000 < _TIMEOUT_MS_MIN:
        return _CLOSED
    timeout = f"timeout {int(remaining_s * 1000)}ms"
    is_open = f"meta nfproto @lease meta time < {math.ceil(unix_s + remaining_s)}"
    return f"""{_CLOSED}insert rule {_TABLE} gate {is_open} accept
add element {_TABLE} lease {{ ipv4 {timeout}, ipv6 {timeout} }}
"""


async def set_deadline(network: PodNetwork, deadline_s: float, clock: Clock) -> None:
    """Let a pod use the network until a time of the monotonic clock. Raises `Unavailable`."""

    def load() -> None:
        unix_s = clock.unix_s()  # First, so that a pause between the readings shortens the lease.
        load_rules(fence_script(deadline_s - clock.monotonic_s(), unix_s))

    if network.pid:
        await run_in_pod_network(network.pid, network.ip, load)


async def remove_fence(network: PodNetwork) -> None:
    """Let a pod use the network without a limit. Raises `Unavailable`."""
    script = f"table {_TABLE}\ndelete table {_TABLE}\n"
    if network.pid:
        await run_in_pod_network(network.pid, network.ip, partial(load_rules, script))
