"""Enforces NetworkPolicies for the pods of this node.

The agent matches policies against its own pods, so a pod is isolated before its containers start.
The server streams the IPs of the peer pods. When another program changes the nftables tables,
a full sync replaces them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus
from itertools import chain
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.network.policy_chains import (
    PodLabelsAndIps,
    parse_network_policy,
    plan_chains_for_isolated_pods,
)
from decube.agent.network.policy_table import (
    TABLE_NAME,
    BlockPodIpv6NftablesTable,
    NetworkPolicyNftablesTable,
)
from decube.agent.node_state.problems import POLICY_DEGRADED, NodeProblemTracker, NodeProblemType
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.agent.service_proxy.nftables_monitor import watch_nftables_tables
from decube.agent.service_proxy.saved_rules import NftablesRulesFile
from decube.client.http_client import HttpClient
from decube.client.kubernetes.informer import Informer
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.net.ip_families import IPV6
from decube.kube.kinds import NETWORK_POLICIES
from decube.kube.metadata import ObjectKey, labels_of, namespace_of, uid_of
from decube.kube.policies.protocol import PeerPodIpUpdate

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence
    from pathlib import Path

    from decube.agent.network.policy_chains import ParsedNetworkPolicy, PodChains
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import Pod

_STREAM_IDLE_TIMEOUT_S: Final = 45.0
_RETRY_PERIOD_S: Final = 10.0
_INITIAL_SYNC_TIMEOUT_S: Final = 20.0
_BACKOFF: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_RULES_FAILED: Final = NodeProblemType(POLICY_DEGRADED, "PolicyRulesFailed")
_RULE_SKIPPED: Final = NodeProblemType(POLICY_DEGRADED, "PolicyRuleLeftOut")
_ADDRESSES_UNAVAILABLE: Final = NodeProblemType(POLICY_DEGRADED, "PolicyAddressesUnavailable")
_FAILURE_THRESHOLD: Final = 4
"""Stream failures before a problem is reported, so that a server restart is tolerated."""
_log = structlog.get_logger("decube.agent")


class NetworkPolicyController:
    """Syncs the node's nftables rules with the NetworkPolicies. The rules outlive the agent."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        api: KubernetesClient,
        config: ClientConfig,
        runtime: ContainerRuntime,
        node: str,
        clock: Clock,
        *,
        problems: NodeProblemTracker,
        families: Sequence[IpFamily],
        data_directory: Path,
    ) -> None:
        self._saved = NftablesRulesFile(data_directory, TABLE_NAME, problems, clock)
        self._families = families
        self._problems = problems
        self._api = api
        self._config = config
        self._runtime = runtime
        self._clock = clock
        self._stream_path = f"/decube/v1/agents/{node}/policy-addresses"
        self._informer = Informer(api, NETWORK_POLICIES)
        self._policies: dict[ObjectKey, ParsedNetworkPolicy] = {}
        self._pods: dict[str, PodLabelsAndIps] = {}
        self._tables = [NetworkPolicyNftablesTable(family) for family in families]
        self._ipv6_block = None if IPV6 in families else BlockPodIpv6NftablesTable()
        self._desired: dict[IpFamily, PodChains] = {}
        """Cleared after pods or policies have changed."""
        self._needs_full_sync = False
        self._unsynced = {"pods", "policies", "addresses"}
        self._has_synced = asyncio.Event()
        self._has_had_policies = asyncio.Event()
        self._needs_sync = asyncio.Event()
        self._table_lock = asyncio.Lock()

    def track_pod(self, pod: Pod, ips: tuple[str, ...]) -> None:
        """Store a local pod's IPs and labels, against which NetworkPolicies are matched."""
        new = PodLabelsAndIps(namespace_of(pod), labels_of(pod), ips)
        if self._pods.get(uid_of(pod)) != new:
            # An IP may be reused from a pod that has just terminated.
            self._pods = {
                uid: old for uid, old in self._pods.items() if set(ips).isdisjoint(old.ips)
            }
            self._pods[uid_of(pod)] = new
            self._invalidate_desired_chains()

    def untrack_pod(self, uid: str) -> None:
        """Remove the NetworkPolicy rules of a deleted pod."""
        if self._pods.pop(uid, None) is not None:
            self._invalidate_desired_chains()

    async def enforce_policies_for_pod(self, uid: str, *, can_wait: bool) -> None:
        """Load a pod's NetworkPolicy rules before its containers start. Raises `Unavailable`.

        Without `can_wait`, as for static pods, defers the rules until the API server is reachable.
        """
        if uid not in self._pods:
            return  # it uses the host network
        if can_wait:
            await self._wait_for_pod_and_policy_cache_sync()
        if not self._has_synced.is_set():
            return
        try:
            await self._sync_nftables_rules()
        except Unavailable:
            # A failed sync blocks only the pods that a policy selects.
            pods = [self._pods[uid]] if uid in self._pods else []
            plans = (
                plan_chains_for_isolated_pods(pods, self._policies.values(), family)
                for family in self._families
            )
            if any(chains for plan in plans for chains in plan.values()):
                raise

    async def run(self) -> None:
        """Sync nftables with the NetworkPolicies until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_nftables_tables(), name="policies-nftables")
            tasks.create_task(self._track_already_running_pods(), name="policies-pods")
            tasks.create_task(self._watch_policies(), name="policies")
            tasks.create_task(self._watch_policy_peer_ips(), name="policies-addresses")
            tasks.create_task(self._sync_rules_on_change(), name="policies-sync")
            tasks.create_task(self._retry_rejected_rules_periodically(), name="policies-retry")
            tasks.create_task(self._saved.run_save_loop(), name="policies-save")

    async def _watch_nftables_tables(self) -> None:
        """Request a full sync whenever another program changes the tables."""
        while True:
            # On a kernel without nftables, the sync reports the error, and other pods must start.
            with (
                suppress(Unavailable),
                watch_nftables_tables({TABLE_NAME}, self._request_full_sync),
            ):
                self._request_full_sync()  # Changes may have been missed until now.
                await asyncio.Future()
            await self._clock.sleep(_RETRY_PERIOD_S)

    async def _wait_for_pod_and_policy_cache_sync(self) -> None:
        try:
            async with asyncio.timeout(_INITIAL_SYNC_TIMEOUT_S):
                await self._has_synced.wait()
        except TimeoutError as error:
            sources = " and ".join(sorted(self._unsynced))
            raise Unavailable(f"the {sources} for network policies have not come yet") from error

    async def _track_already_running_pods(self) -> None:
        """Track the pods that already run, so that the first nftables sync covers them too."""
        backoff = Backoff(_BACKOFF, clock=self._clock)
        while True:
            try:
                for sandbox in await self._runtime.list_sandboxes({}):
                    ips = await self._runtime.sandbox_ips(sandbox.id) if sandbox.is_ready else []
                    if ips and POD_UID_LABEL in sandbox.labels:
                        pod = PodLabelsAndIps(sandbox.namespace, sandbox.labels, tuple(ips))
                        self._pods.setdefault(sandbox.uid, pod)
            except DecubeError as error:
                _log.warning("the pods of this node are unknown", error=error.message)
                await backoff.pause()
            else:
                self._mark_cache_synced("pods")
                self._invalidate_desired_chains()
                return

    async def _watch_policies(self) -> None:
        async for changes in self._informer.changes():
            for key, policy in changes:
                self._policies.pop(key, None)
                if policy is not None and (parsed := parse_network_policy(policy, self._families)):
                    self._policies[key] = parsed
            if self._informer.objects:
                self._has_had_policies.set()
            elif not self._has_had_policies.is_set():
                self._mark_cache_synced("addresses")
            self._mark_cache_synced("policies")
            self._invalidate_desired_chains()

    async def _watch_policy_peer_ips(self) -> None:
        await self._has_had_policies.wait()  # Until then, each agent saves a connection.
        backoff, failures = Backoff(_BACKOFF, clock=self._clock), 0
        while True:
            try:
                async for update in self._stream_policy_peer_ip_updates():
                    for table in self._tables:
                        table.update_peer_pod_ips(update)
                    self._mark_cache_synced("addresses")
                    self._needs_sync.set()
                    self._problems.clear(_ADDRESSES_UNAVAILABLE)
                    backoff.reset()
                    failures = 0
            except DecubeError as error:
                failures += 1
                if failures >= _FAILURE_THRESHOLD and self._policies:
                    message = f"the addresses of pods for policies are outdated: {error.message}"
                    self._problems.report(_ADDRESSES_UNAVAILABLE, message)
            await self._clock.sleep(backoff.next_delay_s() + self._api.reconnection_jitter_s())

    async def _stream_policy_peer_ip_updates(self) -> AsyncIterator[PeerPodIpUpdate]:
        """Yield changes to the IPs of pods that NetworkPolicies select. Raises `DecubeError`."""
        http = HttpClient(self._config.destination)
        try:
            async with http.stream(
                self._stream_path,
                token=self._config.token,
                headers=self._config.headers,
                idle_timeout_s=_STREAM_IDLE_TIMEOUT_S,
            ) as (response, batches):
                if response.status != HTTPStatus.OK:
                    raise Unavailable(f"the server responded with status {response.status}")
                async for lines in batches:
                    for line in lines:
                        yield msgspec.json.decode(line, type=PeerPodIpUpdate)
        finally:
            http.close()

    def _mark_cache_synced(self, source: str) -> None:
        self._unsynced.discard(source)
        if not self._unsynced:
            self._has_synced.set()

    def _invalidate_desired_chains(self) -> None:
        self._desired.clear()
        self._needs_sync.set()

    def _request_full_sync(self) -> None:
        self._needs_full_sync = True
        self._needs_sync.set()

    async def _sync_rules_on_change(self) -> None:
        """Sync the nftables rules after each change. Changes during a sync are batched."""
        backoff = Backoff(_BACKOFF, clock=self._clock)
        async with self._table_lock:
            await self._saved.enforce_saved_rules_during_startup(self._has_synced.wait())
        while True:
            await self._needs_sync.wait()
            self._needs_sync.clear()
            try:
                await self._sync_nftables_rules()
            except Unavailable as error:
                message = f"network policies cannot be updated: {error.message}"
                self._problems.report(_RULES_FAILED, message)
                self._needs_sync.set()
                await backoff.pause()
            else:
                backoff.reset()
                self._problems.clear(_RULES_FAILED)
                self._problems.report_or_clear_problem_with_details(
                    _RULE_SKIPPED, self._errors_by_network_policy()
                )

    async def _sync_nftables_rules(self) -> None:
        """Sync the table of each IP family, even if another one fails. Raises `Unavailable`."""
        async with self._table_lock:
            if self._needs_full_sync:
                self._needs_full_sync = False
                for table in self._tables:
                    table.is_synced = False
                if self._ipv6_block is not None:
                    self._ipv6_block.is_synced = False
            errors = []
            for table in self._tables:
                try:
                    await table.sync(self._desired_chains(table.family))
                except Unavailable as error:
                    errors.append(error)
            if self._ipv6_block is not None:
                await self._ipv6_block.sync()
            if errors:
                raise errors[0]
            self._saved.schedule_save(self._render_nft_restore_script)

    def _render_nft_restore_script(self) -> Iterable[str]:
        scripts = [
            table.render_table_script(self._desired_chains(table.family)) for table in self._tables
        ]
        return chain(*scripts, self._ipv6_block.render_table_script() if self._ipv6_block else ())

    def _desired_chains(self, family: IpFamily) -> PodChains:
        if family not in self._desired:
            pods, policies = self._pods.values(), self._policies.values()
            self._desired[family] = plan_chains_for_isolated_pods(pods, policies, family)
        return self._desired[family]

    async def _retry_rejected_rules_periodically(self) -> None:
        while True:
            await self._clock.sleep(_RETRY_PERIOD_S)
            if not self._errors_by_network_policy():
                continue
            async with self._table_lock:
                if self._ipv6_block is not None and self._ipv6_block.error:
                    self._ipv6_block.is_synced = False
                try:
                    for table in self._tables:
                        await table.recheck_rejected_rules()
                except Unavailable:
                    self._needs_full_sync = True  # The next sync reports the error.
            self._needs_sync.set()

    def _errors_by_network_policy(self) -> dict[str, str]:
        """Return an error message for each NetworkPolicy that is not fully programmed."""
        errors = {}
        rejected = {rule: error for table in self._tables for rule, error in table.rejected.items()}
        for (namespace, name), policy in self._policies.items():
            rules = (rule for rules in policy.rules.values() for rule in rules) if rejected else ()
            reasons = (rejected[rule.expression] for rule in rules if rule.expression in rejected)
            if reason := policy.error or next(reasons, ""):
                errors[f"NetworkPolicy {namespace}/{name}"] = f"a rule allows nothing: {reason}"
        if self._ipv6_block is not None and self._ipv6_block.error and self._policies:
            errors["link-local IPv6"] = f"it is not blocked: {self._ipv6_block.error}"
        return errors
