"""The problems of an external etcd or PostgreSQL: it serves no reads, or it has lost writes.

A loss is no reason for `/health`, because the server works, and probes would take all servers out.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.config.store_addresses import store_addresses
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied, Unavailable
from decube.model.problems import Problem
from decube.model.timestamps import rfc3339
from decube.store.revisions import read_current_revision
from decube.store.types import USER_REJECTED

if TYPE_CHECKING:
    from decube.daemon.recovery.etcd_timeline import EtcdTimeline
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_RESPONSE_S_MAX: Final = 1.5
"""Less than a request waits for its sources, so that the first response has the problem."""
_LOSS_LISTED_TIME: Final = timedelta(days=1)
_UNREACHABLE: Final = (
    "is unreachable, overloaded or without a quorum",
    "run `etcdctl endpoint health` on this server's machine",
)
_REJECTED: Final = (
    "does not accept the user of this server",
    "check store.username and store.password, and the user's roles with `etcdctl user get`",
)
_POSTGRES_OUTAGE: Final = (
    "is unreachable or overloaded, or has gone back in time",
    "this server's log has the cause; see `decube manual postgresql#failures`",
)
_EMPTIED_STEP: Final = (
    "restore a backup from before that time: "
    "see `decube manual snapshots#etcd-was-emptied-or-restored`;"
    " if it was intended, restart this server"
)
_RESTORED_STEP: Final = (
    "decide on the runs of `decube jobs runs --state in_doubt`, check `decube access tokens list`, "
    "and repeat the changes since the backup"
)


async def find_etcd_problems(node: NodeState, etcd: Store, timeline: EtcdTimeline) -> list[Problem]:
    """Return an outage of etcd, and a loss of its data within the last day."""
    problem = partial(Problem, kind="Server", resource="nodeinfo", name=node.node_info().node_id)
    subject = f"etcd at {', '.join(node.settings.store.endpoints)}"
    is_postgres = node.settings.store.uses_postgres
    if is_postgres:
        subject = f"PostgreSQL at {', '.join(map(str, store_addresses(node.settings))) or 'socket'}"
    problems = []
    if outage := await _find_outage(etcd):
        cause, next_step = _POSTGRES_OUTAGE if is_postgres else outage
        problems.append(
            problem(
                severity="error",
                reason="StoreUnavailable",
                message=f"{subject} {cause}",
                next_step=next_step,
            )
        )
    oldest = rfc3339(SystemClock().now() - _LOSS_LISTED_TIME)
    if (since := timeline.emptied_at) > oldest:
        problems.append(
            problem(
                severity="error",
                reason="StoreEmptied",
                message=f"{subject} has lost data: it was found emptied or replaced at {since}",
                next_step=_EMPTIED_STEP,
                since=since,
            )
        )
    if (since := timeline.restored_at) > oldest:
        problems.append(
            problem(
                severity="warning",
                reason="StoreRestored",
                message=f"{subject} was restored at {since}: the writes after its backup are lost",
                next_step=_RESTORED_STEP,
                since=since,
            )
        )
    return problems


async def _find_outage(etcd: Store) -> tuple[str, str] | None:
    """Return why etcd serves no reads and the next step, or None if it does."""
    try:
        async with asyncio.timeout(_RESPONSE_S_MAX):
            await read_current_revision(etcd)
    except TimeoutError:
        return _UNREACHABLE
    except Denied:
        return _REJECTED
    except Unavailable as error:
        return _REJECTED if error.details.get("reason") == USER_REJECTED else _UNREACHABLE
    return None
