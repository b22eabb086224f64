"""Joins this machine to an existing cluster, and detects whether its member was removed.

A machine without data never starts under a member id that the cluster already knows: it would have
forgotten the writes it acknowledged. Its old member is removed first, and it joins as a learner,
which does not vote until it has caught up.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

import structlog

from decube.etcd_clusters.cluster_state import paused_reason
from decube.etcd_clusters.etcd_api.client import first_response
from decube.etcd_clusters.etcd_api.messages import NO_MEMBER, Member, MemberListResponse
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys, SharedSettings, cluster_lock
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.process.options import InitialCluster
from decube.etcd_clusters.types import REMOVED_REASON
from decube.kit.errors import Conflict, DecubeError, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.etcd_clusters.machine.context import ManagerContext

SPARE: Final = "the cluster is complete: this machine waits as a spare"
_PROMOTION_RETRY_S: Final = 0.5
_log = structlog.get_logger("decube.cluster")


class Membership:
    """Adds, promotes and checks this machine's member through the other members' APIs."""

    def __init__(self, context: ManagerContext) -> None:
        self._name = context.options.member.name
        self._peer_url = context.options.member.peer_url
        self._size = context.options.size
        self._only_joins = context.options.only_joins
        self._etcd = context.etcd
        self._machines = context.machines
        self._binaries = context.binaries
        self._state_file = context.state_file
        self._clock = context.clock
        # Why the last `correct_address` failed, or "".
        self.address_problem = ""

    async def was_removed(self) -> bool:
        """Return whether the cluster has removed the member to which the local data belongs.

        All responding members must agree, because etcd 3.4 serves the member list from possibly
        stale local state. Without any response, the data counts as valid.
        """
        state = self._state_file.current
        if state.member_id == NO_MEMBER:
            return False
        urls = self._machines.running_urls(state.cluster_id)
        results = await asyncio.gather(*map(self._etcd.list_members, urls), return_exceptions=True)
        responses = [result for result in results if not isinstance(result, BaseException)]
        return bool(responses) and all(
            state.member_id not in {member.id for member in response.members}
            for response in responses
        )

    async def join(self, urls: Sequence[str]) -> InitialCluster | str:
        """Add this machine as a learner. Return the initial cluster, or why it cannot join yet."""
        try:
            return await first_response(urls, self._join_as_learner)
        except Conflict as error:
            return str(error.details.get("said", error.message))
        except DecubeError as error:
            return error.message

    async def _join_as_learner(self, url: str) -> InitialCluster | str:
        member_list = await self._etcd.list_members(url)
        own_members = [
            member for member in member_list.members if self._peer_url in member.peer_urls
        ]
        unstarted = [member for member in own_members if member.is_learner and not member.name]
        if unstarted and unstarted[0].id == self._state_file.current.joining:
            # Added by us, and etcd has never created data.
            await self._select_etcd_binary(url)
            return self._build_initial_cluster(member_list)
        keys = SharedKeys(self._etcd, url)
        shared = await keys.settings()
        if reason := self._reason_not_to_join(shared):
            return reason
        size = shared.size or self._size
        if not own_members and len(member_list.members) >= size:
            return SPARE
        for member in own_members:
            if await self._member_responds(member):
                return f"{member.name} runs with the peer address of this machine: change one"
        async with cluster_lock(keys, self._name, "adding its machine"):
            # Another spare machine may have joined in the last moments.
            if not own_members and len((await self._etcd.list_members(url)).members) >= size:
                return SPARE
            await self._select_etcd_binary(url)
            for member in own_members:
                await self._remove_old_member(url, member)
            added = await self._etcd.add_learner(url, self._peer_url)
            self._state_file.update(
                joining=added.member.id,
                member_id=added.member.id,
                cluster_id=added.header.cluster_id,
            )
        _log.info("joins the cluster as a learner", member=f"{added.member.id:x}")
        return self._build_initial_cluster(added)

    def _reason_not_to_join(self, shared: SharedSettings) -> str:
        if self._only_joins and not shared.admits(self._peer_url):
            return REMOVED_REASON
        return paused_reason(shared)

    async def _member_responds(self, member: Member) -> bool:
        """Return whether an etcd responds at a member's client URL, and is that member."""
        for url in member.client_urls:
            with contextlib.suppress(DecubeError):
                if (await self._etcd.status(url)).header.member_id == member.id:
                    return True
        return False

    async def _select_etcd_binary(self, url: str) -> None:
        """Select an etcd binary that matches the cluster version."""
        status = await self._etcd.status(url)
        if status.downgrade_info.enabled:
            # etcd rejects new members during a downgrade, and finishes it only when all members
            # respond. Maintenance restarts the downgrade later.
            await self._etcd.downgrade(url, "CANCEL", "")
        with contextlib.suppress(ValueError):  # a new cluster has no version yet
            self._binaries.select_for_data(
                Version.parse((await self._etcd.versions(url)).etcdcluster)
            )

    async def _remove_old_member(self, url: str, member: Member) -> None:
        _log.warning(
            "removes the old member of this machine, whose data is gone", member=f"{member.id:x}"
        )
        with contextlib.suppress(NotFound):
            await self._etcd.remove(url, member.id)

    def _build_initial_cluster(self, member_list: MemberListResponse) -> InitialCluster:
        # Members that have not started yet have no name, and etcd compares only the URLs.
        named = {
            member.name or f"member-{member.id:x}": ",".join(member.peer_urls)
            for member in member_list.members
            if self._peer_url not in member.peer_urls
        }
        return InitialCluster(members={**named, self._name: self._peer_url}, state="existing")

    async def is_replaced(self) -> bool:
        """Return whether a cluster is running whose member list lacks this machine."""
        urls = self._machines.running_urls()
        try:
            member_list = await first_response(urls, self._etcd.list_members)
        except DecubeError:
            return False
        return not any(self._peer_url in member.peer_urls for member in member_list.members)

    async def correct_address(self, local_url: str) -> None:
        """Update this member's peer URL in the cluster if it has changed, and record it."""
        own_id = self._state_file.current.member_id
        try:
            member_list = await self._etcd.list_members(local_url)
            peer_urls = next(
                (member.peer_urls for member in member_list.members if member.id == own_id), None
            )
            if peer_urls not in (None, (self._peer_url,)):
                await self._etcd.update(local_url, own_id, self._peer_url)
                _log.info(
                    "the cluster knows the new address of this machine", address=self._peer_url
                )
        except DecubeError as error:
            known = self._state_file.current.peer_url
            is_plain = known.replace("http://", "https://") == self._peer_url != known
            effect = ", so the peer port stays plain" if is_plain else ""
            problem = f"cannot update the peer URL to {self._peer_url}{effect}: {error.message}"
            if problem != self.address_problem:
                _log.warning("the cluster has an old address of this machine", error=error.message)
            self.address_problem = problem
        else:
            self.address_problem = ""
            self._state_file.update(peer_url=self._peer_url)

    async def promote(self) -> bool:
        """Try to promote this learner to a voter. etcd rejects that until it has caught up."""
        urls = self._machines.running_urls(self._state_file.current.cluster_id)
        member_id = self._state_file.current.member_id
        try:
            if self._only_joins:
                await first_response(urls, self._promote_partner)
            await first_response(urls, lambda url: self._etcd.promote(url, member_id))
        except DecubeError as error:
            _log.debug("not promoted yet", reason=error.message)
            # The leader logs each rejection as an error.
            await self._clock.sleep(_PROMOTION_RETRY_S)
            return False
        _log.info("promoted: this machine votes", member=f"{member_id:x}")
        return True

    async def _promote_partner(self, url: str) -> None:
        """Promote another learner if there is a single voter. Raises `Conflict` to wait for one.

        Two voters stop if either fails. So both learners must serve before the first one votes.
        """
        members = (await self._etcd.list_members(url)).members
        if sum(not member.is_learner for member in members) > 1:
            return
        own_id = self._state_file.current.member_id
        serving = [
            member.id
            for member in members
            if member.is_learner and await self._member_responds(member)
        ]
        partners = [member_id for member_id in serving if member_id != own_id]
        if own_id not in serving or not partners:
            raise Conflict("a second learner must catch up first")
        await self._etcd.promote(url, partners[0])
        _log.info("promoted the other learner", member=f"{partners[0]:x}")
