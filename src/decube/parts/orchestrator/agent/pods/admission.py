"""Whether a node takes a new pod. A refused pod fails with the reason that a kubelet gives.

The scheduler has found room for the pods that it binds, so only the requests of pods that name
their node themselves are checked. A pod that has begun here is never refused, nor is a static one.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.parts.orchestrator.model.pods import is_scheduled
from decube.parts.orchestrator.model.resource_lists import (
    add_resources,
    parse_resources,
    pod_requests,
)
from decube.parts.orchestrator.model.sysctls import SAFE_SYSCTLS_SINCE

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.model.resource_lists import ResourceList

_CRITICAL: Final = 2_000_000_000
"""The node does not work without pods of this priority. A kubelet also takes them when full."""
_SHORT: Final = (
    "Pod was rejected: Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}"
)
_SWAPPED: Final = str.maketrans("./", "/.")


class Refusal(NamedTuple):
    """Why a pod fails without a start."""

    reason: str
    message: str


class Admission(NamedTuple):
    """The rules of a node. `sysctls` are the allowed unsafe ones; a name can end with `*`."""

    sysctls: tuple[str, ...]
    allocatable: Callable[[], Mapping[str, str]]

    def refusal_of(self, pod: Object, others: Iterable[Object]) -> Refusal | None:
        """Return why a pod may not start next to the others that have room here."""
        for setting in pod["spec"].get("securityContext", {}).get("sysctls", ()):
            if not self._is_allowed(_dotted(setting["name"])):
                text = f'Pod was rejected: forbidden sysctl: "{setting["name"]}" not allowlisted'
                return Refusal("SysctlForbidden", text)
        if is_scheduled(pod) or pod["spec"].get("priority", 0) >= _CRITICAL:
            return None
        return self._shortage(_requests_of(pod), [_requests_of(one) for one in others])

    def _is_allowed(self, name: str) -> bool:
        return name in SAFE_SYSCTLS_SINCE or any(
            name.startswith(one[:-1]) if one.endswith("*") else name == one
            for one in map(_dotted, self.sysctls)
        )

    def _shortage(self, wanted: ResourceList, others: list[ResourceList]) -> Refusal | None:
        """Return the first resource that is short. Those that the node does not list are free."""
        allocatable = parse_resources(self.allocatable())
        for name in sorted(wanted.keys() & allocatable.keys()):
            requested, capacity = wanted[name], allocatable[name]
            used = capacity._replace(nano=sum(one[name].nano for one in others if name in one))
            if requested.nano and requested.nano + used.nano > capacity.nano:
                numbers = (
                    one.milli if name == "cpu" else one.value for one in (requested, used, capacity)
                )
                return Refusal(f"OutOf{name}", _SHORT.format(name, *numbers))
        return None


def _requests_of(pod: Object) -> ResourceList:
    return add_resources(pod_requests(pod["spec"]), parse_resources({"pods": "1"}))


def _dotted(name: str) -> str:
    """Return `net.ipv4.tcp_rmem` for `net/ipv4/tcp_rmem`."""
    return name.translate(_SWAPPED) if re.match(r"[^./]*/", name) else name
