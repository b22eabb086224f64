"""The etcd calls that a manager makes: membership, maintenance and authentication.

Each call addresses one member by its client URL. `first_response` tries several members, because
any of them forwards to the leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.etcd_clusters.etcd_api.gateway import Gateway, GatewayTarget, stream_database
from decube.etcd_clusters.etcd_api.messages import (
    AlarmResponse,
    AuthenticateResponse,
    EtcdResponse,
    MemberAddResponse,
    MemberId,
    MemberListResponse,
    StatusResponse,
    VersionResponse,
)
from decube.kit.errors import Unauthenticated, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence


CALL_S_MAX: Final = 5.0
# A member serves its own status from memory.
STATUS_S_MAX: Final = 2.0
DEFRAGMENT_S_MAX: Final = 15 * 60.0
_IDLE_S_MAX: Final = 60.0


class EtcdUser:
    """The credentials for a cluster that has authentication enabled."""

    def __init__(self, name: str, password: str) -> None:
        self.name = name
        self.password = password


class EtcdGatewayClient:
    """Calls the etcd API of individual members, authenticated as `user` if there is one."""

    def __init__(self, gateway: Gateway, user: EtcdUser | None = None) -> None:
        self._gateway = gateway
        self._user = user
        self._token = ""

    async def call[Result](
        self,
        url: str,
        path: str,
        request: Mapping[str, object],
        response_type: type[Result],
        *,
        timeout_s: float = CALL_S_MAX,
    ) -> Result:
        """Call a route of the JSON gateway. An expired auth token is renewed once."""
        try:
            target = GatewayTarget(url, path, timeout_s, self._token)
            return await self._gateway.call(target, request, response_type)
        except Unauthenticated:
            if self._user is None:
                raise
        await self._fetch_auth_token(url, self._user)
        target = GatewayTarget(url, path, timeout_s, self._token)
        return await self._gateway.call(target, request, response_type)

    async def _fetch_auth_token(self, url: str, user: EtcdUser) -> None:
        request = {"name": user.name, "password": user.password}
        target = GatewayTarget(url, "/v3/auth/authenticate", CALL_S_MAX)
        response = await self._gateway.call(target, request, AuthenticateResponse)
        self._token = response.token

    async def list_members(self, url: str, *, linearizable: bool = True) -> MemberListResponse:
        """List the members. Without quorum, only `linearizable=False` works (since etcd 3.5)."""
        request = {"linearizable": linearizable}
        return await self.call(url, "/v3/cluster/member/list", request, MemberListResponse)

    async def status(self, url: str) -> StatusResponse:
        """Return the status of one member."""
        return await self.call(
            url, "/v3/maintenance/status", {}, StatusResponse, timeout_s=STATUS_S_MAX
        )

    async def versions(self, url: str) -> VersionResponse:
        """Return a member's server, cluster and storage versions."""
        return await self._gateway.call(
            GatewayTarget(url, "/version", STATUS_S_MAX), None, VersionResponse
        )

    async def add_learner(self, url: str, peer_url: str) -> MemberAddResponse:
        """Add a member as a learner, which does not vote until it is promoted."""
        request = {"peerURLs": [peer_url], "isLearner": True}
        return await self.call(url, "/v3/cluster/member/add", request, MemberAddResponse)

    async def promote(self, url: str, member: MemberId) -> MemberListResponse:
        """Promote a learner to a voting member. Raises `Conflict` until it has caught up."""
        request = {"ID": str(member)}
        return await self.call(url, "/v3/cluster/member/promote", request, MemberListResponse)

    async def update(self, url: str, member: MemberId, peer_url: str) -> MemberListResponse:
        """Change the peer URL of a member."""
        request = {"ID": str(member), "peerURLs": [peer_url]}
        return await self.call(url, "/v3/cluster/member/update", request, MemberListResponse)

    async def remove(self, url: str, member: MemberId) -> MemberListResponse:
        """Remove a member. Its etcd exits, and its data can never be used again."""
        request = {"ID": str(member)}
        return await self.call(url, "/v3/cluster/member/remove", request, MemberListResponse)

    async def alarms(self, url: str) -> AlarmResponse:
        """Return the alarms of all members."""
        return await self.call(url, "/v3/maintenance/alarm", {"action": "GET"}, AlarmResponse)

    async def disarm(self, url: str, member: MemberId, alarm: str) -> None:
        """Deactivate an alarm of a member."""
        request = {"action": "DEACTIVATE", "memberID": str(member), "alarm": alarm}
        await self.call(url, "/v3/maintenance/alarm", request, AlarmResponse)

    async def defragment(self, url: str) -> None:
        """Defragment a member's database. The member blocks until that is done."""
        await self.call(
            url, "/v3/maintenance/defragment", {}, EtcdResponse, timeout_s=DEFRAGMENT_S_MAX
        )

    async def compact(self, url: str, revision: int) -> None:
        """Compact the key history up to a revision."""
        request = {"revision": str(revision), "physical": True}
        await self.call(url, "/v3/kv/compaction", request, EtcdResponse, timeout_s=_IDLE_S_MAX)

    async def move_leader(self, leader_url: str, to: MemberId) -> None:
        """Transfer leadership to another member. Only the current leader accepts the call."""
        request = {"targetID": str(to)}
        await self.call(leader_url, "/v3/maintenance/transfer-leadership", request, EtcdResponse)

    async def downgrade(self, url: str, action: str, version: str) -> None:
        """`VALIDATE`, `ENABLE` or `CANCEL` a downgrade to a minor version such as 3.6."""
        request = {"action": action, "version": version}
        await self.call(url, "/v3/maintenance/downgrade", request, EtcdResponse)

    def snapshot(self, url: str) -> AsyncIterator[bytes]:
        """Stream a snapshot of a member's database. Needs no quorum."""
        target = GatewayTarget(url, "/v3/maintenance/snapshot", _IDLE_S_MAX, self._token)
        return stream_database(self._gateway, target)


async def first_response[Result](
    urls: Sequence[str], call: Callable[[str], Awaitable[Result]]
) -> Result:
    """Call the members at some URLs in turn, and return the first response.

    Raises the last `Unavailable` if none can be reached.
    """
    last = Unavailable("no member of the cluster is known")
    for url in urls:
        try:
            return await call(url)
        except Unavailable as error:
            last = error
    raise last


def quorum(voters: int) -> int:
    """Return the number of votes that form a Raft quorum."""
    return voters // 2 + 1
