"""Checks which connections NetworkPolicies block: to DNS, to a Service, and from its clients.

Whether a pod needs a connection is unknown, so most findings are suspicions.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.templates import find_missing, mistake
from decube.kit.text import join_abbreviated
from decube.kube import kinds, pods
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.model.selector import read_selector

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from decube.apiserver.diagnosis.mistakes.templates import Template
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api

_Direction = Literal["Ingress", "Egress"]
_DNS_PORT: Final = 53
_DNS_STEP: Final = (
    "allow egress to the port 53 for UDP and TCP; DeCube's own network always lets pods reach the "
    "cluster's DNS, but other CNI plugins and other name servers need the rule"
)
_ADDRESS: Final = re.compile(r"(?<![\w.-])([a-z][a-z0-9.-]*)(?::(\d{1,5}))?(?![\w.-]|://)")
_TEXT_LENGTH_MAX: Final = 16_384
_ADDRESSES_MAX: Final = 200
_NAMES_MAX: Final = 3


class _Port(NamedTuple):
    """The port of a connection's destination pod."""

    number: int
    protocol: str
    pod: api.Pod
    service: str = ""

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"

    def is_among(self, ports: list[api.NetworkPolicyPort] | None) -> bool:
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


_DNS: Final = _Port(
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
    policies = _isolating(view, template.pod, "Egress")
    if policies and not any(_allows_dns(view, policy) for policy in policies):
        cause = _blame(policies, "DnsNotAllowed", "allows no egress to DNS (53/UDP)", _DNS_STEP)
        yield _suspicion(template.subject, "may be unable to resolve names", cause)


def check_connections(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield suspicions about the Services that a pod's variables and arguments name."""
    for target, number, is_certain in _named_services(view, template):
        service = view.get(kinds.SERVICES, target.namespace, target.name)
        if service is None:
            cause = find_missing(view, *target) if is_certain else None
        else:
            cause = _find_obstacle(view, template.pod, service, number)
        if cause:
            yield _suspicion(template.subject, f"may not reach the Service {target.name}", cause)


def check_isolation(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion if a pod's egress policies block all other Services of its namespace."""
    pod = template.pod
    if not _isolating(view, pod, "Egress"):
        return
    services = view.list_if_allowed(kinds.SERVICES, template.namespace)
    others = [service for service in services if not _is_served_by(service, pod)]
    causes = [
        _find_blocking_policy(view, "Egress", pod, port.pod, port)
        for service in (others if len(others) <= _ADDRESSES_MAX else ())
        for _, port in _target_ports(view, service)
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
    targets = list(_target_ports(view, service))
    if not targets or not (policies := _isolating(view, targets[0][1].pod, "Ingress")):
        return
    rules = [rule for item in policies for rule in _rules(item, "Ingress")]
    has_open_port = any(port.is_among(ports) for _, port in targets for _, ports in rules)
    for number, port in targets:
        allowed = [peers for peers, ports in rules if port.is_among(ports)]
        if not allowed:
            step = f"allow ingress to {port}: policies see the pod's port, not the Service's"
            cause = _blame(policies, "PortNotAllowed", f"allows no ingress to {port}", step)
            finding = mistake(subject, f"is unreachable on the port {number}", cause)
            yield replace(finding, is_suspicion=has_open_port)
        elif all(peers and not _has_pods(view, subject.namespace, peers) for peers in allowed):
            message = f"allows ingress to {port} only from pods that do not exist"
            step = "compare its `from` with the labels of the clients and of their namespace"
            cause = _blame(policies, "NoMatchingPeers", message, step)
            yield _suspicion(subject, f"may be unreachable on the port {number}", cause)


def check_network_policy(
    view: UserScopedLister, subject: DiagnosedObjectRef, policy: api.NetworkPolicy
) -> Iterator[Finding]:
    """Yield a suspicion if a policy selects no pod, or leaves its pods without DNS."""
    selector = policy["spec"].get("podSelector") or {}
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
        if not any(_allows_dns(view, item) for item in (policy, *_isolating(view, pod, "Egress"))):
            message = "allows no egress to DNS (53/UDP)"
            yield Finding(
                subject, "DnsNotAllowed", message, _DNS_STEP, "warning", is_suspicion=True
            )


def _suspicion(subject: DiagnosedObjectRef, message: str, cause: Finding) -> Finding:
    return replace(mistake(subject, message, cause), is_suspicion=True)


def _blame(policies: list[api.NetworkPolicy], reason: str, message: str, step: str) -> Finding:
    """Policies add up, so a connection is blocked by all that select the pod."""
    first, *others = sorted(policies, key=name_of)
    if others:
        message += f", nor does {join_abbreviated(list(map(name_of, others)), _NAMES_MAX)}"
    subject = DiagnosedObjectRef.from_object(kinds.NETWORK_POLICIES, first)
    return Finding(subject, reason, message, step)


def _isolating(
    view: UserScopedLister, pod: api.Pod, direction: _Direction
) -> list[api.NetworkPolicy]:
    if pod["spec"].get("hostNetwork"):
        return []
    selecting = view.list_selecting(kinds.NETWORK_POLICIES, "podSelector", pod)
    return [policy for policy in selecting if direction in policy["spec"].get("policyTypes", ())]


def _rules(
    policy: api.NetworkPolicy, direction: _Direction
) -> list[tuple[list[api.NetworkPolicyPeer] | None, list[api.NetworkPolicyPort] | None]]:
    """Return the peers and ports of each rule."""
    if direction == "Ingress":
        return [
            (rule.get("from"), rule.get("ports")) for rule in policy["spec"].get("ingress") or ()
        ]
    return [(rule.get("to"), rule.get("ports")) for rule in policy["spec"].get("egress") or ()]


def _allows_dns(view: UserScopedLister, policy: api.NetworkPolicy) -> bool:
    """Where the name servers are is unknown, so each peer counts that could have them."""
    for peers, ports in _rules(policy, "Egress"):
        if not _DNS.is_among(ports):
            continue
        for peer in peers or ({"ipBlock": {"cidr": "0.0.0.0/0"}},):
            selector = peer.get("namespaceSelector")
            if selector is None:
                is_possible = "ipBlock" in peer or namespace_of(policy) == "kube-system"
            elif ports:
                is_possible = _matching_namespaces(view, selector) != []
            else:
                is_possible = _may_match_namespace(view, selector, "kube-system")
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


def _may_match_namespace(view: UserScopedLister, selector: Mapping[str, Any], name: str) -> bool:
    namespace = (
        view.get(kinds.NAMESPACES, "", name) if view.can_check(kinds.NAMESPACES, "", name) else None
    )
    return namespace is None or read_selector(selector).matches(labels_of(namespace))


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


def _target_ports(view: UserScopedLister, service: api.Service) -> Iterator[tuple[int, _Port]]:
    """Yield each port of a Service with its target in one of its pods."""
    selector = {"matchLabels": service["spec"].get("selector")}
    pod = (
        view.first_pod_matching(namespace_of(service), selector)
        if selector["matchLabels"]
        else None
    )
    if pod is None:
        return
    for port in service["spec"].get("ports", ()):
        target, protocol = port.get("targetPort", port["port"]), port.get("protocol", "TCP")
        number = pods.find_named_port(pod, target, protocol) if isinstance(target, str) else target
        if number:
            yield port["port"], _Port(number, protocol, pod, name_of(service))


def _is_served_by(service: api.Service, pod: api.Pod) -> bool:
    selector = service["spec"].get("selector") or {}
    return namespace_of(pod) == namespace_of(service) and selector.items() <= labels_of(pod).items()


def _find_obstacle(
    view: UserScopedLister, client: api.Pod, service: api.Service, number: int
) -> Finding | None:
    """Return why a pod cannot reach a port of a Service, or with 0 any of its ports."""
    spec = service["spec"]
    numbers = [port["port"] for port in spec.get("ports", ())]
    if number and number not in numbers and spec.get("clusterIP", "None") != "None":
        message = f"has no port {number}, only {', '.join(map(str, numbers))}"
        subject = DiagnosedObjectRef.from_object(kinds.SERVICES, service)
        return Finding(subject, "NoSuchPort", message, "correct the port in the pod's settings")
    is_own = _is_served_by(service, client)
    namespaces = namespace_of(client), namespace_of(service)
    if is_own or not any(view.list_if_allowed(kinds.NETWORK_POLICIES, name) for name in namespaces):
        return None
    causes = [
        _find_blocking_policy(view, "Egress", client, port.pod, port)
        or _find_blocking_policy(view, "Ingress", port.pod, client, port)
        for exposed, port in _target_ports(view, service)
        if number in (0, exposed)
    ]
    return causes[0] if causes and all(causes) else None


def _find_blocking_policy(
    view: UserScopedLister, direction: _Direction, pod: api.Pod, other: api.Pod, port: _Port
) -> Finding | None:
    def matches(peer: api.NetworkPolicyPeer) -> bool:
        if "ipBlock" in peer:
            return True
        if (selector := peer.get("namespaceSelector")) is None:
            is_in_namespace = namespace_of(other) == namespace_of(pod)
        else:
            is_in_namespace = _may_match_namespace(view, selector, namespace_of(other))
        selected = read_selector(peer.get("podSelector") or {})
        return is_in_namespace and selected.matches(labels_of(other))

    policies = [] if other["spec"].get("hostNetwork") else _isolating(view, pod, direction)
    rules = (rule for policy in policies for rule in _rules(policy, direction))
    if not policies or any(
        port.is_among(ports) and (not peers or any(map(matches, peers))) for peers, ports in rules
    ):
        return None
    way = f"egress to {port} of the Service {port.service}"
    if direction == "Ingress":
        way = f"ingress to {port} of the Service {port.service} from this client"
    step = "add a rule with the labels of the other pods, and the `targetPort` of the Service"
    return _blame(policies, "ConnectionNotAllowed", f"allows no {way}", step)


def _named_services(
    view: UserScopedLister, template: Template
) -> Iterator[tuple[DiagnosedObjectRef, int, bool]]:
    """Yield what may be a Service, its port or 0, and whether the name can be nothing else."""
    text = ""
    for setting in _settings_of(view, template):  # A pod can name a ConfigMap many times.
        if len(text := f"{text} {setting}"[:_TEXT_LENGTH_MAX]) == _TEXT_LENGTH_MAX:
            break
    for host, port in islice(dict.fromkeys(_ADDRESS.findall(text)), _ADDRESSES_MAX):
        name, is_certain = host, False
        if host.endswith(".svc") or ".svc." in host:
            name, is_certain = host.rpartition(".svc")[0], True
        labels = name.split(".")[-2:] if is_certain else name.split(".")
        namespace = labels[1] if labels[1:] else template.namespace
        if not labels[2:] and namespace and view.may_read(kinds.SERVICES, namespace, ""):
            target = DiagnosedObjectRef(kinds.SERVICES, namespace, labels[0])
            yield target, int(port or 0), is_certain and bool(labels[1:])


def _settings_of(view: UserScopedLister, template: Template) -> Iterable[str]:
    """Yield the arguments and variables of a pod. Values of Secrets are never examined."""
    for container in pods.init_and_regular_containers(template.pod["spec"]):
        yield from (*container.get("command", ()), *container.get("args", ()))
        references: list[Mapping[str, Any] | None] = [
            source.get("configMapRef") for source in container.get("envFrom", ())
        ]
        for variable in container.get("env", ()):
            yield variable.get("value", "")
            references.append((variable.get("valueFrom") or {}).get("configMapKeyRef"))
        for reference in filter(None, references):
            target = DiagnosedObjectRef(
                kinds.CONFIG_MAPS, template.namespace, reference.get("name", "")
            )
            if target.name and view.may_read(*target):
                data = view.memoize(_config_values, target)
                yield from [data.get(reference["key"], "")] if "key" in reference else data.values()


def _config_values(view: UserScopedLister, target: DiagnosedObjectRef) -> dict[str, str]:
    data = (view.get(*target) or {}).get("data") or {}
    return {key: value for key, value in data.items() if len(value) < _TEXT_LENGTH_MAX // 16}
