"""Reconciles the host's interfaces, addresses and routes with the agent's desired state.

It is level-triggered: each reconciliation reads the kernel's state, asks every component for its
desired state, and applies the difference. Netlink notifications only say when to do that. Sysctls
and files send none, so they are polled. No process is started, and nothing is undone at exit.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.agent.network import rtnetlink
from decube.agent.network.desired import ConfigFile, DesiredNetwork, Link, ObservedNetwork, Sysctl
from decube.agent.network.diff import NetworkChange, plan_network_changes
from decube.kit.errors import DecubeError, Unavailable, system_reason
from decube.kit.files import replace_file
from decube.kit.net.netlink import NETLINK_ROUTE, NetlinkClient, NetlinkSubscription
from decube.kit.tasks import wait_at_most

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from pathlib import Path

    from decube.agent.node_state.problems import NodeProblemTracker, NodeProblemType
    from decube.kit.clock import Clock
    from decube.kit.net.netlink import NetlinkMessage

    NetworkPlanner = Callable[[ObservedNetwork], DesiredNetwork | None]

_POLL_PERIOD_S: Final = 4.0
_RETRY_PERIOD_S: Final = 4.0
_RESYNC_PERIOD_S: Final = 60.0
_PAUSE_S: Final = 0.25
"""Between two reconciliations, so that a burst of notifications causes few."""
_PASSES_MAX: Final = 4
"""A change can have side effects: an IPv4 address takes the others of its subnet with it."""
_ERRORS_LISTED_MAX: Final = 3
_log = structlog.get_logger("decube.agent")


class DesiredNetworkProvider(NamedTuple):
    """Supplies one component's desired network state, and the Node condition to set on failure."""

    problem: NodeProblemType
    impact: str
    """What a failure means for users. It starts the message of the node condition."""
    plan: NetworkPlanner
    """Returns the desired state, without I/O. With None, it is not known yet, and nothing is
    changed or reported. A `DecubeError` is reported."""
    configure: Callable[[ObservedNetwork], Awaitable[None]] | None = None
    """Called after each reconciliation, for state that `DesiredNetwork` cannot express. A
    `DecubeError` is reported and retried."""


class HostNetworkReconciler:
    """Reconciles the host's network with all components' desired state, and reports failures."""

    def __init__(self, problems: NodeProblemTracker, clock: Clock) -> None:
        self.observed = ObservedNetwork()
        """The kernel's state at the end of the last reconciliation."""
        self._problems = problems
        self._clock = clock
        self._providers: dict[NodeProblemType, DesiredNetworkProvider] = {}
        self._callbacks: list[Callable[[ObservedNetwork], None]] = []
        self._is_requested = asyncio.Event()
        self._lock = asyncio.Lock()
        self._has_failed = False
        self._polled_contents: dict[Path, str] = {}
        self._links_with_neighbours: set[int] = set()

    def add_desired_state_provider(self, provider: DesiredNetworkProvider) -> None:
        """Register a provider of desired network state, and request a sync.

        Replaces any provider that reports its failures with the same Node condition (`problem`).
        """
        self._providers[provider.problem] = provider
        self.request_sync()

    def add_post_reconcile_callback(self, callback: Callable[[ObservedNetwork], None]) -> None:
        """Register a callback that gets the observed host network after each reconciliation."""
        self._callbacks.append(callback)

    def request_sync(self) -> None:
        """Trigger a reconciliation soon, because a component's desired state may have changed."""
        self._is_requested.set()

    async def run(self) -> None:
        """Reconcile on requests, on notifications of the kernel and on a timer, until cancelled."""
        with NetlinkSubscription(
            NETLINK_ROUTE,
            rtnetlink.NOTIFICATION_GROUPS,
            self._on_netlink_notification,
            self.request_sync,
        ):
            while True:
                await self.reconcile()
                await self._clock.sleep(_PAUSE_S)
                await self._wait_until_sync_is_due()

    async def reconcile(self) -> None:
        """Apply all desired state to the host's network now, and report failures on the Node."""
        async with self._lock:
            self._is_requested.clear()
            providers = list(self._providers.values())
            planners = [provider.plan for provider in providers]
            self.observed, diffs = await _apply_changes_until_converged(
                planners, _apply_and_log_changes
            )
            for callback in self._callbacks:
                callback(self.observed)
            self._has_failed = False
            for provider, diff in zip(providers, diffs, strict=True):
                if diff.desired is not None or diff.errors:
                    await self._run_post_sync_hook_and_report_errors(provider, diff.errors)
            self._record_files_and_links_to_check_for_drift(
                [diff for diff in diffs if diff.desired]
            )

    async def _run_post_sync_hook_and_report_errors(
        self, provider: DesiredNetworkProvider, errors: list[str]
    ) -> None:
        """Run a network component's `configure` hook, and set or clear its failure condition.

        The Node condition is set if the hook fails or there are earlier `errors`.
        """
        if provider.configure is not None:
            try:
                await provider.configure(self.observed)
            except DecubeError as error:
                errors = [*errors, error.message]
        if errors:
            self._has_failed = True
            self._problems.report(
                provider.problem, f"{provider.impact}: {_join_errors_truncated(errors)}"
            )
        else:
            self._problems.clear(provider.problem)

    def _record_files_and_links_to_check_for_drift(self, diffs: Iterable[_NetworkDiff]) -> None:
        """Record which files, and which interfaces' ARP/NDP and FDB entries, to watch for drift."""
        self._polled_contents, self._links_with_neighbours = {}, set()
        for diff in diffs:
            self._polled_contents |= diff.contents
            desired = diff.desired or DesiredNetwork()
            names = {neighbour.link for neighbour in desired.neighbours}
            for name in names.union(entry.link for entry in desired.fdb_entries):
                with suppress(OSError):
                    self._links_with_neighbours.add(socket.if_nametoindex(name))

    def _on_netlink_notification(self, notification: NetlinkMessage) -> None:
        # Ordinary traffic changes the neighbours of the other links all the time.
        index = rtnetlink.parse_neighbour_event_ifindex(notification)
        if index is None or index in self._links_with_neighbours:
            self.request_sync()

    async def _wait_until_sync_is_due(self) -> None:
        period_s = _RETRY_PERIOD_S if self._has_failed else _RESYNC_PERIOD_S
        deadline_s = self._clock.monotonic_s() + period_s
        while not self._is_requested.is_set():
            remaining_s = deadline_s - self._clock.monotonic_s()
            if remaining_s <= 0 or _read_files(self._polled_contents) != self._polled_contents:
                return
            await wait_at_most(self._is_requested.wait(), min(remaining_s, _POLL_PERIOD_S))


async def reconcile_host_network_once(*planners: NetworkPlanner) -> None:
    """Reconcile the host's network once, outside the agent's loop. Raises `Unavailable`."""
    _, diffs = await _apply_changes_until_converged(planners, apply_network_changes)
    if errors := [error for diff in diffs for error in diff.errors]:
        raise Unavailable(_join_errors_truncated(errors))


async def read_host_network_state() -> ObservedNetwork:
    """Return the host's current links, addresses, routes and neighbours. Raises `Unavailable`."""
    try:
        # In a thread, because the kernel makes it wait for other changes of the network.
        return await asyncio.to_thread(rtnetlink.read_host_network)
    except OSError as error:
        raise Unavailable(f"cannot read the host's network: {system_reason(error)}") from error


async def apply_network_changes(changes: Iterable[NetworkChange]) -> dict[NetworkChange, str]:
    """Apply all changes to the host's network, and return an error message for each failed one."""

    def apply_all() -> dict[NetworkChange, str]:
        errors = {}
        with NetlinkClient(NETLINK_ROUTE) as kernel:
            for change in changes:
                try:
                    _apply_network_change(kernel, change)
                except OSError as error:
                    errors[change] = f"cannot {change}: {system_reason(error)}"
        return errors

    return await asyncio.to_thread(apply_all)


class _NetworkDiff(NamedTuple):
    """One component's desired network state, and how the host differs from it."""

    desired: DesiredNetwork | None
    contents: dict[Path, str]
    changes: list[NetworkChange]
    errors: list[str]


async def _apply_and_log_changes(changes: Sequence[NetworkChange]) -> dict[NetworkChange, str]:
    """Apply changes to the host's network, and log them for administrators."""
    errors = await apply_network_changes(changes)
    applied = [
        str(change)
        for change in changes
        # Each new pod causes a change of its bridge port.
        if change not in errors and not (isinstance(change.target, Link) and change.target.master)
    ]
    if applied:
        _log.info("changed the host's network", changes=_join_errors_truncated(applied))
    return errors


async def _apply_changes_until_converged(
    planners: Sequence[NetworkPlanner],
    apply: Callable[[Sequence[NetworkChange]], Awaitable[dict[NetworkChange, str]]],
) -> tuple[ObservedNetwork, list[_NetworkDiff]]:
    """Diff and apply until no change remains or no progress is made. Raises `Unavailable`."""
    errors: dict[NetworkChange, str] = {}
    attempts: list[set[NetworkChange]] = []
    while True:
        observed = await read_host_network_state()
        diffs = [_diff_desired_and_observed(plan, observed) for plan in planners]
        changes = [change for diff in diffs for change in diff.changes]
        # If nothing has succeeded since these changes failed, they would fail again.
        is_stuck = bool(attempts) and errors.keys() == attempts[-1] == set(changes)
        if not changes or is_stuck or len(attempts) == _PASSES_MAX:
            break
        errors = await apply(changes)
        attempts.append(set(changes))
    for diff in diffs:
        for change in diff.changes:
            if change in errors:
                diff.errors.append(errors[change])
            elif all(change in attempt for attempt in attempts):
                diff.errors.append(f"another program keeps changing {change.target}")
    return observed, diffs


def _diff_desired_and_observed(plan: NetworkPlanner, observed: ObservedNetwork) -> _NetworkDiff:
    try:
        desired = plan(observed)
    except DecubeError as error:
        return _NetworkDiff(None, {}, [], [error.message])
    if desired is None:
        return _NetworkDiff(None, {}, [], [])
    paths = [sysctl.path for sysctl in desired.sysctls] + [file.path for file in desired.files]
    contents = _read_files(paths)
    return _NetworkDiff(desired, contents, plan_network_changes(desired, observed, contents), [])


def _read_files(paths: Iterable[Path]) -> dict[Path, str]:
    """Return the content of each file, "" if it cannot be read."""
    contents = dict.fromkeys(paths, "")
    for path in contents:
        with suppress(OSError), path.open("rb", buffering=0) as file:
            contents[path] = file.readall().decode(errors="replace")
    return contents


def _apply_network_change(kernel: NetlinkClient, change: NetworkChange) -> None:
    verb, target = change
    if isinstance(target, Sysctl):
        target.path.write_text(target.value)
    elif isinstance(target, ConfigFile):
        target.path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(target.path, target.content.encode(), mode=0o644)
    elif verb == "delete":
        rtnetlink.delete_netlink_object(kernel, target)
    elif verb == "create" and isinstance(target, Link):
        rtnetlink.create_link(kernel, target)
    else:
        rtnetlink.upsert_netlink_object(kernel, target)


def _join_errors_truncated(messages: Sequence[str]) -> str:
    omitted = len(messages) - _ERRORS_LISTED_MAX
    return "; ".join(messages[:_ERRORS_LISTED_MAX]) + (f"; and {omitted} more" * (omitted > 0))
