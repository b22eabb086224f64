"""Terminates streams, also idle ones, whose user has lost the credential or the permission.

One task revalidates all streams of a listener twice a second. Streams are grouped by credential, so
a round costs one authentication for each credential, however many watches it has:

    authenticate the group  ->  rejected:        end all its streams
                            ->  another result:  authorize each of its streams again
                            ->  the same result: authorize only the new ones

A round has room for 1,000 nodes. In a larger cluster they take turns, and other users do not wait.

A server that cannot check permissions does not learn of revocations either. Its streams survive a
short interruption, and then end as well.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.kit.errors import DecubeError, Denied, Exhausted, Internal, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator

    from decube.kit.clock import Clock

INTERVAL_S: Final = 0.5
"""Together with the propagation of a change to all servers, less than a second."""
UNCHECKED_S_MAX: Final = 5.0
_NODES_PER_ROUND: Final = 1000
"""Checking 5,000 in each round took a third of an idle server's time."""
_WORKERS_MAX: Final = 16
"""Authentications can wait: a standby asks its primary, and a cache miss reads the store."""
_CHECKS_PER_YIELD: Final = 200
_REJECTIONS: Final = (Denied, Exhausted, Unauthenticated)
_log = structlog.get_logger("decube.access")


class Permit(NamedTuple):
    """The callbacks that authenticate and authorize a running stream again.

    Permits with equal `credential` share one call of `authenticate`. It returns a value that
    changes whenever the result of `authorize` can change, such as the version of the roles.
    """

    credential: Hashable
    authenticate: Callable[[], Awaitable[object]]
    authorize: Callable[[], None] = lambda: None
    is_of_node: bool = False


Revocation = asyncio.Future[DecubeError]
"""A future that resolves to the error with which a stream must end."""


@dataclass(slots=True)
class _CredentialStreams:
    """The open streams of one credential. `due` has those that await reauthorization."""

    permits: dict[Revocation, Permit] = field(default_factory=dict)
    due: dict[Revocation, float] = field(default_factory=dict)
    version: object = None
    is_being_checked: bool = False


class OpenStreams:
    """The open streams of a listener. `run` periodically checks that they are still authorized."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._groups: dict[Hashable, _CredentialStreams] = {}
        self._node_groups: dict[Hashable, _CredentialStreams] = {}
        """The groups of nodes, which are not in `_groups`, in the order of their turns."""
        self._has_streams = asyncio.Event()
        self._checks = 0

    def add(self, permit: Permit) -> Revocation:
        """Keep reauthorizing a stream until the returned future is done. Cancel it at the end."""
        revocation: Revocation = asyncio.get_running_loop().create_future()
        groups = self._node_groups if permit.is_of_node else self._groups
        if (group := groups.get(permit.credential)) is None:
            group = groups[permit.credential] = _CredentialStreams()
        group.permits[revocation] = permit
        group.due[revocation] = self._clock.monotonic_s()
        revocation.add_done_callback(lambda _: self._remove_stream(permit, revocation))
        self._has_streams.set()
        return revocation

    def _remove_stream(self, permit: Permit, revocation: Revocation) -> None:
        groups = self._node_groups if permit.is_of_node else self._groups
        group = groups[permit.credential]
        del group.permits[revocation]
        group.due.pop(revocation, None)
        if not group.permits:
            del groups[permit.credential]
        if not self._groups and not self._node_groups:
            self._has_streams.clear()

    async def run(self) -> None:
        """Reauthorize all streams at each interval. A slow check does not delay the next round."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._has_streams.wait()
                await self._clock.sleep(INTERVAL_S)
                due = [*self._groups.values(), *self._take_turn_of_nodes()]
                groups = iter(due)
                for _ in range(min(len(due), _WORKERS_MAX)):
                    tasks.create_task(self._revalidate_all_streams(groups), name="open-streams")

    def _take_turn_of_nodes(self) -> Iterable[_CredentialStreams]:
        """Return the groups of the nodes that have waited longest, and move them to the end."""
        groups = self._node_groups
        turn = {key: groups.pop(key) for key in list(islice(groups, _NODES_PER_ROUND))}
        groups.update(turn)
        return turn.values()

    async def _revalidate_all_streams(self, groups: Iterator[_CredentialStreams]) -> None:
        for group in groups:
            if group.is_being_checked or not group.permits:
                continue
            group.is_being_checked = True
            try:
                await self._revalidate_streams(group)
            except Exception:  # noqa: BLE001 - one bug must not end all checks
                _log.exception("cannot revalidate a stream")
                for revocation in group.permits:
                    _revoke_stream(revocation, Internal("internal error: see the server's log"))
            group.is_being_checked = False
            await self._yield_periodically()

    async def _revalidate_streams(self, group: _CredentialStreams) -> None:
        try:
            version = await next(iter(group.permits.values())).authenticate()
        except DecubeError as error:
            self._mark_all_for_revalidation(group)
            for revocation in group.permits:
                self._fail(group, revocation, error)
            return
        if version != group.version:
            group.version = version
            self._mark_all_for_revalidation(group)
        for revocation in list(group.due):
            if revocation.done():
                continue
            try:
                group.permits[revocation].authorize()
                del group.due[revocation]
            except DecubeError as error:
                self._fail(group, revocation, error)
            await self._yield_periodically()

    def _mark_all_for_revalidation(self, group: _CredentialStreams) -> None:
        group.due = dict.fromkeys(group.permits, self._clock.monotonic_s()) | group.due

    def _fail(self, group: _CredentialStreams, revocation: Revocation, error: DecubeError) -> None:
        unchecked_s = self._clock.monotonic_s() - group.due[revocation]
        if isinstance(error, _REJECTIONS) or unchecked_s >= UNCHECKED_S_MAX:
            _revoke_stream(revocation, error)

    async def _yield_periodically(self) -> None:
        """Limit the checks of all workers in a loop iteration, so that requests can proceed."""
        self._checks += 1
        if self._checks == _CHECKS_PER_YIELD:
            asyncio.get_running_loop().call_soon(self._reset_checks)
        if self._checks >= _CHECKS_PER_YIELD:
            await asyncio.sleep(0)

    def _reset_checks(self) -> None:
        self._checks = 0


def _revoke_stream(revocation: Revocation, reason: DecubeError) -> None:
    if not revocation.done():
        revocation.set_result(reason)
