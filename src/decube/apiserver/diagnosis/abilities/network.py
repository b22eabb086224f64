"""Decides whether NetworkPolicies let one pod connect to another, or to an address outside."""

from __future__ import annotations

from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.kit.text import join_abbreviated
from decube.kube import kinds, pods
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

type Direction = Literal["Ingress", "Egress"]
type _Network = IPv4Network | IPv6Network

NAMESPACE_NAME_LABEL: Final = "kubernetes.io/metadata.name"
_NAMES_MAX: Final = 3


class PodPort(NamedTuple):
    """The port of a connection's destination pod. The number 0 stands for all ports."""

    number: int
    protocol: str
    pod: api.Pod
    service: str = ""

    def __str__(self) -> str:
        """Name the port as `80/TCP`."""
        return f"{self.number}/{self.protocol}" if self.number else "all ports"

    def is_among(self, ports: list[api.NetworkPolicyPort] | None) -> bool:
        """Return whether the ports of a rule include this one."""
        for port in ports or ():
            first = port.get("port")
            if port.get("protocol", "TCP") != self.protocol:
                continue
            if isinstance(first, str):
                if pods.find_named_port(self.pod, first, self.protocol) == self.number:
                    return True
            elif first is None or first <= self.number <= (port.get("endPort") or first):
                return True
        return not ports


class Rule(NamedTuple):
    """A rule of a policy in `namespace`. Without peers or ports, it allows all."""

    namespace: str
    peers: list[api.NetworkPolicyPeer] | None
    ports: list[api.NetworkPolicyPort] | None


class AddressBlock(NamedTuple):
    """An `ipBlock`, or a source range of a load balancer."""

    network: _Network
    excepted: tuple[_Network, ...] = ()

    @classmethod
    def parse(cls, cidr: str, excepted: Iterable[str] = ()) -> AddressBlock:
        """Return the block of these CIDRs. Raises `ValueError`."""
        first, *others = (ip_network(text.strip(), strict=False) for text in (cidr, *excepted))
        return cls(first, tuple(others))

    def covers(self, other: AddressBlock) -> bool:
        """Return whether this block has all addresses of another."""
        return _is_within(other.network, self.network) and all(
            not hole.overlaps(other.network)
            or any(_is_within(hole, known) for known in other.excepted)
            for hole in self.excepted
        )


ALL_ADDRESSES: Final = AddressBlock.parse("0.0.0.0/0")


def isolating_policies(
    view: UserScopedLister, pod: api.Pod, direction: Direction
) -> list[api.NetworkPolicy]:
    """Return the policies that restrict a pod in one direction."""
    if pod["spec"].get("hostNetwork"):
        return []
    selecting = view.list_selecting(kinds.NETWORK_POLICIES, "podSelector", pod)
    return [policy for policy in selecting if direction in policy["spec"].get("policyTypes", ())]


def rules_of(policies: Iterable[api.NetworkPolicy], direction: Direction) -> Iterator[Rule]:
    """Yield the rules of policies for one direction."""
    field, peers = ("ingress", "from") if direction == "Ingress" else ("egress", "to")
    for policy in policies:
        spec: Mapping[str, Any] = policy["spec"]
        for rule in spec.get(field) or ():
            yield Rule(namespace_of(policy), rule.get(peers), rule.get("ports"))


def rules_for_pod(view: UserScopedLister, pod: api.Pod, direction: Direction) -> list[Rule]:
    """Return the rules that apply to a pod. Without policies, that is one that allows all."""
    policies = isolating_policies(view, pod, direction)
    return list(rules_of(policies, direction)) if policies else [Rule("", None, None)]


def address_blocks_of(rule: Rule) -> list[AddressBlock]:
    """Return the addresses outside the cluster that a rule allows."""
    if not rule.peers:
        return [ALL_ADDRESSES]
    blocks = filter(None, (peer.get("ipBlock") for peer in rule.peers))
    return [AddressBlock.parse(block["cidr"], block.get("except") or ()) for block in blocks]


def is_peer(
    view: UserScopedLister, peer: api.NetworkPolicyPeer, namespace: str, pod: api.Pod
) -> bool:
    """Return whether a peer of a policy in a namespace includes a pod."""
    if block := peer.get("ipBlock"):
        return view.memoize(_covers_pods, block["cidr"], tuple(block.get("except") or ()))
    if (selector := peer.get("namespaceSelector")) is None:
        is_in_namespace = namespace_of(pod) == namespace
    else:
        labels = labels_of_namespace(view, namespace_of(pod))
        is_in_namespace = read_selector(selector).matches(labels)
    return is_in_namespace and read_selector(peer.get("podSelector") or {}).matches(labels_of(pod))


def labels_of_namespace(view: UserScopedLister, name: str) -> Mapping[str, str]:
    """Return a namespace's labels, of which a user learns only what policies make of them."""
    return view.memoize(_labels_of_namespace, name)


def find_blocking_policy(
    view: UserScopedLister, direction: Direction, client: api.Pod, port: PodPort, who: str = ""
) -> Finding | None:
    """Return the policy of the client or of the destination that blocks a connection."""
    pod, other = (port.pod, client) if direction == "Ingress" else (client, port.pod)
    policies = [] if other["spec"].get("hostNetwork") else isolating_policies(view, pod, direction)
    if not policies or any(
        port.is_among(ports) and (not peers or any(is_peer(view, p, own, other) for p in peers))
        for own, peers, ports in rules_of(policies, direction)
    ):
        return None
    message = f"allows no {direction.lower()} to {port} of the Service {port.service}"
    if direction == "Ingress":
        message += f" from {who or 'this client'}"
    step = "add a rule with the labels of the other pods, and the `targetPort` of the Service"
    return blame(policies, "ConnectionNotAllowed", message, step)


def find_blocked_connection(
    view: UserScopedLister, client: api.Pod, port: PodPort
) -> Finding | None:
    """Return a policy on either side that blocks a connection."""
    egress = find_blocking_policy(view, "Egress", client, port)
    return egress or find_blocking_policy(view, "Ingress", client, port)


def blame(policies: list[api.NetworkPolicy], reason: str, message: str, step: str) -> Finding:
    """Return a finding for all policies that select a pod: they add up, so all block."""
    first, *others = sorted(policies, key=name_of)
    if others:
        message += f", nor does {join_abbreviated(list(map(name_of, others)), _NAMES_MAX)}"
    subject = DiagnosedObjectRef.from_object(kinds.NETWORK_POLICIES, first)
    return Finding(subject, reason, message, step)


def _labels_of_namespace(view: UserScopedLister, name: str) -> Mapping[str, str]:
    cluster = view.unscoped
    is_known = cluster.may_read(kinds.NAMESPACES, "", name)
    namespace = cluster.get(kinds.NAMESPACES, "", name) if is_known else None
    return {**(labels_of(namespace) if namespace else {}), NAMESPACE_NAME_LABEL: name}


def _covers_pods(view: UserScopedLister, cidr: str, excepted: tuple[str, ...]) -> bool:
    """Return whether a block has every address that the next pod could get."""
    block = AddressBlock.parse(cidr, excepted)
    if networks := view.memoize(_pod_networks):
        own = [item for item in networks if item.network.version == block.network.version]
        return bool(own) and all(map(block.covers, own))
    return not block.network.prefixlen or not block.network.is_global


def _pod_networks(view: UserScopedLister) -> list[AddressBlock]:
    nodes = view.unscoped.list_if_allowed(kinds.NODES, "")
    cidrs = (cidr for node in nodes for cidr in node.get("spec", {}).get("podCIDRs") or ())
    return list(map(AddressBlock.parse, cidrs))


def _is_within(inner: Any, outer: Any) -> bool:  # noqa: ANN401 - of either family
    return bool(inner.version == outer.version and inner.subnet_of(outer))
