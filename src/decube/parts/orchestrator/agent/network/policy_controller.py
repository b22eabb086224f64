"""Keeps the connections of this node's pods to what their NetworkPolicies allow.

The agent finds the policies of its pods itself, so a pod is protected before its containers start.
The server sends the addresses of other pods.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.client.http_client import HttpClient
from decube.client.kubernetes.informer import Informer
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.parts.orchestrator.agent.network.policy_table import (
    LocalPod,
    PolicyTable,
    parse_policy,
    plan_chains,
)
from decube.parts.orchestrator.agent.runtime.cri_config import POD_UID_LABEL
from decube.parts.orchestrator.model.kinds import NETWORK_POLICIES
from decube.parts.orchestrator.node_state.problems import POLICY_DEGRADED, Problem
from decube.parts.orchestrator.policies.protocol import PodGroupUpdate

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.containers.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.network.policy_table import ParsedPolicy, PodChains
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.node_state.problems import NodeProblems

_SILENCE_S_MAX: Final = 45.0
_CHECK_S: Final = 10.0
_OK: Final = 200
_COMPLETE_S_MAX: Final = 20.0
_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=10.0)
_NOT_LOADED: Final = Problem(POLICY_DEGRADED, "PolicyRulesFailed")
_LEFT_OUT: Final = Problem(POLICY_DEGRADED, "PolicyRuleLeftOut")
_NO_ADDRESSES: Final = Problem(POLICY_DEGRADED, "PolicyAddressesUnavailable")
_FAILURES_UNTIL_REPORTED: Final = 4
"""The restart of a server is not a problem of this node."""
_log = structlog.get_logger("decube.agent")


class NetworkPolicyController:
    """The policies of a node. Its rules stay when it stops."""

    def __init__(  # noqa: PLR0913 - what the agent decides
        self,
        api: KubernetesClient,
        access: ClientConfig,
        runtime: ContainerRuntime,
        name: str,
        clock: Clock,
        *,
        problems: NodeProblems,
    ) -> None:
        self._problems = problems
        self._access = access
        self._runtime = runtime
        self._clock = clock
        self._path = f"/decube/v1/agents/{name}/policy-addresses"
        self._followed = Informer(api, NETWORK_POLICIES)
        self._policies: dict[tuple[str, str], ParsedPolicy] = {}
        self._pods: dict[str, LocalPod] = {}
        self._rules = PolicyTable()
        self._wanted: PodChains | None = None
        self._missing = {"pods", "policies", "addresses"}
        self._is_complete = asyncio.Event()
        self._has_news = asyncio.Event()
        self._applying = asyncio.Lock()

    def note(self, pod: Object, address: str) -> None:
        """Note the address and the labels of a pod."""
        metadata = pod["metadata"]
        found = LocalPod(metadata["namespace"], metadata.get("labels", {}), address)
        if self._pods.get(metadata["uid"]) != found:
            # The address can be that of a pod that has ended a moment ago.
            self._pods = {uid: one for uid, one in self._pods.items() if one.address != address}
            self._pods[metadata["uid"]] = found
            self._change()

    async def protect(self, uid: str, *, can_wait: bool) -> None:
        """Let a pod have only the connections that it may have. Raises `Unavailable`.

        If it cannot wait until the server has answered, it is protected afterwards.
        """
        if uid not in self._pods:
            return  # it has the network of the machine
        if can_wait:
            await self._wait_until_complete()
        if not self._is_complete.is_set():
            return
        try:
            await self._apply()
        except Unavailable:
            # Rules that do not load only stop the pods that need them.
            pods = [self._pods[uid]] if uid in self._pods else []
            if any(plan_chains(pods, self._policies.values()).values()):
                raise

    async def _wait_until_complete(self) -> None:
        try:
            async with asyncio.timeout(_COMPLETE_S_MAX):
                await self._is_complete.wait()
        except TimeoutError as error:
            what = " and ".join(sorted(self._missing))
            raise Unavailable(f"the {what} for network policies have not come yet") from error

    def forget(self, uid: str) -> None:
        """Note that a pod is gone."""
        if self._pods.pop(uid, None) is not None:
            self._change()

    async def run(self) -> None:
        """Follow the cluster until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._find_pods(), name="policies-pods")
            tasks.create_task(self._follow_policies(), name="policies")
            tasks.create_task(self._follow_addresses(), name="policies-addresses")
            tasks.create_task(self._keep(), name="applied-policies")
            tasks.create_task(self._check(), name="checked-policies")

    async def _find_pods(self) -> None:
        """Note the pods that run already: the first rules must not leave one out."""
        delays = Backoff(_RETRIES, clock=self._clock)
        while True:
            try:
                for pod in await self._runtime.list_sandboxes({}):
                    addresses = await self._runtime.sandbox_ips(pod.id) if pod.is_ready else []
                    if addresses and POD_UID_LABEL in pod.labels:
                        found = LocalPod(pod.namespace, pod.labels, addresses[0])
                        self._pods.setdefault(pod.uid, found)
            except DecubeError as error:
                _log.warning("the pods of this node are unknown", error=error.message)
                await delays.pause()
            else:
                self._has_come("pods")
                return

    async def _follow_policies(self) -> None:
        async for changes in self._followed.changes():
            for key, item in changes:
                self._policies.pop(key, None)
                if item is not None and (policy := parse_policy(item)) is not None:
                    self._policies[key] = policy
            self._has_come("policies")

    async def _follow_addresses(self) -> None:
        delays, failures = Backoff(_RETRIES, clock=self._clock), 0
        while True:
            try:
                async for changes in self._changes():
                    self._rules.note(changes)
                    self._has_come("addresses")
                    self._problems.clear(_NO_ADDRESSES)
                    delays.reset()
                    failures = 0
            except DecubeError as error:
                failures += 1
                if failures >= _FAILURES_UNTIL_REPORTED and self._policies:
                    text = f"the addresses of pods for policies are outdated: {error.message}"
                    self._problems.report(_NO_ADDRESSES, text)
            await delays.pause()

    async def _changes(self) -> AsyncIterator[PodGroupUpdate]:
        """Yield what the server sends, until the connection ends. Raises `DecubeError`."""
        http, token = HttpClient(self._access.destination), self._access.token
        try:
            opened = http.stream(self._path, token=token, idle_timeout_s=_SILENCE_S_MAX)
            async with opened as (answer, arriving):
                if answer.status != _OK:
                    raise Unavailable(f"the server answers with {answer.status}")
                async for lines in arriving:
                    for line in lines:
                        yield msgspec.json.decode(line, type=PodGroupUpdate)
        finally:
            http.close()

    def _has_come(self, what: str) -> None:
        self._missing.discard(what)
        if not self._missing:
            self._is_complete.set()
        if what != "addresses":
            self._wanted = None
        self._has_news.set()

    def _change(self) -> None:
        self._wanted = None
        self._has_news.set()

    async def _keep(self) -> None:
        """Apply what has changed. During a commit, the next changes gather."""
        delays = Backoff(_RETRIES, clock=self._clock)
        await self._is_complete.wait()
        while True:
            await self._has_news.wait()
            self._has_news.clear()
            try:
                await self._apply()
            except Unavailable as error:
                text = f"network policies cannot be updated: {error.message}"
                self._problems.report(_NOT_LOADED, text)
                self._has_news.set()
                await delays.pause()
            else:
                delays.reset()
                self._problems.clear(_NOT_LOADED)
                self._problems.report_each(_LEFT_OUT, self._failures())

    def _failures(self) -> dict[str, str]:
        """Return the policies that do not work completely, with the reasons."""
        found, rejected = {}, self._rules.rejected
        for (namespace, name), policy in self._policies.items():
            rules = (
                (rule for rules in policy.allowed.values() for rule in rules) if rejected else ()
            )
            reasons = (rejected[rule.expression] for rule in rules if rule.expression in rejected)
            if reason := policy.error or next(reasons, ""):
                found[f"NetworkPolicy {namespace}/{name}"] = f"a rule allows nothing: {reason}"
        if self._rules.ipv6_error and self._policies:
            found["link-local IPv6"] = f"it is not blocked: {self._rules.ipv6_error}"
        return found

    async def _apply(self) -> None:
        async with self._applying:
            if self._wanted is None:
                self._wanted = plan_chains(self._pods.values(), self._policies.values())
            await self._rules.apply(self._wanted)

    async def _check(self) -> None:
        """Load the rules again after another program has removed them, or when more would load."""
        await self._is_complete.wait()
        while True:
            await self._clock.sleep(_CHECK_S)
            async with self._applying:
                try:
                    await self._rules.verify()
                except Unavailable:
                    self._rules.is_known = False  # The next commit reports it.
            self._has_news.set()
