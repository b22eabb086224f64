"""Reports a pod network that is not what the cluster relies on, whoever provides it.

That is a CNI file that the runtime prefers to the agent's, a pod with an address outside of the pod
network, and a NetworkPolicy that nothing enforces.
"""

from __future__ import annotations

import asyncio
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

from decube.agent.network.cni_choice import copy_third_party_configs
from decube.agent.network.cni_config import (
    CNI_CONFIG_FILE,
    find_third_party_config,
    read_plugin_types,
)
from decube.agent.network.policy_chains import parse_network_policy
from decube.agent.node_state.problems import (
    EXTERNAL_POLICY_DEGRADED,
    NETWORK_DEGRADED,
    NETWORK_UNAVAILABLE,
    NodeProblemType,
)
from decube.client.kubernetes.informer import Informer
from decube.cri.containerd_paths import OWN_PATHS
from decube.kit.errors import system_reason
from decube.kube.kinds import NETWORK_POLICIES
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.kube.pods import is_terminal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.agent.network.policy_chains import ParsedNetworkPolicy
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.options import AgentOptions
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Pod
    from decube.model.cluster_networks import ClusterNetworks

_CHECK_INTERVAL_S: Final = 5.0
_ENFORCING_PLUGINS: Final = frozenset(
    ("antrea", "calico", "cilium-cni", "kube-ovn", "ovn-k8s-cni-overlay", "weave-net")
)
"""The `type`s of the CNI plugins that enforce NetworkPolicies by default."""
_CONFIG_OVERRIDDEN: Final = NodeProblemType(NETWORK_UNAVAILABLE, "CNIConfigOverridden")
_COPY_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "CNIConfigNotCopied")
_ADDRESS_OUTSIDE: Final = NodeProblemType(NETWORK_DEGRADED, "PodAddressOutsideNetwork")
_NOT_ENFORCED: Final = NodeProblemType(EXTERNAL_POLICY_DEGRADED, "PoliciesNotEnforced")


class CniMonitor:
    """Compares the runtime's CNI configuration and the node's pods with the cluster's network."""

    def __init__(
        self,
        options: AgentOptions,
        networks: ClusterNetworks,
        problems: NodeProblemTracker,
        list_pods: Callable[[], Iterable[Pod]],
    ) -> None:
        self._choice = options.cni_choice
        self._directory = options.cni
        self._networks = networks
        self._problems = problems
        self._list_pods = list_pods
        self._policies: dict[tuple[str, str], ParsedNetworkPolicy] = {}

    async def run(self, api: KubernetesClient, clock: Clock) -> None:
        """Keep the node's conditions up to date until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            if self._choice == "external":
                tasks.create_task(self._watch_policies(api), name="agent-cni-policies")
            while True:
                self._check()
                await clock.sleep(_CHECK_INTERVAL_S)

    async def _watch_policies(self, api: KubernetesClient) -> None:
        self._policies.clear()
        async for changes in Informer(api, NETWORK_POLICIES).changes():
            for key, policy in changes:
                self._policies.pop(key, None)
                if policy is not None and (parsed := parse_network_policy(policy, ())):
                    self._policies[key] = parsed

    def _check(self) -> None:
        pods = [pod for pod in self._list_pods() if _pod_network_ips(pod)]
        self._check_addresses(pods)
        if self._choice == "decube":
            self._check_own_config()
            return
        if self._directory == OWN_PATHS.cni:
            self._copy_configs()
        self._check_policies(pods)

    def _check_own_config(self) -> None:
        file = find_third_party_config(self._directory)
        is_first = file is not None and file.name < CNI_CONFIG_FILE
        self._problems.report_or_clear_problem_with_details(
            _CONFIG_OVERRIDDEN,
            {str(file): f"the runtime prefers it to {CNI_CONFIG_FILE}"} if is_first else {},
            "move it away, or choose that network with --cni external (DECUBE_CNI)",
        )

    def _copy_configs(self) -> None:
        try:
            copy_third_party_configs(self._directory)
        except OSError as error:
            message = f"cannot copy the CNI configuration {error.filename}: {system_reason(error)}"
            self._problems.report(_COPY_FAILED, message)
        else:
            self._problems.clear(_COPY_FAILED)

    def _check_addresses(self, pods: list[Pod]) -> None:
        cidrs = list(map(ip_network, self._networks.pod_cidrs))
        remedy = "delete these pods, so that they get new addresses"
        if self._choice != "decube":
            remedy = (
                "give the CNI plugin addresses in that network, or use DeCube's with --cni decube "
                f"(DECUBE_CNI); then {remedy}"
            )
        self._problems.report_or_clear_problem_with_details(
            _ADDRESS_OUTSIDE,
            {
                f"pod {namespace_of(pod)}/{name_of(pod)}": (
                    f"{ip} is outside of the pod network {self._networks.pod_network}"
                )
                for pod in pods
                for ip in _pod_network_ips(pod)
                if not any(ip_address(ip) in cidr for cidr in cidrs)
            },
            remedy,
        )

    def _check_policies(self, pods: list[Pod]) -> None:
        selecting = {
            f"NetworkPolicy {namespace}/{name}": "nothing enforces it on this node"
            for (namespace, name), policy in self._policies.items()
            if any(
                namespace_of(pod) == namespace and policy.selector.matches(labels_of(pod))
                for pod in pods
            )
        }
        is_enforced = selecting and _ENFORCING_PLUGINS & read_plugin_types(self._directory)
        self._problems.report_or_clear_problem_with_details(
            _NOT_ENFORCED,
            {} if is_enforced else selecting,
            "the third-party CNI plugin is not known to do that: use DeCube's network with --cni "
            "decube (DECUBE_CNI), or --cni external-enforcing if another program does it",
        )


def _pod_network_ips(pod: Pod) -> list[str]:
    if pod["spec"].get("hostNetwork") or is_terminal(pod):
        return []
    return [entry["ip"] for entry in pod.get("status", {}).get("podIPs") or ()]
