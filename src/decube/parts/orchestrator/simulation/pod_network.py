"""The addresses of the pods on simulated nodes. No two pods have the same one at a time."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.simulation.nodes import PODS_MAX, pod_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object, ObjectKey


class Addresses:
    """Addresses by the key of a pod."""

    def __init__(self) -> None:
        self._used: dict[int, dict[ObjectKey, int]] = {}
        self._latest: dict[int, int] = {}

    def of(self, node: int, pod: ObjectKey) -> str:
        """Return the address of a pod on a node, a new one if it has none.

        An address is used again as late as possible. More pods than addresses share the last one.
        """
        used = self._used.setdefault(node, {})
        if pod not in used:
            taken, latest = set(used.values()), self._latest.get(node, 0)
            order = [*range(latest + 1, PODS_MAX + 1), *range(1, latest + 1)]
            used[pod] = next((number for number in order if number not in taken), PODS_MAX)
            self._latest[node] = used[pod]
        return f"{pod_range(node)}.{used[pod]}"

    def note(self, node: int, pod: ObjectKey, address: str) -> None:
        """Note the address that a pod has from before."""
        start, _, last = address.rpartition(".")
        if start == pod_range(node):
            self._used.setdefault(node, {}).setdefault(pod, int(last))

    def release(self, node: int, pod: ObjectKey) -> None:
        """Forget a pod."""
        self._used.get(node, {}).pop(pod, None)


# MERGED The ports of simulated nodes that pods use.
# MERGED
# MERGED The scheduler avoids conflicts, but pods that name their node do not ask it. Like a kubelet, a node
# MERGED refuses them.

_ALL: Final = "0.0.0.0"  # noqa: S104 - in a comparison
_Port = tuple[int, str, int]

REFUSED: Final[dict[str, Any]] = {
    "phase": "Failed",
    "reason": "NodePorts",
    "message": "Pod was rejected: Predicate NodePorts failed: "
    "node(s) didn't have free ports for the requested pod ports",
}


class HostPorts:
    """Pods by the ports that they have, with the address of each port."""

    def __init__(self) -> None:
        self._users: dict[_Port, dict[ObjectKey, str]] = defaultdict(dict)
        self._ports: dict[ObjectKey, list[_Port]] = {}

    def claim(self, node: int, key: ObjectKey, pod: Object) -> bool:
        """Give a pod its ports, and return whether no other one has them."""
        if key in self._ports:
            return True
        wanted = dict(_ports(node, pod))
        for port, address in wanted.items():
            used = self._users[port].values() if port in self._users else ()
            if any(address == other or _ALL in (address, other) for other in used):
                return False
        for port, address in wanted.items():
            self._users[port][key] = address
        if wanted:
            self._ports[key] = list(wanted)
        return True

    def release(self, key: ObjectKey) -> None:
        """Forget a pod that has ended."""
        for port in self._ports.pop(key, ()):
            del self._users[port][key]
            if not self._users[port]:
                del self._users[port]


def _ports(node: int, pod: Object) -> Iterator[tuple[_Port, str]]:
    for container in pod["spec"]["containers"]:
        for port in container.get("ports", ()):
            if port.get("hostPort"):
                number = (node, port.get("protocol", "TCP"), port["hostPort"])
                yield number, port.get("hostIP") or _ALL
