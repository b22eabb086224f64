"""Delivers each report to every API server, because each keeps its own copy outside the store.

A report stays on disk until it expires, so a server that was down, or is new, catches up. Servers
ignore what they already have, and so the agent need not remember deliveries over a restart.
A report that does not fit on the disk, as that of a pod evicted for a full one, stays in memory.
"""

from __future__ import annotations

import asyncio
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.kit.errors import DecubeError, Invalid, NotFound, TooLarge
from decube.kit.files import replace_file
from decube.kit.tasks import cancel_and_wait, wait_at_most

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.agent.api_servers import ApiServerAddressTracker
    from decube.client.destination import ServerAddress
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock

OUTBOX_DIRECTORY: Final = "outbox"
_BYTES_MAX: Final = 16 << 20
_BLOCK_BYTES: Final = 4096
_RETRY_S: Final = 10.0
_OLD_SERVER_RETRY_S: Final = 300.0
_EXPIRY_INTERVAL_S: Final = 600.0
_log = structlog.get_logger("decube.agent")


class _Report(NamedTuple):
    size_bytes: int
    unsaved: bytes = b""


class Outbox:
    """The recent reports for one path of the API, in at most 16 MiB. The oldest is dropped."""

    def __init__(self, directory: Path, path: str, age_s_max: float, clock: Clock) -> None:
        self._directory = directory
        self._path = path
        self._age_s_max = age_s_max
        self._clock = clock
        self._reports: dict[int, _Report] = {}
        """By their Unix time in microseconds, which is the name of the file. Oldest first."""
        self._wakeups: set[asyncio.Event] = set()
        for file in sorted(directory.glob("*")):
            with suppress(OSError):
                if file.name.isdecimal():
                    self._reports[int(file.name)] = _Report(file.stat().st_size)
                else:
                    file.unlink()  # What a crash has left of a write.

    async def add(self, report: msgspec.Struct) -> None:
        """Queue a report for all servers."""
        content = zlib.compress(msgspec.json.encode(report))
        key = max(int(self._clock.unix_s() * 1e6), next(reversed(self._reports), 0) + 1)
        self._reports[key] = _Report(len(content), content)
        with suppress(OSError):
            await asyncio.to_thread(self._save, key, content)
            if key in self._reports:
                self._reports[key] = _Report(len(content))
        self._drop_old_reports()
        for wakeup in self._wakeups:
            wakeup.set()

    def _save(self, key: int, content: bytes) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(self._directory / str(key), content)

    def _drop_old_reports(self) -> None:
        oldest = (self._clock.unix_s() - self._age_s_max) * 1e6
        total_bytes = 0
        for key, report in reversed(list(self._reports.items())):
            total_bytes += -(-report.size_bytes // _BLOCK_BYTES) * _BLOCK_BYTES
            if key < oldest or total_bytes > _BYTES_MAX:
                del self._reports[key]
                with suppress(OSError):
                    (self._directory / str(key)).unlink()

    async def run(
        self,
        api: KubernetesClient,
        servers: ApiServerAddressTracker,
        jitter_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        """Deliver to the servers as they come and go, until cancelled.

        Each report first waits for `jitter_s`: all agents have one at the start of a minute, and
        all their old ones for a server that returns.
        """
        senders: dict[ServerAddress, asyncio.Task[None]] = {}
        addresses: frozenset[ServerAddress] = frozenset()
        try:
            while True:
                self._drop_old_reports()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_EXPIRY_INTERVAL_S):
                        addresses = await servers.wait_for_change(addresses)
                for address, sender in list(senders.items()):
                    if sender.done():
                        sender.result()  # The supervisor reports the error.
                    if address not in addresses:
                        await cancel_and_wait(senders.pop(address))
                for address in addresses - senders.keys():
                    delivery = self._deliver_to_server(api, address, jitter_s)
                    senders[address] = asyncio.create_task(delivery, name="agent-outbox")
        finally:
            await cancel_and_wait(*senders.values())

    async def _deliver_to_server(
        self, api: KubernetesClient, address: ServerAddress, jitter_s: Callable[[], float]
    ) -> None:
        async def post(body: bytes) -> None:
            if delay_s := jitter_s():
                await self._clock.sleep(delay_s)
            await api.post_report(self._path, body, address)

        delivered: set[int] = set()
        wakeup = asyncio.Event()
        self._wakeups.add(wakeup)
        try:
            while True:
                wakeup.clear()
                try:
                    await self.deliver(post, delivered)
                except NotFound:
                    await self._clock.sleep(_OLD_SERVER_RETRY_S)
                except DecubeError as error:
                    _log.debug("cannot deliver a report", server=address.host, error=error.message)
                    await wait_at_most(wakeup.wait(), _RETRY_S)
                else:
                    await wakeup.wait()
        finally:
            self._wakeups.discard(wakeup)

    async def deliver(self, post: Callable[[bytes], Awaitable[None]], delivered: set[int]) -> None:
        """Post the reports that are not in `delivered`, and add them. Raises `DecubeError`."""
        delivered.intersection_update(self._reports)
        # The newest first, also one that is added meanwhile.
        while key := next((key for key in reversed(self._reports) if key not in delivered), 0):
            try:
                await post(await asyncio.to_thread(self._read, key))
            except (KeyError, OSError, zlib.error, Invalid, TooLarge) as error:
                _log.warning("skipping a report", path=self._path, error=str(error))
            delivered.add(key)

    def _read(self, key: int) -> bytes:
        unsaved = self._reports[key].unsaved
        return zlib.decompress(unsaved or (self._directory / str(key)).read_bytes())
