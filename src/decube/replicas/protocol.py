"""The messages between the leader and the two agents of volumes that are copied together.

    target: Hold -> Held         [Describe -> Chunk ..., Done]
    source: Send -> Sending      [Chunk ..., Done]
    each pass:  target: Mark -> Done
                source: Pass -> Chunk ..., PassEnd
                target: Chunk ..., PassEnd -> Done

The part in brackets tells the source what the copy has, unless it remembers that. A *round* is the
passes up to a consistent one, and changes the copy completely or not at all. Its instant counts
as the target's last `Mark`, so an age is never too small, and no two clocks are compared.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from decube.backups.protocol import MessageChannel
from decube.kit.errors import Conflict, Unavailable

LINK: Final = "replicas"
"""The query with which a server asks for this kind of link."""
SEALED: Final = "Sealed"
"""The reason of the `Conflict` for a copy that was about to be promoted."""

PassKind = Literal["live", "thorough", "paused"]
"""Pods run during the first two. `live` leaves out the files that they are writing."""
RoundId = Annotated[str, msgspec.Meta(pattern="^[-0-9a-z]{1,64}$")]


class CopiedVolume(msgspec.Struct, frozen=True):
    """A claim, the names of its two PersistentVolumes, and the `COPY_ID` of the second."""

    claim: str
    source: str
    copy: str
    copy_id: str


class _Message(msgspec.Struct, frozen=True, tag=True):
    pass


class Hold(_Message, frozen=True):
    """Opens the copies for rounds, and ends any earlier session with one of them."""

    volumes: tuple[CopiedVolume, ...]


class Held(_Message, frozen=True):
    """The round that all copies have, or ""."""

    round: str


class Describe(_Message, frozen=True):
    """Asks for the names in each copy, and the digests of its blocks under this key."""

    key: bytes


class Send(_Message, frozen=True):
    """Opens the volumes in use, whose copies have this round."""

    namespace: str
    volumes: tuple[CopiedVolume, ...]
    round: str


class Sending(_Message, frozen=True):
    """The key for `Describe`, or b"" if the source remembers the round."""

    key: bytes


class Mark(_Message, frozen=True):
    """Precedes each pass of a round."""

    round: RoundId


class Pass(_Message, frozen=True):
    """Asks for what has changed since the previous pass."""

    kind: PassKind
    round: str


class Chunk(_Message, frozen=True):
    """Encoded changes, or a part of the description, of the volume with this index."""

    volume: Annotated[int, msgspec.Meta(ge=0)]
    data: bytes


class PassEnd(_Message, frozen=True):
    """With `is_consistent`, the passes so far add up to the volumes at one instant."""

    is_consistent: bool
    pause_s: float = 0.0


class Inspect(_Message, frozen=True):
    """Asks for the `Age` of copies."""

    volumes: tuple[CopiedVolume, ...]


class Seal(_Message, frozen=True):
    """Completes the copies, rejects all later rounds, and asks for their `Age`."""

    volumes: tuple[CopiedVolume, ...]


class Demote(_Message, frozen=True):
    """Records that volumes without writers are complete copies of their successors."""

    volumes: tuple[CopiedVolume, ...]


class Age(_Message, frozen=True):
    """The seconds since the common instant of the copies, or None if they have none."""

    age_s: float | None
    is_sealed: bool = False

    @property
    def caveat(self) -> str:
        """What follows the age in a message. A restored store forgets that a copy was promoted."""
        unless = ", unless a restored snapshot hides that it was in use since, and so is the newest"
        return unless if self.is_sealed else ""


class AwaitWriters(_Message, frozen=True):
    """Is `Done` when no pod of the node can write to these claims."""

    namespace: str
    claims: tuple[str, ...]


class Done(_Message, frozen=True):
    """Ends a step."""


class Failed(_Message, frozen=True):
    """Ends the task of an agent."""

    message: str
    is_sealed: bool = False


_Tasks = Hold | Send | Inspect | Seal | Demote | AwaitWriters
Message = _Tasks | Held | Describe | Sending | Mark | Pass | Chunk | PassEnd | Age | Done | Failed


class ReplicaChannel(MessageChannel[Message]):
    """One side of a link."""

    decoder = msgspec.json.Decoder(Message)

    async def ask[MessageT](self, message: Message, kind: type[MessageT]) -> MessageT:
        """Send a message, and return the response. Raises `DecubeError`."""
        await self.send(message)
        return await self.expect(kind)

    async def expect[MessageT](self, kind: type[MessageT]) -> MessageT:
        """Return the next message, which must be of this kind. Raises `DecubeError`."""
        return self.require(await self.receive(), kind)

    def require[MessageT](self, message: Message, kind: type[MessageT]) -> MessageT:
        """Return a received message if it is of this kind. Raises `DecubeError`."""
        if isinstance(message, kind):
            return message
        if not isinstance(message, Failed):
            raise Unavailable(f"{self._peer} has sent an unexpected message")
        if message.is_sealed:
            raise Conflict(message.message, reason=SEALED)
        raise Unavailable(f"{self._peer} reports: {message.message}")
