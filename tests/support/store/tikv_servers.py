"""Two servers on one stand-in for a TiKV cluster, and faults of the one that writes."""

from __future__ import annotations

import signal
from contextlib import ExitStack
from typing import TYPE_CHECKING, Final, Self

from tests.support.etcd_clusters.checked_load import RejectedError, call
from tests.support.store.tikv import TikvNode, TikvStandIn
from tests.support.waiting import pause, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path
    from random import Random  # noqa: TID251 - for its type

TAKEOVER: Final = "2s"
_REGION_KEYS: Final = (b"decube/e", b"decube/h", b"decube/kcounters", b"decube/kload", b"decube/v")


class TikvServers:
    """The servers, each in its own network."""

    def __init__(self, directory: Path, dice: Random) -> None:
        self.cluster = TikvStandIn(networks=2)
        self._directory = directory
        self._dice = dice
        self.nodes: list[TikvNode] = []

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.enter_context(self.cluster)
            for number, address in enumerate(self.cluster.addresses):
                node = TikvNode(
                    self._directory / str(number),
                    address,
                    DECUBE_NODE_ID=f"node-{number}",
                    DECUBE_API_GRPC_ENABLED="false",
                    DECUBE_SNAPSHOT_ENABLED="false",
                    DECUBE_ETCD_AUTO_COMPACTION_RETENTION="0",
                    DECUBE_STORE_LEADER_TTL=TAKEOVER,
                    DECUBE_STORE_REQUEST_TIMEOUT="3s",
                )
                self.nodes.append(stack.enter_context(node))
            for node in self.nodes:
                node.start()
            for node in self.nodes:
                node.wait_until_ready()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def urls(self) -> list[str]:
        """The etcd ports."""
        return [f"http://{node.etcd_address}" for node in self.nodes]

    def writes(self, number: int) -> bool:
        """Return whether a server orders the writes."""
        try:
            status = call(self.urls[number], "maintenance/status", {})
        except OSError, RejectedError:
            return False
        return status.get("leader", "0") == status["header"]["member_id"]

    def writer(self) -> int:
        """Wait until a server writes; return its number."""
        wait_until(lambda: any(self.writes(n) for n in range(2)), "a server writes")
        return 0 if self.writes(0) else 1

    def kill(self) -> None:
        """Kill the writer, and start it again."""
        node = self.nodes[self.writer()]
        node.kill()
        # Otherwise it may be back before a takeover.
        if self._dice.random() < 0.5:
            self._wait_for(1 - self.nodes.index(node))
        node.ensure_started()

    def pause(self) -> None:
        """Pause the writer until the other server writes."""
        number = self.writer()
        process = self.nodes[number].running
        pause(process.pid)
        try:
            self._wait_for(1 - number)
        finally:
            process.send_signal(signal.SIGCONT)

    def cut_off(self) -> None:
        """Cut the writer off from the cluster until the other server writes."""
        number = self.writer()
        self.cluster.control(f"cut {number}")
        try:
            self._wait_for(1 - number)
        finally:
            self.cluster.control(f"heal {number}")

    def move_regions(self) -> None:
        """Split regions and change their leaders."""
        for _ in range(5):
            key = self._dice.choice(_REGION_KEYS) + bytes([self._dice.randrange(256)])
            for command in ("split", "move"):
                self.cluster.control(f"{command} {key.hex()}")

    def lose_responses(self) -> None:
        """Lose responses about batches, which may be written or not."""
        for _ in range(5):
            method = self._dice.choice(("Prewrite", "Commit", "BatchGet", "Tso"))
            fault = self._dice.choice(("lose", "refuse"))
            self.cluster.control(f"{fault} {method} {self._dice.randrange(1, 4)}")

    @property
    def faults(self) -> tuple[Callable[[], None], ...]:
        """All faults. Each has ended when its method returns."""
        return (self.kill, self.pause, self.cut_off, self.move_regions, self.lose_responses)

    def _wait_for(self, number: int) -> None:
        wait_until(lambda: self.writes(number), f"server {number} takes over")
