"""The ranges from which Services get addresses and node ports, and pods their addresses.

Users choose from the lower part of a range, so numbers are taken there only when the rest is full.
"""

from __future__ import annotations

import ipaddress
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container


class NumberRange(NamedTuple):
    """Numbers from `first`. The first ones, `reserved_count`, are for users.

    `title` is what messages call one, and `fault` is the message for one outside of the range.
    """

    name: str
    first: int
    size: int
    reserved_count: int
    title: str
    fault: str
    is_of_addresses: bool = False

    def text(self, number: int) -> str:
        """Return a number as it is in keys and Services."""
        return str(ipaddress.IPv4Address(number)) if self.is_of_addresses else str(number)

    def key(self, text: str | int) -> str:
        """Return the name of the reservation of a number."""
        return f"{self.name}/{text}"

    def has(self, text: str | int) -> bool:
        """Return whether a number is in the range."""
        try:
            number = int(ipaddress.IPv4Address(text)) if self.is_of_addresses else int(text)
        except ValueError:
            return False
        return self.first <= number < self.first + self.size

    def free(self, start: int, taken: Container[str]) -> str | None:
        """Return the first free number from a place on, and then from the beginning."""
        upper = self.size - self.reserved_count
        begin = self.reserved_count + start % upper
        places = chain(
            range(begin, self.size),
            range(self.reserved_count, begin),
            range(self.reserved_count),
        )
        numbers = (self.text(self.first + place) for place in places)
        return next((text for text in numbers if self.key(text) not in taken), None)


NETWORK: Final = ipaddress.IPv4Network("10.96.0.0/12")
POD_NETWORK: Final = ipaddress.IPv4Network("10.240.0.0/12")
ADDRESSES: Final = NumberRange(
    name="cluster-ips",
    first=int(NETWORK.network_address) + 1,
    size=NETWORK.num_addresses - 2,
    reserved_count=255,
    title="IP",
    fault="the provided network does not match the current range",
    is_of_addresses=True,
)
"""Without the address of the network, and that for all."""
PORTS: Final = NumberRange(
    name="node-ports",
    first=30000,
    size=2768,
    reserved_count=86,
    title="port",
    fault="provided port is not in the valid range. The range of valid ports is 30000-32767",
)
API_ADDRESS: Final = ADDRESSES.text(ADDRESSES.first)
"""The address of the Service `kubernetes`."""
DNS_ADDRESS: Final = ADDRESSES.text(ADDRESSES.first + 9)
"""The address of the Service `kube-dns`."""


# MERGED Labels by which the control plane and the programs on nodes find objects.

SERVICE_NAME: Final = "kubernetes.io/service-name"
"""The Service of an EndpointSlice."""
