"""Translates `networks` into NetworkPolicies (design note 0113).

Peers are selected by the services that they are not. So the pods of the previous revision keep
their connections during a rollout, although the policies change first.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.applications.names import (
    APPLICATION_LABEL,
    SERVICE_LABEL,
    TASK_OF_LABEL,
    labels_of,
    new_object,
    object_name,
)
from decube.kube.docker.compose_networks import SHARED_NETWORK_PREFIX
from decube.kube.teams.policy import TEAM_LABEL

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.compose.project import Findings, Project, Service
    from decube.client.kubernetes.resource import Object

_KIND: Final = "NetworkPolicy"
_ADD_ONS: Final = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}
}
"""Ingress controllers, gateways and monitoring, which stand where Docker has the host."""
_DNS: Final = {"to": [_ADD_ONS], "ports": [{"port": 53, "protocol": p} for p in ("UDP", "TCP")]}
"""Only a third-party CNI plugin needs it."""


def shared_networks(project: Project, service: Service) -> dict[str, str]:
    """Return the networks of a service that other applications can join, by their keys."""
    shared = {}
    for key in sorted(service.model.get("networks") or ()):
        network = project.definition("networks", key)
        is_named = network.get("name") not in (None, f"{project.model['name']}_{key}")
        if is_named or network.get("external"):
            shared[key] = object_name(network.get("name") or key)
    return shared


def shared_network_labels(project: Project, service: Service) -> dict[str, str]:
    """Return the labels by which other applications know that a pod is on their network."""
    networks = shared_networks(project, service).values()
    return {SHARED_NETWORK_PREFIX + network: "true" for network in networks}


def check_external_networks(project: Project, findings: Findings) -> None:
    """Warn about an external network with a name that Compose gives to a project's own one."""
    for key in project.model.get("networks") or ():
        network = project.definition("networks", key)
        if network.get("external") and "_" in (name := network.get("name") or key):
            findings.warn(
                f"networks.{key}.external",
                f"if {name} is another project's own network, mark it `external` there too",
            )


def is_internal(service: Service) -> bool:
    """Return whether a service has only networks without a way out."""
    return bool(service.networks) and all(network.get("internal") for network in service.networks)


def service_policies(
    project: Project, service: Service, public_ports: Sequence[Object]
) -> list[Object]:
    """Return the policies of a service. All may connect to `public_ports`."""
    labels, peers = labels_of(project.name, service.name), _peers(project, service)
    # The namespace's other pods, such as a hand-written CronJob, are the application's operators'.
    by_hand = {"podSelector": _selector({}, (APPLICATION_LABEL, "DoesNotExist"))}
    ingress: list[Object] = [{"from": [*peers, by_hand, _ADD_ONS]}]
    if public_ports:
        ingress.append({"ports": list(public_ports)})
    spec: Object = {"podSelector": {"matchLabels": labels}, "policyTypes": ["Ingress"]}
    spec["ingress"] = ingress
    if not is_internal(service):
        return [new_object(_KIND, f"{service.name}.networks", labels, spec=spec)]
    egress = [{"to": peers}, _DNS]
    tasks = {"matchLabels": labels_of(project.name) | {TASK_OF_LABEL: service.name}}
    spec |= {"policyTypes": ["Ingress", "Egress"], "egress": egress}
    of_tasks = {"podSelector": tasks, "policyTypes": ["Egress"], "egress": egress}
    return [
        new_object(_KIND, f"{service.name}.networks", labels, spec=spec),
        new_object(_KIND, f"{service.name}.tasks", labels, spec=of_tasks),
    ]


def tasks_policy(project: Project) -> Object:
    """Return the policy that keeps other applications from the pods of tasks and one-off runs."""
    labels = labels_of(project.name)
    spec = {
        "podSelector": _selector(labels, (TASK_OF_LABEL, "Exists")),
        "policyTypes": ["Ingress"],
        "ingress": [{"from": [{"podSelector": {"matchLabels": labels}}]}],
    }
    return new_object(_KIND, f"{project.name}.all-tasks", labels, spec=spec)


def _peers(project: Project, service: Service) -> list[Object]:
    """Return the pods that share a network with a service."""
    own = _network_names(project, service)
    strangers = [
        other.name for other in project.services if own.isdisjoint(_network_names(project, other))
    ]
    selector: Object = {"matchLabels": labels_of(project.name)}
    if strangers:
        selector["matchExpressions"] = [
            {"key": key, "operator": "NotIn", "values": strangers}
            for key in (SERVICE_LABEL, TASK_OF_LABEL)
        ]
    peers = [{"podSelector": selector}]
    # Any pod can have the label, so a team's count only in its own namespace.
    no_team = _selector({}, (TEAM_LABEL, "DoesNotExist"))
    for label, value in shared_network_labels(project, service).items():
        members = {"podSelector": {"matchLabels": {label: value}}}
        peers += [members, members | {"namespaceSelector": no_team}]
    return peers


def _network_names(project: Project, service: Service) -> set[str]:
    keys = service.model.get("networks") or ("default",)
    return {project.definition("networks", key).get("name") or key for key in keys}


def _selector(labels: dict[str, str], requirement: tuple[str, str]) -> Object:
    key, operator = requirement
    expressions = {"matchExpressions": [{"key": key, "operator": operator}]}
    return {"matchLabels": labels} | expressions if labels else expressions
