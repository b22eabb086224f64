"""Which endpoints answer for a port of a Service, on one node."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.parts.orchestrator.model.metadata import Object


class Backends(NamedTuple):
    """Endpoints, like `10.244.1.2 . 8080`: of the whole cluster, and of this node."""

    everywhere: tuple[str, ...]
    here: tuple[str, ...]


def backends_of(port: Object, slices: Collection[Object], node: str) -> Backends:
    """Return the ready endpoints, or if there is none, those that end but still serve."""
    ready: dict[str, bool] = {}
    ending: dict[str, bool] = {}
    for part in slices:
        if not (number := _number(port, part)):
            continue
        end = f" . {number}"
        for endpoint in part.get("endpoints") or ():
            conditions = endpoint.get("conditions")
            if not conditions or conditions.get("ready") is not False:
                chosen = ready
            elif conditions.get("terminating") and conditions.get("serving") is not False:
                chosen = ending
            else:
                continue
            chosen[endpoint["addresses"][0] + end] = endpoint.get("nodeName") == node
    return Backends(tuple(ready or ending), _here(ready) or _here(ending))


def _here(endpoints: dict[str, bool]) -> tuple[str, ...]:
    # Few Services have endpoints on one of many nodes.
    if True not in endpoints.values():
        return ()
    return tuple([name for name, is_here in endpoints.items() if is_here])


def _number(port: Object, part: Object) -> int:
    """Return the number that a port of a Service has in a slice; 0: the slice lacks it."""
    name, protocol = port.get("name") or "", port.get("protocol", "TCP")
    for one in part.get("ports") or ():
        if (one.get("name") or "") == name and one.get("protocol", "TCP") == protocol:
            return one.get("port") or 0
    return 0
