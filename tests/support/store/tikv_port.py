"""Only the etcd port of a store in a TiKV cluster, in its own process.

`python -m tests.support.store.tikv_port ADDRESS CLUSTER` runs until SIGTERM. `decube up` would
write keys of its own, which no client of a history has written.
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
from typing import TYPE_CHECKING, Final

from tests.support.etcd.robustness import Target
from tests.support.store.tikv import TikvStandIn
from tests.support.store.tikv_journal import Journal
from tools.ports import free_port
from tools.servers import ROOT, ServerProcess

from decube.store.embedded import EtcdListenerOptions
from decube.store.tikv import TikvOptions, TikvPort

if TYPE_CHECKING:
    from pathlib import Path

PROGRESS_INTERVAL_S: Final = 0.1


def tikv_target(directory: Path) -> Target:
    """Return a server on a new stand-in, which ends when its log is read."""
    cluster = TikvStandIn(journal=True)
    cluster.__enter__()
    address = f"127.0.0.1:{free_port()}"
    command = [sys.executable, "-m", "tests.support.store.tikv_port", address, cluster.address]
    server = ServerProcess(command, f"http://{address}/readyz", directory / "log")
    server.environment = {"PYTHONPATH": str(ROOT)}

    def dump(report: Path) -> list[str]:
        cluster.control(f"journal {report / 'batches.jsonl'}")
        cluster.__exit__(None, None, None)
        operations = report / "operations.jsonl"
        entries = Journal().entries(report / "batches.jsonl")
        operations.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries))
        return [f"-operations={operations}"]

    return Target(server, address, directory, dump)


async def serve(address: str, cluster: str) -> None:
    """Serve the port until a signal."""
    port = await TikvPort.open(
        TikvOptions(endpoints=(cluster,), secret=b"secret"),
        EtcdListenerOptions(address=address, watch_progress_notify_interval_s=PROGRESS_INTERVAL_S),
    )
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    await port.stop()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
