"""Saves the volumes of a namespace as they were at one instant, on all its nodes.

An attempt has these steps, and each waits for the other nodes:

    prepare | refresh | freeze | capture, thaw | upload

The instant is when all nodes have frozen their pods. After it, each group of pods that share
volumes continues as soon as its own volumes are captured. A group whose volumes are idle is not
frozen. If one volume was disturbed, all are captured again, since they must share their instant.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.agent.backups.captures import Disturbed, TooSlow
from decube.agent.backups.freezer import find_freezer, open_freezer
from decube.backups import annotations as names
from decube.backups.protocol import Proceed, Reached
from decube.backups.types import Volume
from decube.backups.writers import claims_written_by, group_claims
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, system_reason
from decube.kit.tasks import run_all
from decube.kube.metadata import name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
    from datetime import datetime
    from pathlib import Path

    from decube.agent.backups.captures import Confine, VolumeCapture
    from decube.agent.backups.freezer import Freezer
    from decube.agent.runtime.pauses import PodPauses
    from decube.backups.protocol import Channel, VolumeSource
    from decube.kube.api import Pod

_DEFAULT_LIMIT_S_MIN, _DEFAULT_LIMIT_S_MAX = 10, 60
"""Without an annotation, the limit of a pause grows with what its capture is expected to take."""
_ATTEMPTS: Final = 4
_PREPARED_AT_ONCE: Final = 4
_HOPELESS: Final = 1.5
"""No pod is paused for a capture that is expected to take this many times the limit."""
_MARGIN: Final = 2.0


@dataclass(frozen=True)
class NodePods:
    """The pods of a node. `freezes` is a directory for the records of their pauses."""

    list_pods: Callable[[], Iterable[Pod]]
    pauses: PodPauses
    freezes: Path


@dataclass
class _Member:
    """A volume and its result so far. After a `failure` that `is_final`, it takes no part."""

    source: VolumeSource
    capture: VolumeCapture
    saved: Volume | None = None
    failure: str = ""
    is_final: bool = False
    was_too_slow: bool = False
    pause_s: float = 0.0

    @contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except (Disturbed, TooSlow) as error:
            self.failure = error.message
        except DecubeError as error:
            self.failure, self.is_final = error.message, True
        except OSError as error:
            self.failure, self.is_final = f"cannot copy it: {system_reason(error)}", True


@dataclass
class _Group:
    """Volumes that share pods, during one attempt. Only a busy group has a `freezer`."""

    members: list[_Member]
    freezer: Freezer | None = None
    deadline_s: float | None = None
    pause: AsyncExitStack = field(default_factory=AsyncExitStack)

    @cached_property
    def limit_s(self) -> float:
        if stated := [m.source.freeze_s_max for m in self.members if m.source.freeze_s_max]:
            return min(stated)
        needed_s = max(self.expected_pause_s, *(member.pause_s for member in self.members))
        return min(max(math.ceil(_MARGIN * needed_s), _DEFAULT_LIMIT_S_MIN), _DEFAULT_LIMIT_S_MAX)

    @property
    def expected_pause_s(self) -> float:
        return max(member.capture.expected_pause_s for member in self.members)

    def fail_as_too_slow(self) -> None:
        """Give up, unless it is the first pause, and should have been enough."""
        advice_s = round(_MARGIN * max(self.expected_pause_s, self.limit_s))
        for member in self.members:
            member.is_final |= member.was_too_slow or _MARGIN * self.expected_pause_s > self.limit_s
            member.was_too_slow = True
            member.failure = (
                f"it changes too much for a consistent copy within a pause of {self.limit_s:g} s: "
                f"allow more with the annotation {names.FREEZE_LIMIT}: {advice_s}s on its claim or "
                "pod, run `decube volumes convert`, or let a hook write a copy"
            )


class Instant:
    """This node's part of one backup. `upload` saves what a process sees after `Confine`."""

    def __init__(
        self,
        namespace: str,
        node: NodePods,
        channel: Channel,
        upload: Callable[[VolumeSource, Confine], Awaitable[Volume]],
    ) -> None:
        self._namespace, self._node, self._channel, self._upload = namespace, node, channel, upload
        self._preparing = asyncio.Semaphore(_PREPARED_AT_ONCE)

    async def save(self, captures: dict[VolumeSource, VolumeCapture]) -> list[Volume]:
        """Return what became of each volume, and close the captures."""
        members = [_Member(source, capture) for source, capture in captures.items()]
        try:
            for attempts_left in reversed(range(_ATTEMPTS)):
                active = [member for member in members if not member.is_final]
                await run_all(*map(self._prepare, active))
                await wait_for_other_nodes(self._channel)
                await run_all(*map(_refresh, _sound(active)))
                instant = await self._capture(_sound(active))
                if await self._must_repeat(active) and attempts_left:
                    continue
                await run_all(*(self._save(member, instant) for member in _sound(active)))
                if not await self._must_repeat(active):
                    break
        finally:
            await run_all(*(member.capture.close() for member in members))
        return list(map(_result, members))

    async def _must_repeat(self, members: list[_Member]) -> bool:
        is_disturbed = any(member.failure and not member.is_final for member in members)
        return await wait_for_other_nodes(self._channel, must_repeat=is_disturbed)

    def _writers(self, members: Sequence[_Member]) -> list[Pod]:
        claims = {member.source.claim for member in members}
        pods = (pod for pod in self._node.list_pods() if namespace_of(pod) == self._namespace)
        return [pod for pod in pods if claims & claims_written_by(pod)]

    async def _prepare(self, member: _Member) -> None:
        member.saved, member.failure = None, ""
        files = (find_freezer(uid_of(pod)) for pod in self._writers([member]))
        async with self._preparing:
            with member.noting_failure():
                await member.capture.prepare([file.parent for file in files if file])

    async def _capture(self, members: list[_Member]) -> datetime:
        by_claim = {member.source.claim: member for member in members}
        claim_groups = group_claims(by_claim, self._writers(members))
        groups = [_Group([by_claim[claim] for claim in claims]) for claims in claim_groups]
        async with AsyncExitStack() as stack:
            for group in groups:
                await stack.enter_async_context(group.pause)
                if any(member.capture.needs_pause for member in group.members):
                    await self._prepare_pause(group)
            is_pausing = any(group.freezer for group in groups)
            await wait_for_other_nodes(self._channel, is_pausing=is_pausing)
            await run_all(*map(self._freeze, groups))
            await wait_for_other_nodes(self._channel, is_pausing=is_pausing)
            instant = SystemClock().now()
            await run_all(*map(_capture_and_thaw, groups))
        return instant

    async def _prepare_pause(self, group: _Group) -> None:
        if group.expected_pause_s > _HOPELESS * group.limit_s:
            group.fail_as_too_slow()
            return
        await group.pause.enter_async_context(self._node.pauses.pausing(self._namespace))
        files = []
        for pod in self._writers(group.members):
            if file := find_freezer(uid_of(pod)):
                files.append(file)
            elif pod.get("status", {}).get("phase") == "Running":
                for member in group.members:
                    member.failure = f"pod {name_of(pod)} has no cgroup to freeze: restart it"
                return
        freezer = open_freezer(files, group.limit_s, self._node.freezes)
        group.freezer = await group.pause.enter_async_context(freezer)

    async def _freeze(self, group: _Group) -> None:
        if group.freezer is not None:
            group.deadline_s = time.monotonic() + group.limit_s
            if not await group.freezer.freeze():
                for member in group.members:
                    member.is_final |= member.was_too_slow
                    member.was_too_slow = True
                    member.failure = (
                        f"its pods did not stop within {group.limit_s:g} s, as when they wait for "
                        f"a slow disk: allow more with the annotation {names.FREEZE_LIMIT}"
                    )

    async def _save(self, member: _Member, instant: datetime) -> None:
        with member.noting_failure():
            saved = await member.capture.read(lambda view: self._upload(member.source, view))
            member.saved = replace(saved, captured_at=instant)


async def wait_for_other_nodes(
    channel: Channel, *, must_repeat: bool = False, is_pausing: bool = False
) -> bool:
    """End a step, and return whether any node `must_repeat` the attempt."""
    await channel.send(Reached(must_repeat, is_pausing))
    response = await channel.receive()
    return must_repeat or (isinstance(response, Proceed) and response.must_repeat)


async def _refresh(member: _Member) -> None:
    with member.noting_failure():
        await member.capture.refresh()


async def _capture_and_thaw(group: _Group) -> None:
    async def capture(member: _Member) -> bool:
        with member.noting_failure():
            try:
                await member.capture.capture(group.deadline_s)
            except TooSlow:
                return False
        return True

    async with group.pause:
        members = _sound(group.members)
        is_in_time = all(await run_all(*map(capture, members)))
        if group.freezer is not None:
            is_held = await group.freezer.thaw()
            if members and not (is_held and is_in_time):
                group.fail_as_too_slow()
            for member in group.members:
                member.pause_s += group.freezer.pause_s


def _sound(members: list[_Member]) -> list[_Member]:
    return [member for member in members if not member.failure]


def _result(member: _Member) -> Volume:
    volume = member.saved or Volume(
        name=member.source.claim, state="Failed", message=member.failure
    )
    pause_s = round(member.pause_s, 3)
    return replace(volume, pause_s=pause_s, copied_bytes=member.capture.copied_bytes)
