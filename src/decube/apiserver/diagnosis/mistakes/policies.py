"""Checks which connections NetworkPolicies block: to DNS, to a Service, and from its clients.

Whether a pod needs a connection is unknown, so most findings are suspicions.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from decube.apiserver.diagnosis.abilities.backends import is_served_by, targets_of
from decube.apiserver.diagnosis.abilities.dependencies import (
    ADDRESSES_MAX,
    find_obstacle,
    list_dependencies,
)
from decube.apiserver.diagnosis.abilities.network import (
    PodPort,
    blame,
    find_blocking_policy,
    isolating_policies,
    labels_of_namespace,
    rules_of,
)
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.templates import mistake
from decube.kube import kinds
from decube.kube.docker.compose_networks import APPLICATION_LABEL
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.kube.teams.fallback import is_fallback
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.apiserver.diagnosis.mistakes.templates import Template
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_DNS_PORT: Final = 53
_DNS_STEP: Final = (
    "allow egress to the port 53 for UDP and TCP; DeCube's own network always lets pods reach the "
    "cluster's DNS, but other CNI plugins and other name servers need the rule"
)
_DNS: Final = PodPort(
    _DNS_PORT,
    "UDP",
    {
        "spec": {
            "containers": [
                {"name": "", "ports": [{"name": "dns", "containerPort": 53, "protocol": "UDP"}]}
            ]
        }
    },
)


def check_dns(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion if the egress policies of a pod have no rule for DNS."""
    policies = isolating_policies(view, template.pod, "Egress")
    if policies and not any(_allows_dns(view, policy) for policy in policies):
        cause = blame(policies, "DnsNotAllowed", "allows no egress to DNS (53/UDP)", _DNS_STEP)
        yield _suspicion(template.subject, "may be unable to resolve names", cause)


def check_connections(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield suspicions about the Services that a pod's variables and arguments name."""
    for named in list_dependencies(view, template.pod):
        is_known = named.is_qualified or view.has(*named.service)
        if is_known and (cause := find_obstacle(view, template.pod, named)):
            message = f"may not reach the Service {named.service.name}"
            yield _suspicion(template.subject, message, cause)


def check_unknown_hosts(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion for a short name without a Service. Other name servers may know it."""
    for named in list_dependencies(view, template.pod):
        if not view.has(*named.service) and (cause := find_obstacle(view, template.pod, named)):
            yield _suspicion(template.subject, f"may not find {named.service.name}", cause)


def check_isolation(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion if a pod's egress policies block all other Services of its namespace."""
    pod = template.pod
    if not isolating_policies(view, pod, "Egress"):
        return
    services = view.list_if_allowed(kinds.SERVICES, template.namespace)
    others = [service for service in services if not is_served_by(service, pod)]
    causes = [
        find_blocking_policy(view, "Egress", pod, port)
        for service in (others if len(others) <= ADDRESSES_MAX else ())
        for _, port in targets_of(view, service)
    ]
    if causes and causes[0] and all(causes):
        yield _suspicion(template.subject, "reaches no Service of its namespace", causes[0])


def check_ports_of_service(
    view: UserScopedLister, subject: DiagnosedObjectRef, service: api.Service
) -> Iterator[Finding]:
    """Yield a finding for each port of a Service to which its pods accept no connection.

    Beside an open port it is only a suspicion: that for metrics is often closed on purpose.
    """
    if not view.list_if_allowed(kinds.NETWORK_POLICIES, subject.namespace):
        return
    targets = list(targets_of(view, service))
    if not targets or not (policies := isolating_policies(view, targets[0][1].pod, "Ingress")):
        return
    rules = [(peers, ports) for _, peers, ports in rules_of(policies, "Ingress")]
    has_open_port = any(port.is_among(ports) for _, port in targets for _, ports in rules)
    for number, port in targets:
        allowed = [peers for peers, ports in rules if port.is_among(ports)]
        if not allowed:
            step = f"allow ingress to {port}: policies see the pod's port, not the Service's"
            cause = blame(policies, "PortNotAllowed", f"allows no ingress to {port}", step)
            finding = mistake(subject, f"is unreachable on the port {number}", cause)
            yield replace(finding, is_suspicion=has_open_port)
        elif all(peers and not _has_pods(view, subject.namespace, peers) for peers in allowed):
            message = f"allows ingress to {port} only from pods that do not exist"
            step = "compare its `from` with the labels of the clients and of their namespace"
            cause = blame(policies, "NoMatchingPeers", message, step)
            yield _suspicion(subject, f"may be unreachable on the port {number}", cause)


def check_network_policy(
    view: UserScopedLister, subject: DiagnosedObjectRef, policy: api.NetworkPolicy
) -> Iterator[Finding]:
    """Yield a suspicion if a policy selects no pod, or leaves its pods without DNS."""
    selector = policy["spec"].get("podSelector") or {}
    if APPLICATION_LABEL in labels_of(policy) or is_fallback(policy):
        return  # It is generated, also for tasks that do not run now.
    if selector and not view.may_have_pods(subject.namespace, selector):
        message = f"has no effect: no pod has the labels {format_label_selector(selector)}"
        step = f"compare it with `decube get pods -n {subject.namespace} --show-labels`"
        yield Finding(subject, "NoMatchingPods", message, step, "warning", is_suspicion=True)
    elif "Egress" in policy["spec"].get("policyTypes", ()):
        labels = selector.get("matchLabels", {})
        pod = view.first_pod_matching(subject.namespace, selector) or {
            "metadata": {"namespace": subject.namespace, "labels": labels},
            "spec": {"containers": []},
        }
        if not any(
            _allows_dns(view, item) for item in (policy, *isolating_policies(view, pod, "Egress"))
        ):
            message = "allows no egress to DNS (53/UDP)"
            yield Finding(
                subject, "DnsNotAllowed", message, _DNS_STEP, "warning", is_suspicion=True
            )


def _suspicion(subject: DiagnosedObjectRef, message: str, cause: Finding) -> Finding:
    return replace(mistake(subject, message, cause), is_suspicion=True)


def _allows_dns(view: UserScopedLister, policy: api.NetworkPolicy) -> bool:
    """Where the name servers are is unknown, so each peer counts that could have them."""
    for _, peers, ports in rules_of([policy], "Egress"):
        if not _DNS.is_among(ports):
            continue
        for peer in peers or ({"ipBlock": {"cidr": "0.0.0.0/0"}},):
            selector = peer.get("namespaceSelector")
            if selector is None:
                is_possible = "ipBlock" in peer or namespace_of(policy) == "kube-system"
            elif ports:
                is_possible = _matching_namespaces(view, selector) != []
            else:
                is_possible = read_selector(selector).matches(
                    labels_of_namespace(view, "kube-system")
                )
            if is_possible:
                return True
    return False


def _matching_namespaces(view: UserScopedLister, selector: Mapping[str, Any]) -> list[str] | None:
    """Return None if the user may not know."""
    if not view.can_check(kinds.NAMESPACES, ""):
        return None
    matches = read_selector(selector).matches
    namespaces = view.list_if_allowed(kinds.NAMESPACES, "")
    return [name_of(namespace) for namespace in namespaces if matches(labels_of(namespace))]


def _has_pods(view: UserScopedLister, namespace: str, peers: list[api.NetworkPolicyPeer]) -> bool:
    for peer in peers:
        selector = peer.get("namespaceSelector")
        if "ipBlock" in peer or (
            selector is not None and _matching_namespaces(view, selector) != []
        ):
            return True
        if selector is None and view.may_have_pods(namespace, peer.get("podSelector") or {}):
            return True
    return False
