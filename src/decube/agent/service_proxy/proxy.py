"""The sync loop of the Service proxy: from informers to a proxier, with retries and resyncs.

When another program changes the nftables table, a full sync replaces it. Until the informers have
synced, it is instead restored from the file that the previous agent process saved. Reserved
addresses are exempt from all these rules.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from itertools import chain
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.node_state.problems import PROXY_DEGRADED, NodeProblemTracker, NodeProblemType
from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.health_checks import HealthCheckNodePortServer
from decube.agent.service_proxy.machine import MachineAddresses
from decube.agent.service_proxy.nft import is_nft_installed
from decube.agent.service_proxy.nftables import NftablesProxier
from decube.agent.service_proxy.nftables_monitor import watch_nftables_tables
from decube.agent.service_proxy.proxy_health import ProxyHealthServer
from decube.agent.service_proxy.reserved_rules import (
    exempt_from_loaded_rules,
    exempt_from_saved_rules,
)
from decube.agent.service_proxy.saved_rules import NftablesRulesFile
from decube.agent.service_proxy.service_events import ServiceEventReporter
from decube.agent.service_proxy.table import TABLE_NAME
from decube.agent.service_proxy.userspace import UserspaceProxier
from decube.client.kubernetes.informer import Change, SharedInformer
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Unavailable
from decube.kube.metadata import KubernetesObject, ObjectKey, labels_of
from decube.model.cluster_networks import ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from decube.agent.node_state.services import ServiceAndEndpointInformers
    from decube.agent.service_proxy.service_events import RecordWarning
    from decube.kit.clock import Clock
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import Node

_SERVICE_PROXY_NAME: Final = "service.kubernetes.io/service-proxy-name"
"""The label of Services that another proxy handles."""
_RETRY_PERIOD_S: Final = 10.0
_FULL_SYNC_PERIOD_S: Final = 1800.0
_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_RULES_FAILED: Final = NodeProblemType(PROXY_DEGRADED, "ServiceRulesFailed")
_NOT_SERVED: Final = NodeProblemType(PROXY_DEGRADED, "ServiceNotServed")
_RESERVED: Final = NodeProblemType(PROXY_DEGRADED, "ReservedAddress")
_HEALTH_PORT_BUSY: Final = NodeProblemType(PROXY_DEGRADED, "HealthPortUnavailable")
_log = structlog.get_logger("decube.service_proxy")


class ServiceProxy:
    """Proxies the Services of one node, like kube-proxy. Its nftables rules outlive it."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        nodes: SharedInformer[Node],
        informers: ServiceAndEndpointInformers,
        node: str,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        data_directory: Path,
        networks: ClusterNetworks = ClusterNetworks(),  # noqa: B008 - immutable
        machine: MachineAddresses | None = None,
        record_warning: RecordWarning = lambda *_: None,
    ) -> None:
        """`nodes` must include the Node named `node`."""
        self._nodes = nodes
        self._informers = informers
        self._clock = clock
        self._problems = problems
        mode = "nftables" if is_nft_installed() else "userspace"
        families = networks.families
        self._health = ProxyHealthServer(node, families, mode, clock)
        self._proxies = [_SingleStackProxy(node, family, self._health) for family in families]
        if not problems.owns_network:
            for proxy in self._proxies:
                proxy.desired.detect_local_traffic_by_cluster_cidr(networks)
        self._families = families
        self._machine = machine = machine or MachineAddresses()
        self._events = {
            proxy: ServiceEventReporter(proxy.desired, machine, record_warning)
            for proxy in self._proxies
        }
        self._unsynced: set[object] = {nodes, informers.services, informers.slices, machine}
        self._has_synced = asyncio.Event()
        self._table_lock = asyncio.Lock()
        """Held while the table of an earlier agent is amended, which the first sync replaces."""
        self._saved = NftablesRulesFile(data_directory, TABLE_NAME, problems, clock)

    async def run(self) -> None:
        """Sync the proxy rules with the Services until cancelled.

        Raises `Unauthenticated`, or `Unavailable` if nftables cannot be watched.
        """
        informers = self._informers
        with ExitStack() as stack:
            if is_nft_installed():
                stack.enter_context(watch_nftables_tables({TABLE_NAME}, self._request_full_sync))
            else:
                _log.warning("services are slow until nftables is installed")
            for proxy in self._proxies:
                stack.callback(proxy.close)
            stack.callback(self._health.close)
            await self._listen_on_proxy_health_ports()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._watch_node_for_healthz(), name="proxy-watch")
                for watch in (
                    self._follow_machine(),
                    self._apply_informer_changes(self._nodes, DesiredProxyState.update_node),
                    self._apply_informer_changes(
                        informers.services, DesiredProxyState.update_services
                    ),
                    self._apply_informer_changes(
                        informers.slices, DesiredProxyState.update_endpoint_slices
                    ),
                ):
                    tasks.create_task(watch, name="proxy-watch")
                tasks.create_task(self._retry_and_resync_loop(), name="proxy-resync")
                tasks.create_task(self._saved.run_save_loop(), name="proxy-save")
                await self._saved.enforce_saved_rules_during_startup(
                    self._has_synced.wait(),
                    lambda script: exempt_from_saved_rules(
                        script, self._machine.reserved, self._families
                    ),
                )
                async with self._table_lock:
                    for proxy in self._proxies:
                        tasks.create_task(self._sync_loop(proxy), name="proxy-sync")

    async def _apply_informer_changes[ObjectT: KubernetesObject](
        self,
        informer: SharedInformer[ObjectT],
        update: Callable[[DesiredProxyState, Iterable[Change[ObjectT]]], None],
    ) -> None:
        async for changes in informer.changes():
            for proxy in self._proxies:
                update(proxy.desired, map(_filter_by_service_proxy_name, changes))
            self._unsynced.discard(informer)
            self._request_sync()

    async def _follow_machine(self) -> None:
        machine, exempted = self._machine, self._machine.reserved
        async for _ in machine.changes():
            changes = [
                proxy.desired.update_reserved_addresses(machine.reserved) for proxy in self._proxies
            ]
            if self._unsynced and exempted is not machine.reserved:
                with suppress(Unavailable):  # It is tried again with the next change.
                    async with self._table_lock:
                        reserved = machine.reserved
                        await exempt_from_loaded_rules(reserved, self._families)
                        exempted = reserved
            if machine.has_synced and machine in self._unsynced:
                self._unsynced.discard(machine)
                self._request_sync()
            elif any(changes):
                self._request_sync()
            elif not self._unsynced:
                for proxy in self._proxies:
                    if not proxy.desired.is_dirty:
                        self._record_events(proxy)

    def _record_events(self, proxy: _SingleStackProxy) -> None:
        self._events[proxy].record_new_events(takes_ports=proxy.uses_nftables)

    async def _listen_on_proxy_health_ports(self) -> None:
        await self._health.listen()
        self._problems.report_or_clear_problem_with_details(
            _HEALTH_PORT_BUSY,
            self._health.errors_by_port,
            "Services work, but load balancers cannot check this proxy until the port is free",
        )

    async def _watch_node_for_healthz(self) -> None:
        async for changes in self._nodes.changes():
            self._health.update_node(changes)

    def _request_sync(self) -> None:
        # Wait for all caches: a Service without its endpoints would reject connections.
        if not self._unsynced:
            self._has_synced.set()
            for proxy in self._proxies:
                proxy.needs_sync.set()

    def _request_full_sync(self) -> None:
        for proxy in self._proxies:
            proxy.needs_full_sync = True
        self._request_sync()

    async def _sync_loop(self, proxy: _SingleStackProxy) -> None:
        """Sync one IP family after each change. Changes that arrive during a sync are batched."""
        backoff = Backoff(_BACKOFF, clock=self._clock)
        while True:
            await proxy.needs_sync.wait()
            proxy.needs_sync.clear()
            await proxy.sync()
            self._health.record_sync_result(
                proxy.desired.family, has_succeeded=not proxy.sync_error
            )
            self._report_sync_errors()
            if proxy.sync_error:
                proxy.needs_sync.set()
                await backoff.pause()
            else:
                backoff.reset()
                self._record_events(proxy)
                self._saved.schedule_save(self._render_nft_restore_script)

    def _render_nft_restore_script(self) -> Iterable[str]:
        return chain.from_iterable([proxy.render_table_script() for proxy in self._proxies])

    async def _retry_and_resync_loop(self) -> None:
        """Periodically retry Services that failed to sync and health ports that failed to open.

        At a longer interval, also requests a full sync of all proxy rules.
        """
        last_full_sync_s = self._clock.monotonic_s()
        while True:
            await self._clock.sleep(_RETRY_PERIOD_S)
            await self._listen_on_proxy_health_ports()
            if self._clock.monotonic_s() - last_full_sync_s >= _FULL_SYNC_PERIOD_S:
                last_full_sync_s = self._clock.monotonic_s()
                self._request_full_sync()
            for proxy in self._proxies:
                if proxy.errors_by_service:
                    proxy.needs_retry = True
                    proxy.needs_sync.set()

    def _report_sync_errors(self) -> None:
        if error := next((proxy.sync_error for proxy in self._proxies if proxy.sync_error), ""):
            self._problems.report(_RULES_FAILED, f"Services cannot be updated: {error}")
        else:
            self._problems.clear(_RULES_FAILED)
        errors = {
            f"Service {namespace}/{name}": message
            for proxy in self._proxies
            for (namespace, name), message in proxy.errors_by_service.items()
        }
        self._problems.report_or_clear_problem_with_details(_NOT_SERVED, errors)
        skipped = {
            f"Service {namespace}/{name}": message
            for proxy in self._proxies
            for (namespace, name), message in proxy.desired.reserved_errors.items()
        }
        remedy = "such addresses are not served: change or delete the Service"
        self._problems.report_or_clear_problem_with_details(_RESERVED, skipped, remedy)


class _SingleStackProxy:
    """The Service proxy for one IP family. Its failures do not affect the other family."""

    def __init__(self, node: str, family: IpFamily, health: ProxyHealthServer) -> None:
        self.desired = DesiredProxyState(node, family)
        self.needs_sync = asyncio.Event()
        self.needs_full_sync = False
        self.needs_retry = False
        self.sync_error = ""
        self.errors_by_service: dict[ObjectKey, str] = {}
        """An error message for each Service that is not fully proxied."""
        self._proxier = NftablesProxier() if is_nft_installed() else UserspaceProxier()
        self._health_checks = HealthCheckNodePortServer(self.desired, health.is_healthy)

    @property
    def uses_nftables(self) -> bool:
        """Whether the kernel translates addresses, and not this process."""
        return isinstance(self._proxier, NftablesProxier)

    async def sync(self) -> None:
        """Sync the proxy rules and health check ports with the Services, and record errors."""
        if self.needs_full_sync:
            self.needs_full_sync = self._proxier.is_synced = False
        try:
            if self.needs_retry:
                self.needs_retry = False
                await self._proxier.recheck_rejected_rules(self.desired)
            await self._proxier.sync(self.desired)
        except Unavailable as error:
            self.sync_error = error.message
        else:
            await self._health_checks.sync()
            self.sync_error, self.errors_by_service = "", self._find_errors_by_service()

    def render_table_script(self) -> Iterable[str]:
        """Return the `nft` script that recreates the Service rules; empty in userspace mode."""
        if isinstance(self._proxier, NftablesProxier):
            return self._proxier.render_table_script(self.desired.family)
        return ()

    def close(self) -> None:
        """Close all sockets."""
        self._proxier.close()
        self._health_checks.close()

    def _find_errors_by_service(self) -> dict[ObjectKey, str]:
        desired, port_errors = self.desired, self._health_checks.errors
        errors = {
            key: port_errors[port]
            for key, port in desired.health_ports.items()
            if port in port_errors
        }
        for address, message in self._proxier.errors_by_service_address(desired).items():
            errors[desired.service_owning_address(address)] = message
        return errors | desired.invalid


def _filter_by_service_proxy_name[ObjectT: KubernetesObject](
    change: Change[ObjectT],
) -> Change[ObjectT]:
    """Turn a watch event into a deletion if the `service-proxy-name` label names another proxy."""
    if change.object is not None and _SERVICE_PROXY_NAME in labels_of(change.object):
        return Change(change.key, None)
    return change
