"""Supervises the local etcd member: starts it, publishes its state, and restarts it.

Valid local data always wins. Before etcd starts on it, the cluster is asked whether this machine is
still a member, because a removed etcd exits with code 0. The data of a removed member is set aside,
and the machine joins again.

Members dial each other by the URLs in their data, and changing those needs quorum. So when TLS is
turned on, a member's peer port stays plain until the cluster has stored its new URL.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.cluster_state import reason_to_keep_data
from decube.etcd_clusters.etcd_api.gateway import MemberTimeout, TlsFailure, UntrustedCertificate
from decube.etcd_clusters.etcd_api.messages import NO_MEMBER
from decube.etcd_clusters.leader_transfer import transfer_before_stop
from decube.etcd_clusters.overview import fetch_overview
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.process.catchup_entries import with_catchup_entries
from decube.etcd_clusters.process.etcd_process import LOG_FILE, STOP_S_MAX, EtcdProcess
from decube.etcd_clusters.process.flags import command_line, settings_of
from decube.etcd_clusters.process.log_forwarder import LogForwarder
from decube.etcd_clusters.process.options import trusted_ca_hash
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Conflict, DecubeError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.etcd_clusters.bootstrap.bootstrapper import Bootstrapper
    from decube.etcd_clusters.bootstrap.membership import Membership
    from decube.etcd_clusters.bootstrap.restore_orders import RestoreOrders
    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.process.options import MemberOptions

_RESTART_BACKOFF: Final = BackoffPolicy(initial_s=0.2, max_s=10.0)
_STARTING_POLL_S: Final = 0.1
_RUNNING_POLL_S: Final = 1.0
# Without a leader, etcd waits for its last requests until they time out.
_LEADERLESS_STOP_S: Final = 1.0
# etcd opens its port early, but responds only once it has quorum.
_NO_RESPONSE_REASON: Final = "etcd reads its data, or waits for a majority of its members"
_CORRUPT_STARTS_MAX: Final = 3
# etcd panics on inconsistent data, with many different messages, and verifies its WAL checksums.
_CORRUPTION: Final = re.compile(
    r"^panic: |^fatal error: fault|crc mismatch|invalid database|snapshot file doesn't exist"
    r"|file not found|unexpected EOF",
)
_OTHER_FAILURE: Final = re.compile(
    r"no space left|address already in use|permission denied|read-only file system"
    r"|too many open files|cannot allocate memory|out of memory|flag provided but not defined"
    r"|invalid downgrade|cluster version",
    re.IGNORECASE,
)
_log = structlog.get_logger("decube.cluster")


class _RestartRequest:
    """A request to restart etcd, optionally moving its data away to rejoin as a new member."""

    def __init__(self, set_aside: str = "") -> None:
        self.set_aside = set_aside
        self.done = asyncio.Event()


class MemberLifecycle:
    """Supervises the local etcd process. The event `running` is set while etcd responds."""

    def __init__(
        self,
        context: ManagerContext,
        membership: Membership,
        bootstrapper: Bootstrapper,
        orders: RestoreOrders,
    ) -> None:
        self._context = context
        self._options = context.options
        self._binaries = context.binaries
        self._disk = context.disk
        self._state_file = context.state_file
        self._machines = context.machines
        self._etcd = context.etcd
        self._clock = context.clock
        self._membership = membership
        self._bootstrapper = bootstrapper
        self._orders = orders
        self._events = context.events
        self._logs = LogForwarder(context.options.directory / LOG_FILE)
        self._process: EtcdProcess | None = None
        self._restart: _RestartRequest | None = None
        self._corruption = CorruptionDetector(context)
        # Whether this member knows a leader.
        self._has_leader = False
        # Whether the current etcd process has ever responded.
        self._has_responded = False
        # Whether the member was added as a learner, and is not yet known to be promoted.
        self._is_joining = False
        self.running = asyncio.Event()
        # The number of unexpected etcd exits.
        self.failures = 0

    async def run(self) -> None:
        """Keep the etcd member running until cancelled."""
        backoff = Backoff(_RESTART_BACKOFF, clock=self._clock)
        process = EtcdProcess.adopt(self._options.directory)
        if process is not None and self._listens_on_other_urls(process):
            _log.warning("starts etcd again, because its address has changed", pid=process.pid)
            await process.stop()
            process = None
        while True:
            if process is None:
                process = await self._start_etcd()
            else:
                _log.info("adopts the running etcd", pid=process.pid, version=process.version)
            self._on_etcd_started(process)
            started_s = self._clock.monotonic_s()
            try:
                await self._supervise_etcd(process)
            except asyncio.CancelledError:
                if not self._options.keep_running:
                    await self._stop_etcd(process)
                    self._logs.forward(stopping=True)
                raise
            self._logs.forward(stopping=self._restart is not None)
            exit_description = process.exit_description
            self._process = process = None
            if self._handle_requested_exit():
                continue
            self.failures += 1
            self._corruption.record_exit(
                self._logs.recent_errors, has_responded=self._has_responded
            )
            cause = self._logs.recent_errors[-1] if self._logs.recent_errors else ""
            _log.warning("etcd ended", how=exit_description, **({"cause": cause} if cause else {}))
            reason = self._corruption.waits_for or cause or exit_description
            self._machines.update(phase="stopped", reason=reason)
            if self._clock.monotonic_s() - started_s > _RESTART_BACKOFF.max_s:
                backoff.reset()
            await backoff.pause()

    @property
    def process(self) -> EtcdProcess | None:
        """The running etcd process, if there is one."""
        return self._process

    @property
    def is_outdated(self) -> bool:
        """Whether etcd's flags or trusted CAs have changed since it was started."""
        process = self._process
        if process is None:
            return False
        # A single member has no followers, and its restart would stop the cluster.
        size = self._disk.database_bytes if self._machines.running_urls() else 0
        member = with_catchup_entries(self._options.member, size, process.arguments)
        desired = command_line(member, None, Version.parse(process.version))
        return settings_of(desired) != settings_of(
            process.arguments
        ) or process.trusted != trusted_ca_hash(member)

    def _listens_on_other_urls(self, process: EtcdProcess) -> bool:
        """Return whether an etcd left by an earlier manager listens on unconfigured client URLs."""
        desired = command_line(self._options.member, None, Version.parse(process.version))
        addresses = {argument for argument in desired if argument.startswith("--listen-client")}
        return not addresses <= set(process.arguments)

    async def restart(self) -> None:
        """Restart etcd with the currently selected binary and configuration.

        Returns when the process has started. `running` is set when it responds.
        """
        await self._request_restart(_RestartRequest())

    async def rejoin(self, reason: str) -> None:
        """Move the local etcd data away, so that the machine rejoins as a new member.

        `reason` is one word, for the directory name. Returns when the data has been set aside.
        """
        await self._request_restart(_RestartRequest(reason))

    async def _request_restart(self, restart: _RestartRequest) -> None:
        if self._restart is not None or (self._process is None and restart.set_aside):
            raise Conflict("etcd is starting on this machine: try again")
        self._restart = restart
        if self._process is not None:
            await self._process.stop()
        await restart.done.wait()

    def _on_etcd_started(self, process: EtcdProcess) -> None:
        self._process = process
        self._has_responded = False
        if self._restart is not None:
            self._restart.done.set()
            self._restart = None

    def _handle_requested_exit(self) -> bool:
        """Return whether etcd exited for a requested restart, and move its data away if asked."""
        if self._restart is not None and self._restart.set_aside:
            self._set_data_aside(self._restart.set_aside)
            self._restart.done.set()
        return self._restart is not None

    def _set_data_aside(self, reason: str) -> None:
        """Move the local etcd data away, so that the machine rejoins as a new member."""
        moved = self._disk.set_aside(reason)
        _log.warning("the data of this member was set aside", reason=reason, path=str(moved))
        self._state_file.update(member_id=NO_MEMBER, cluster_id=0)

    async def _start_etcd(self) -> EtcdProcess:
        initial_cluster = None
        self._bootstrapper.remember_data()
        if self._disk.has_data and self._orders.must_set_data_aside():
            self._set_data_aside("replaced")
            self._orders.mark_data_set_aside()
        if self._disk.has_data and await self._membership.was_removed():
            self._set_data_aside("removed")
        if self._disk.has_data and await self._corruption.should_replace_data():
            self._set_data_aside("damaged")
        if not self._disk.has_data:
            self._state_file.update(peer_url="")
            initial_cluster = await self._bootstrapper.find_cluster()
        self._is_joining = initial_cluster is not None and initial_cluster.state == "existing"
        await self._binaries.rescan()
        self._machines.update(
            phase="starting",
            has_data=True,
            reason=self._corruption.waits_for,
            installed=self._binaries.versions,
        )
        binary = self._binaries.current
        member = with_catchup_entries(self._reachable_member(), self._disk.database_bytes)
        arguments = command_line(member, initial_cluster, binary.version)
        _log.info("starts etcd", version=str(binary.version), path=str(binary.path))
        self._logs.recent_errors.clear()
        trusted = trusted_ca_hash(self._options.member)
        return EtcdProcess.start(binary, arguments, self._options.directory, trusted)

    def _reachable_member(self) -> MemberOptions:
        """Return the member's options, with a plain peer port while the cluster expects one."""
        member = self._options.member
        if self._state_file.current.peer_url != _without_tls(member.peer_url):
            return member
        return msgspec.structs.replace(member, listen_peer_url=_without_tls(member.listen_peer_url))

    def _must_secure_peer_port(self, process: EtcdProcess) -> bool:
        """Return whether etcd's peer port is plain although the cluster now dials it with TLS."""
        url = self._reachable_member().listen_peer_url
        plain = _without_tls(url)
        return url != plain and f"--listen-peer-urls={plain}" in process.arguments

    async def _stop_for_restart(self, process: EtcdProcess, reason: str) -> None:
        if self._restart is None:
            _log.warning("starts etcd again", reason=reason)
            self._restart = _RestartRequest()
            await self._stop_etcd(process)

    async def _stop_etcd(self, process: EtcdProcess) -> None:
        try:
            if self._has_leader and self._options.announces_transfers:
                await transfer_before_stop(self._context)
        finally:
            await process.stop(within_s=STOP_S_MAX if self._has_leader else _LEADERLESS_STOP_S)

    async def _supervise_etcd(self, process: EtcdProcess) -> None:
        """Poll etcd and forward its log until it exits."""
        exited = asyncio.create_task(process.wait(), name="etcd")
        try:
            while not exited.done():
                is_running = await self._poll_etcd_status(process)
                self._logs.forward(stopping=self._restart is not None)
                if self._restart is None and self._orders.must_set_data_aside():
                    # The next start sets the data aside.
                    self._restart = _RestartRequest()
                    await process.stop()
                await asyncio.wait(
                    {exited}, timeout=_RUNNING_POLL_S if is_running else _STARTING_POLL_S
                )
        finally:
            exited.cancel()
            self.running.clear()

    async def _poll_etcd_status(self, process: EtcdProcess) -> bool:
        """Fetch etcd's status and publish it. Return whether the member serves clients."""
        self._bootstrapper.remember_data()
        try:
            status = await self._etcd.status(self._options.local_url)
        except DecubeError as error:
            await self._handle_failed_poll(process, error)
            if self._is_joining:
                # A new member often responds only after 7 s, because it publishes its name while
                # its connections are being re-established. It can vote before that.
                self._is_joining = not await self._membership.promote()
            return False
        # Record it before clients write: etcd may have created its data during the request.
        self._bootstrapper.remember_data()
        self._has_responded = True
        self._has_leader = bool(status.leader)
        self._is_joining = False
        header = status.header
        self._state_file.update(
            member_id=header.member_id, cluster_id=header.cluster_id, joining=NO_MEMBER
        )
        self._machines.update(
            phase="running",
            has_data=True,
            reason="" if status.leader else f"the cluster has no leader{self._peer_problem()}",
            member_id=header.member_id,
            cluster_id=header.cluster_id,
            etcd_version=status.version,
        )
        if status.is_learner:
            # A learner serves no client requests.
            await self._membership.promote()
            return False
        self._orders.adopt_completed()
        self._bootstrapper.remember_others()
        if status.leader:
            await self._on_leader_known(process)
        return bool(status.leader)

    async def _on_leader_known(self, process: EtcdProcess) -> None:
        """Finish a change of address or a restore, and set `running`."""
        member = self._options.member
        self._logs.certificate_error = ""
        if not self.running.is_set() or self._membership.address_problem:
            await self._membership.correct_address(self._options.local_url)
        if self._must_secure_peer_port(process):
            await self._stop_for_restart(process, "its peer port gets TLS")
        elif not self.running.is_set() and self._reachable_member() == member:
            _log.info("etcd runs", member=f"{self._state_file.current.member_id:x}")
            self.running.set()
            if (order := self._orders.complete()) is not None:
                await self._events.record("restored the cluster", order.backup or "without data")
        elif self._machines.metadata.awaits_members:
            overview = await fetch_overview(self._context)
            if overview.settings and not overview.is_rejoining(self._machines.desired_size(0)):
                self._machines.update(awaits_members=False)

    async def _handle_failed_poll(self, process: EtcdProcess, error: DecubeError) -> None:
        """Publish why etcd does not respond, and restart it if it needs the new CAs for that."""
        self._has_leader = False
        is_silent, is_tls = isinstance(error, MemberTimeout), isinstance(error, TlsFailure)
        if is_silent:
            self._machines.update(
                phase="starting", reason=_NO_RESPONSE_REASON + self._peer_problem()
            )
        elif is_tls or self.running.is_set():
            self._machines.update(phase="starting", reason=error.message)
        self.running.clear()
        # A rolling restart needs members that respond. If the new CAs reject etcd's certificate,
        # their file may be wrong, and etcd may still serve its clients.
        is_rejected = is_tls and not isinstance(error, UntrustedCertificate)
        is_locked_out = is_rejected or (is_silent and not self._has_responded)
        if is_locked_out and process.trusted != trusted_ca_hash(self._options.member):
            await self._stop_for_restart(process, "it does not respond, and its CAs have changed")

    def _peer_problem(self) -> str:
        """Return what may keep the members apart, as the suffix of a reason."""
        known = self._state_file.current.peer_url
        if self._logs.certificate_error:
            return f"; it reports {self._logs.certificate_error}"
        if known in ("", self._options.member.peer_url):
            return ""
        return f"; the members still know this machine as {known}"


def _without_tls(url: str) -> str:
    return url.replace("https://", "http://")


def indicates_corruption(log_lines: Iterable[str]) -> bool:
    """Return whether etcd's last log lines show that it exited because of corrupt data."""
    lines = list(log_lines)
    return any(map(_CORRUPTION.search, lines)) and not any(map(_OTHER_FAILURE.search, lines))


class CorruptionDetector:
    """Detects corrupt etcd data by counting the starts that failed because of it.

    A port in use, a full disk or a wrong flag also make etcd exit, but its last log lines tell
    these cases apart.
    """

    def __init__(self, context: ManagerContext) -> None:
        self._context = context
        self._failures = 0
        self.waits_for = ""

    def record_exit(self, log_lines: Iterable[str], *, has_responded: bool) -> None:
        """Record an exit of etcd. An exit after etcd has responded does not count as corruption."""
        self._failures = (
            0 if has_responded or not indicates_corruption(log_lines) else self._failures + 1
        )
        if not self._failures:
            self.waits_for = ""

    async def should_replace_data(self) -> bool:
        """Return whether the data is corrupt, and the other members can safely replace it."""
        if self._failures < _CORRUPT_STARTS_MAX:
            return False
        try:
            reason = await reason_to_keep_data(self._context)
        except DecubeError as error:
            reason = error.message
        if reason:
            reason = f"the data is damaged, but stays: {reason}"
            if reason != self.waits_for:
                _log.error(reason)
        else:
            self._failures = 0
        self.waits_for = reason
        return not reason
