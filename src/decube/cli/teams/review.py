"""Finds what a namespace had before it became a team's, and admission would now reject."""

import sys
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING

from decube.kube import kinds
from decube.kube.metadata import controller_of, name_of
from decube.kube.pods import has_no_containers, is_terminal
from decube.kube.quantities import parse_quantity
from decube.kube.teams.ingresses import find_ingress_violations
from decube.kube.teams.pods import find_pod_violations
from decube.kube.teams.policy import Team
from decube.registry.admission.plugins.pod_security_standards import find_pod_security_violations

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import ResourceQuota


async def find_existing_violations(
    api: "KubernetesClient", team: Team, level: str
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


async def _find_wide_grants(api: "KubernetesClient", team: Team) -> AsyncIterator[str]:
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


def find_quota_problems(quota: "ResourceQuota") -> Iterator[str]:
    """Yield a warning for each limit that will surprise a team."""
    hard = quota["spec"]["hard"]
    for name, used in quota.get("status", {}).get("used", {}).items():
        if name in hard and parse_quantity(used).nano > parse_quantity(hard[name]).nano:
            yield f"the namespace already uses {used} of {name}, more than {hard[name]}"
    if hard["services.loadbalancers"] != "0" and hard["services.nodeports"] == "0":
        yield "without --node-ports, load balancers need allocateLoadBalancerNodePorts: false"
