"""Faults of a store's process, network and disk while clients use it."""

from __future__ import annotations

import asyncio
import signal
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import random  # noqa: TID251 - for its type
    from collections.abc import Awaitable, Callable, Mapping
    from pathlib import Path

    from tests.support.network.tcp_proxy import TcpProxy
    from tests.support.node import ServerProcess


@dataclass(frozen=True)
class Scene:
    """A store, the proxy in front of it, and the file that controls faults of its disk."""

    server: ServerProcess
    proxy: TcpProxy
    disk_fault: Path
    dice: random.Random

    async def wait_between(self, shortest_s: float, longest_s: float) -> None:
        """Wait a random time within these limits."""
        await asyncio.sleep(self.dice.uniform(shortest_s, longest_s))

    async def restart(self) -> None:
        """Kill the process with SIGKILL, and start it again."""
        self.server.kill()
        await asyncio.to_thread(self.server.ensure_started)


async def kill(scene: Scene) -> None:
    """Kill the process at a random moment."""
    await scene.restart()


async def kill_again(scene: Scene) -> None:
    """Kill the process again shortly after its start, so that a recovery may be interrupted."""
    await scene.restart()
    await scene.wait_between(0.0, 0.1)
    await scene.restart()


async def pause(scene: Scene) -> None:
    """Stop the process for longer than the timeout of its clients."""
    process = scene.server.running
    process.send_signal(signal.SIGSTOP)
    await scene.wait_between(0.3, 1.0)
    process.send_signal(signal.SIGCONT)


async def pauses(scene: Scene) -> None:
    """Stop the process for several short periods."""
    for _ in range(5):
        scene.server.running.send_signal(signal.SIGSTOP)
        await scene.wait_between(0.02, 0.15)
        scene.server.running.send_signal(signal.SIGCONT)
        await scene.wait_between(0.02, 0.15)


async def cut(scene: Scene) -> None:
    """Reset all connections and refuse new ones for a short time, three times."""
    for _ in range(3):
        scene.proxy.cut()
        await scene.wait_between(0.05, 0.2)
        scene.proxy.heal()
        await scene.wait_between(0.1, 0.3)


async def blackhole(scene: Scene) -> None:
    """Hold all data without closing connections, and deliver it later."""
    scene.proxy.hold()
    await scene.wait_between(0.3, 1.0)
    scene.proxy.heal()


async def lose_responses(scene: Scene) -> None:
    """Forward requests but drop their responses, then reset the connections."""
    scene.proxy.responses_dropped = True
    await scene.wait_between(0.2, 0.5)
    scene.proxy.cut()
    scene.proxy.heal()


async def delay(scene: Scene) -> None:
    """Delay all data by about the timeout of clients."""
    scene.proxy.delay_s = scene.dice.uniform(0.02, 0.12)
    await scene.wait_between(0.4, 0.8)
    scene.proxy.heal()


async def slow_disk(scene: Scene) -> None:
    """Restart on a disk whose syncs take about as long as the timeout of clients."""
    scene.disk_fault.write_text(f"slow {scene.dice.randint(20, 150)}")
    await scene.restart()
    await scene.wait_between(0.5, 1.0)
    scene.disk_fault.unlink()


async def failing_disk(scene: Scene) -> None:
    """Let syncs fail for a short time, then restart the store on a working disk."""
    scene.disk_fault.write_text("fail")
    await scene.wait_between(0.1, 0.3)
    scene.disk_fault.unlink()
    await scene.wait_between(0.1, 0.3)
    await scene.restart()


FAULTS: Mapping[str, Callable[[Scene], Awaitable[None]]] = {
    fault.__name__: fault
    for fault in (
        kill,
        kill_again,
        pause,
        pauses,
        cut,
        blackhole,
        lose_responses,
        delay,
        slow_disk,
        failing_disk,
    )
}
