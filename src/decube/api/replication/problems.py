"""The problems of a replicated store, as one of its servers sees them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.model.replication import ReplicationState

_LAG_S_MAX: Final = 30
_problem: Final = partial(
    Problem,
    kind="Replica",
    resource="replication",
    next_step="`decube replication status` shows all peers; see `decube manual replication`",
)


def find_replication_problems(state: ReplicationState, server: str) -> Iterator[Problem]:
    """Yield the problems of the server with this name, and on a primary those of its standbys."""
    own = partial(_problem, name=server)
    if state.conflict:
        yield own(severity="error", reason="Conflict", message=state.conflict)
    if not state.has_copy:
        message = f"this standby could not take over: {state.missing}"
        yield own(severity="warning", reason="IncompleteCopy", message=message)
    if state.role == "standby" and not (state.primary and state.primary.connected):
        message = "this standby is not connected to a primary"
        yield own(severity="error", reason="NoPrimary", message=message)
    for file in state.tails:
        yield own(
            severity="warning",
            reason="UnreplicatedWrites",
            message=f"writes that the new primary did not have are saved in {file}",
            next_step=f"`decube store dump-log --file {file}` shows them: reapply those that you "
            "need, then delete the file",
        )
    for peer in state.peers if state.role == "primary" else ():
        name = peer.node_id or peer.address
        warning = partial(_problem, name=name, severity="warning")
        if not peer.connected:
            message = ": ".join(filter(None, (f"the standby {name} is not connected", peer.error)))
            yield warning(reason="Disconnected", message=message)
        elif peer.lag_seconds > _LAG_S_MAX:
            message = f"the standby {name} lags by {peer.lag_seconds:.0f} s"
            yield warning(reason="Lagging", message=message)
