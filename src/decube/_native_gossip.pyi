"""The part of the stub `_native.pyi` that describes gossip. No such module exists at run time."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from typing import Literal, Protocol, final

type _State = Literal["alive", "suspect", "dead", "left"]

class _GossipOptions(Protocol):
    """See `decube.etcd_clusters.peers.gossip.GossipOptions`."""

    @property
    def listen(self) -> str: ...
    @property
    def advertise(self) -> str: ...
    @property
    def label(self) -> str: ...
    @property
    def keys(self) -> tuple[bytes, ...]: ...
    @property
    def probe_interval_s(self) -> float: ...
    @property
    def probe_timeout_s(self) -> float: ...
    @property
    def suspicion_s(self) -> float: ...

@final
class Gossip:
    """A member of a gossip cluster. Dropping it closes it."""

    @staticmethod
    def open(options: _GossipOptions, card: bytes) -> Gossip:
        """Open the UDP and TCP port and take part. May block for the name of the host.

        Kinds: `address_in_use` (address), `io`, `bad_argument`, `request_too_large`.
        """

    @property
    def address(self) -> str:
        """The port as host:port, with the selected port."""

    def fileno(self) -> int:
        """Return the descriptor that is readable after a member, its state or metadata changed."""

    def hush(self) -> None:
        """Make the descriptor unreadable until the next change. Call it before `peers`."""

    def publish(self, card: bytes) -> None:
        """Replace this member's metadata. Kinds: `request_too_large`."""

    def join(self, addresses: list[str]) -> None:
        """Replace the addresses that this member connects to until their members are known."""

    def peers(self) -> list[tuple[str, _State, bytes, float]]:
        """Return the other members: address, state, metadata, seconds since last heard."""

    def set_keys(self, keys: list[bytes]) -> None:
        """Replace the keys: the first encrypts, all decrypt. Kinds: `bad_argument`."""

    def statistics(self) -> tuple[int, int, dict[str, int]]:
        """Return the frames sent and received, and those rejected by reason."""

    def close(self) -> None:
        """Leave the cluster. Blocks for a second at most. Closing twice is fine."""
