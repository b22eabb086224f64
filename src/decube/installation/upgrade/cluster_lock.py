"""A lease that lets only one server of a cluster upgrade at a time: two would end the quorum."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.client.routes import LEASES
from decube.kit.errors import AlreadyExists, Conflict, DecubeError
from decube.model.lease_ttl import TTL_S_MAX

if TYPE_CHECKING:
    from decube.installation.local_server import LocalServer

_NAME: Final = "decube-upgrade"
_TTL_S_MIN: Final = 600
_RELEASE_TRIES: Final = 3
_RELEASE_TIMEOUT_S: Final = 10.0


def acquire(server: LocalServer, holder: str, duration_s: float) -> None:
    """Take the lease, which ends by itself if this machine dies. Raises `Conflict`."""
    ttl_s = min(max(int(duration_s), _TTL_S_MIN), TTL_S_MAX)
    try:
        server.client().call(
            "POST", LEASES, body={"name": _NAME, "holder": holder, "ttl_seconds": ttl_s}
        )
    except (AlreadyExists, Conflict) as error:
        other, until = error.details.get("holder"), error.details.get("expires_at")
        raise Conflict(
            f"the server {other} is being upgraded",
            hint=f"wait for it; if that machine is gone, its turn ends at {until}",
        ) from error


def release(server: LocalServer, holder: str) -> str:
    """Give up the lease if this machine has it. Return why that has failed, or "".

    After a failure it expires instead. A server that has just restarted can be slow.
    """
    problem = ""
    for _ in range(_RELEASE_TRIES):
        try:
            client = server.client(_RELEASE_TIMEOUT_S)
            listed = client.call("GET", LEASES, query={"name": _NAME, "holder": holder})
            for lease in listed["leases"]:
                client.call("DELETE", f"{LEASES}/{lease['id']}")
        except DecubeError as error:
            problem = error.message
        else:
            return ""
    return problem
