"""Rate-limits addresses with many failed authentications.

Each address may fail `FAILURES_MAX` times, and once more every `FORGIVE_S`. Above that, a failure
is `Exhausted` with the time to wait, and causes no reads or reviews. Callers check known
credentials first, so that they work from any address: many users can share one behind NAT or a
proxy. The limit protects the server's time and its logs; secrets are too long to be guessed.
"""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kit.clock import Clock

FAILURES_MAX: Final = 10
FORGIVE_S: Final = 6.0
ADDRESSES_MAX: Final = 10_000
"""Remembered addresses; above that, the ones that failed first are forgotten."""
_IPV6_PREFIX: Final = 64
"""A customer of a provider usually has this many bits to choose an address."""


class FailureLimiter:
    """A leaky bucket of failed authentications per address, stored as the time it is empty."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._forgiven_s: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._forgiven_s)

    def count(self, address: str) -> None:
        """Count a failed authentication from an address."""
        network = _client_network(address)
        now_s = self._clock.monotonic_s()
        begin_s = max(self._forgiven_s.pop(network, now_s), now_s)
        # The wait does not grow further, so that a client that stops failing soon recovers.
        most_s = now_s + (FAILURES_MAX + 1) * FORGIVE_S
        self._forgiven_s[network] = min(begin_s + FORGIVE_S, most_s)
        if len(self._forgiven_s) > ADDRESSES_MAX:
            del self._forgiven_s[next(iter(self._forgiven_s))]

    def wait_s(self, address: str) -> float:
        """Return the seconds for which an address is still throttled; 0 if it is not."""
        if not self._forgiven_s:
            return 0.0
        forgiven_s = self._forgiven_s.get(_client_network(address), 0.0)
        return max(0.0, forgiven_s - self._clock.monotonic_s() - FAILURES_MAX * FORGIVE_S)


def _client_network(address: str) -> str:
    """Return the address, or for IPv6 its /64 network, which identifies one client."""
    if ":" not in address:
        return address
    try:
        ip = ipaddress.IPv6Address(address.partition("%")[0])
    except ValueError:
        return address
    if ip.ipv4_mapped is not None:
        return str(ip.ipv4_mapped)
    return str(ipaddress.IPv6Network((int(ip), _IPV6_PREFIX), strict=False).network_address)
