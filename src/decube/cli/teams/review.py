"""Finds what a namespace had before it became a team's, and admission would now reject."""

import sys
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, cast

from decube.kit.errors import Conflict
from decube.kube import kinds
from decube.kube.docker.compose_networks import APPLICATION_LABEL
from decube.kube.metadata import Object, controller_of, labels_of, name_of, namespace_of
from decube.kube.pods import has_no_containers, is_terminal
from decube.kube.quantities import parse_quantity
from decube.kube.teams.ingresses import find_ingress_violations
from decube.kube.teams.pods import find_pod_violations
from decube.kube.teams.policy import Team
from decube.registry.admission.plugins.pod_security_standards import find_pod_security_violations
from decube.registry.strategies.core.namespaces import NAME_LABEL

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import ResourceQuota


async def find_existing_violations(
    api: KubernetesClient, team: Team, level: str
) -> AsyncIterator[str]:
    """Yield a warning for each binding, pod and Ingress that gives a team more than its rules."""
    async for warning in _find_wide_grants(api, team):
        yield warning
    classes, _ = await api.list(kinds.PRIORITY_CLASSES, {})
    priority = min((item["value"] for item in classes if item.get("globalDefault")), default=0)
    for pod in (await api.list(kinds.PODS, {}, team.name))[0]:
        if has_no_containers(pod) or is_terminal(pod):
            continue
        owner = controller_of(pod)
        is_daemon = owner is not None and owner["kind"] == "DaemonSet"
        reasons = [reason for reason, _ in find_pod_security_violations(pod, level, sys.maxsize)]
        reasons += find_pod_violations(pod["spec"], team, priority, is_daemon=is_daemon)
        if reasons:
            yield f"pod/{name_of(pod)} still runs, and the team can enter it: {'; '.join(reasons)}"
    for ingress in (await api.list(kinds.INGRESSES, {}, team.name))[0]:
        if reasons := list(find_ingress_violations(ingress, team)):
            yield f"ingress/{name_of(ingress)} stays in effect: {'; '.join(reasons)}"


async def require_unused_name(api: KubernetesClient, name: str) -> None:
    """Raise `Conflict` if bindings or policies elsewhere would apply to a new namespace.

    They name it without its uid, so they outlast the namespace for which they were made.
    """
    await _require_no_bindings(api, name)
    for policy in cast("list[Any]", (await api.list(kinds.NETWORK_POLICIES, {}))[0]):
        if name in _namespaces_admitted_by(policy):
            raise Conflict(
                f"networkpolicy/{name_of(policy)} in {namespace_of(policy)} would admit the pods "
                f"of the new team, because it names {name}",
                hint="remove the name from the policy; if it is meant for this team, create the "
                "namespace first",
            )


def _namespaces_admitted_by(policy: Object) -> Iterator[str]:
    for rule in policy["spec"].get("ingress") or ():
        for peer in rule.get("from") or ():
            selector = peer.get("namespaceSelector") or {}
            yield (selector.get("matchLabels") or {}).get(NAME_LABEL, "")
            for term in selector.get("matchExpressions") or ():
                if (term["key"], term["operator"]) == (NAME_LABEL, "In"):
                    yield from term["values"]


async def _require_no_bindings(api: KubernetesClient, name: str) -> None:
    accounts = f"system:serviceaccount:{name}:"
    for kind in (kinds.CLUSTER_ROLE_BINDINGS, kinds.ROLE_BINDINGS):
        for binding in cast("list[Any]", (await api.list(kind, {}))[0]):
            if namespace_of(binding) != name and any(
                (subject["kind"] == "ServiceAccount" and subject.get("namespace") == name)
                or (subject["kind"] == "User" and subject["name"].startswith(accounts))
                or (subject["kind"], subject["name"]) == ("Group", f"system:serviceaccounts:{name}")
                for subject in binding.get("subjects") or ()
            ):
                where = f" in {namespace_of(binding)}" if namespace_of(binding) else ""
                raise Conflict(
                    f"{kind.singular}/{name_of(binding)}{where} would give the new team the role "
                    f"{binding['roleRef']['name']}, through the service accounts of {name}",
                    hint="remove them from the binding; if it is meant for this team, create the "
                    "namespace first",
                )


async def find_network_changes(api: KubernetesClient, name: str) -> AsyncIterator[str]:
    """Yield warnings about the running pods of a namespace that has just been isolated."""
    pods = [pod for pod in (await api.list(kinds.PODS, {}, name))[0] if not is_terminal(pod)]
    if pods:
        yield (
            f"pods of other namespaces can no longer connect to {name}: admit them with a "
            "NetworkPolicy, or use --network open"
        )
    policies, _ = await api.list(kinds.NETWORK_POLICIES, {}, name)
    applications = {labels_of(pod).get(APPLICATION_LABEL) for pod in pods}
    isolated = {labels_of(policy).get(APPLICATION_LABEL) for policy in policies}
    for application in sorted(filter(None, applications - isolated)):
        yield f"the application {application} stays open until it is deployed with isolation"


async def _find_wide_grants(api: KubernetesClient, team: Team) -> AsyncIterator[str]:
    for binding in (await api.list(kinds.CLUSTER_ROLE_BINDINGS, {}))[0]:
        for subject in binding.get("subjects") or ():
            if subject["kind"] == "ServiceAccount" and subject.get("namespace") == team.name:
                yield (
                    f"the team can act as serviceaccount/{subject['name']}, which has the role "
                    f"{binding['roleRef']['name']} in all namespaces"
                )
    for role_binding in (await api.list(kinds.ROLE_BINDINGS, {}, team.name))[0]:
        if role_binding["roleRef"]["name"] == "cluster-admin" and role_binding.get("subjects"):
            yield f"rolebinding/{name_of(role_binding)} lets its subjects lift these guards"


def find_quota_problems(quota: ResourceQuota) -> Iterator[str]:
    """Yield a warning for each limit that will surprise a team."""
    hard = quota["spec"]["hard"]
    for name, used in quota.get("status", {}).get("used", {}).items():
        if name in hard and parse_quantity(used).nano > parse_quantity(hard[name]).nano:
            yield f"the namespace already uses {used} of {name}, more than {hard[name]}"
    if hard["services.loadbalancers"] != "0" and hard["services.nodeports"] == "0":
        yield "without --node-ports, load balancers need allocateLoadBalancerNodePorts: false"
