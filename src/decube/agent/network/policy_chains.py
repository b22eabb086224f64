"""Matches NetworkPolicies against the pods of a node, and plans an nftables chain for each pod."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Invalid
from decube.kit.net.ip_families import IPV4, first_of_family
from decube.kube.networks import ISOLATED_LABEL
from decube.kube.policies.rules import NftablesAllowRule, build_nftables_allow_rules
from decube.kube.teams.fallback import is_fallback
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import NetworkPolicy
    from decube.kube.policies.protocol import PeerPodSelector
    from decube.model.selector import Selector

_VERDICT_MAPS: Final = {"Egress": "leaving", "Ingress": "arriving"}
TO_NODE: Final = "to_node"
"""The verdict map of the pods that may not reach their own node, which no policy can forbid."""
_ONLY_DNS: Final = ("tcp dport 53", "udp dport 53")


class PodLabelsAndIps(NamedTuple):
    """The namespace, labels and IPs of a pod on this node."""

    namespace: str
    labels: Mapping[str, str]
    ips: tuple[str, ...]


class ParsedNetworkPolicy(NamedTuple):
    """A NetworkPolicy with its ingress and egress rules. A missing direction is unrestricted."""

    namespace: str
    selector: Selector
    rules: dict[tuple[IpFamily, str], tuple[NftablesAllowRule, ...]]
    """By IP family and direction."""
    error: str = ""
    """Set if the rules are malformed. The policy then denies everything."""
    is_fallback: bool = False


class NetworkPolicyChain(NamedTuple):
    """An nftables chain that accepts the connections matching `expressions` and drops the rest."""

    name: str
    expressions: tuple[str, ...]
    groups: frozenset[PeerPodSelector]


PodChains = dict[str, dict[str, NetworkPolicyChain]]
"""The chain of each isolated pod, by verdict map and then by pod IP."""


def parse_network_policy(
    policy: NetworkPolicy, families: Sequence[IpFamily] = (IPV4,)
) -> ParsedNetworkPolicy | None:
    """Parse a NetworkPolicy for some IP families. Return None if its `podSelector` is invalid."""
    spec = policy.get("spec", {})
    try:
        selector = read_selector(spec.get("podSelector") or {})
    except Invalid:
        return None
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    namespace = policy["metadata"]["namespace"]
    keys = [
        (family, direction) for family in families for direction in _VERDICT_MAPS.keys() & types
    ]
    try:
        rules = {
            (family, direction): tuple(build_nftables_allow_rules(policy, direction, family))
            for family, direction in keys
        }
    except (LookupError, TypeError, AttributeError, ValueError) as error:
        reason = f"malformed: {error!r}"
        return ParsedNetworkPolicy(namespace, selector, dict.fromkeys(keys, ()), reason)
    return ParsedNetworkPolicy(namespace, selector, rules, is_fallback=is_fallback(policy))


def plan_chains_for_isolated_pods(
    pods: Iterable[PodLabelsAndIps],
    policies: Collection[ParsedNetworkPolicy],
    family: IpFamily = IPV4,
) -> PodChains:
    """Return the nftables chains for all pods that at least one NetworkPolicy selects.

    A pod with `ISOLATED_LABEL` has them in any case, since it may arrive before its policies.
    """
    chains: PodChains = {name: {} for name in (*_VERDICT_MAPS.values(), TO_NODE)}
    for pod in pods:
        if not (ip := first_of_family(pod.ips, family)):
            continue
        selecting = [
            policy
            for policy in policies
            if policy.namespace == pod.namespace and policy.selector.matches(pod.labels)
        ]
        if is_isolated := ISOLATED_LABEL in pod.labels:
            chains[TO_NODE][ip] = NetworkPolicyChain("only_dns", _ONLY_DNS, frozenset())
        for direction, name in _VERDICT_MAPS.items():
            key = family, direction
            restricting = [policy for policy in selecting if key in policy.rules]
            ordinary = [policy for policy in restricting if not policy.is_fallback]
            rule_lists = [policy.rules[key] for policy in ordinary or restricting]
            if rule_lists or is_isolated:
                chains[name][ip] = _build_pod_chain(
                    [rule for rules in rule_lists for rule in rules]
                )
    return chains


def _build_pod_chain(rules: Sequence[NftablesAllowRule]) -> NetworkPolicyChain:
    expressions = tuple(sorted({rule.expression for rule in rules}))
    # Joined, no rules and one empty expression, which allows everything, would be the same text.
    name = "only_" + sha256(repr(expressions).encode()).hexdigest()[:20]
    return NetworkPolicyChain(
        name, expressions, frozenset(group for rule in rules for group in rule.groups)
    )
