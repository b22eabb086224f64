"""Pings a few peers, reports the silent ones in this node's Lease, and leaves a silent server.

While all peers reply, it sends nothing to the servers.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.network.silence.echo import EchoSocket
from decube.agent.network.silence.tracker import ROUND_S, SilenceTracker, choose_watched_peers
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError
from decube.kit.tasks import run_all, wait_at_most

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping

    from decube.agent.network.connections import RouteAndFirewallManager
    from decube.agent.network.paths.peers import PeerNode
    from decube.client.destination import FailoverList
    from decube.kit.clock import Clock

_REPORT_S_MAX: Final = 2.0
"""The silent peer may be the server that got the report, or the leader of its etcd."""
_RETRIES: Final = BackoffPolicy(initial_s=0.25, max_s=5.0)
_log = structlog.get_logger("decube.agent")


class Witness:
    """Watches this node's successors on the ring, and the machines of the servers."""

    def __init__(
        self,
        name: str,
        network: RouteAndFirewallManager,
        servers: FailoverList,
        report: Callable[[Collection[str]], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._name = name
        self._network = network
        self._servers = servers
        self._report = report
        self._clock = clock
        self._tracker = SilenceTracker()
        self._peers: Mapping[str, PeerNode] = {}
        self._server_hosts: set[str] = set()
        self._successors: set[str] = set()
        self._silent: set[str] = set()
        self._reported: set[str] = set()
        self._is_report_due = asyncio.Event()

    async def run(self) -> None:
        """Watch until cancelled. Raises `OSError` if the kernel denies raw sockets."""
        await run_all(self._ping_peers(), self._send_reports())

    async def _ping_peers(self) -> None:
        with closing(EchoSocket()) as echo:
            while True:
                self._choose_peers()
                for address in self._tracker.addresses():
                    echo.send(address)
                await self._clock.sleep(ROUND_S)
                self._set_silent_peers(self._tracker.end_round(echo.read_replies()))
                if not self._peers:
                    echo.close()
                    await self._network.wait_for_peers_change(self._peers)

    def _choose_peers(self) -> None:
        peers, hosts = self._network.peers, {server.host for server in self._servers.all()}
        if peers is self._peers and hosts == self._server_hosts:
            return
        self._peers, self._server_hosts = peers, hosts
        successors = choose_watched_peers(self._name, peers.values())
        self._successors = {peer.name for peer in successors}
        servers = (peer for peer in peers.values() if peer.mode and peer.addresses[0] in hosts)
        self._tracker.set_peers((*successors, *(servers if len(hosts) > 1 else ())))

    def _set_silent_peers(self, silent: set[str]) -> None:
        for name in silent - self._silent:
            _log.warning("a node does not respond to pings", node=name)
            for server in self._servers.all():
                # Only the pinged address counts: a node can claim that of a server.
                if server.host == self._peers[name].addresses[0]:
                    self._servers.give_up(server)
        self._silent = silent
        if (reported := silent & self._successors) != self._reported:
            self._reported = reported
            self._is_report_due.set()

    async def _send_reports(self) -> None:
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            await self._is_report_due.wait()
            self._is_report_due.clear()
            try:
                async with asyncio.timeout(_REPORT_S_MAX):
                    await self._report(self._reported)
            except DecubeError, TimeoutError:  # The heartbeat logs why.
                # A changed report does not wait: a late withdrawal could cost a node its pods.
                await wait_at_most(self._is_report_due.wait(), backoff.next_delay_s())
                self._is_report_due.set()
            else:
                backoff.reset()
