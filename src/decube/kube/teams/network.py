"""The NetworkPolicies that keep the pods of others from a team's (design note 0121).

Policies add up, so one that admits the whole namespace would undo all others there. These are
*fallbacks*: agents apply them only to pods that no ordinary policy selects. They also leave out the
pods of Compose applications, which other CNI plugins would otherwise open to the namespace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.docker.compose_networks import APPLICATION_LABEL
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.teams.fallback import FALLBACK_ANNOTATION
from decube.kube.teams.policy import TEAM_LABEL

if TYPE_CHECKING:
    from decube.kube.api import NetworkPolicy, Service
    from decube.kube.metadata import Object

POLICY_NAME: Final = "team"
NETWORK_ANNOTATION: Final = "decube.io/team-network"
"""On the Namespace: `isolated` or `open`. A team of an earlier release has neither."""
_NO_APPLICATION: Final = {"key": APPLICATION_LABEL, "operator": "DoesNotExist"}
_ADD_ONS: Final = {
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}
}
_INGRESS_CONTROLLERS: Final = {
    # Any pod can have the label, so those of teams do not count.
    "namespaceSelector": {"matchExpressions": [{"key": TEAM_LABEL, "operator": "DoesNotExist"}]},
    "podSelector": {
        "matchExpressions": [
            {
                "key": "app.kubernetes.io/name",
                "operator": "In",
                "values": ["contour", "envoy", "haproxy-ingress", "ingress-nginx", "traefik"],
            }
        ]
    },
}


def team_policy(namespace: str) -> Object:
    """Return the policy that admits the namespace itself, add-ons and ingress controllers."""
    peers = [{"podSelector": {}}, _ADD_ONS, _INGRESS_CONTROLLERS]
    return _fallback({"name": POLICY_NAME, "namespace": namespace}, {}, {"from": peers})


def published_policy(team: NetworkPolicy, service: Service) -> Object | None:
    """Return the policy that opens a Service's ports to all; None unless it publishes them.

    It cannot name the clients: those that come through another node have an address of the pod
    network.
    """
    spec = service["spec"]
    is_published = spec.get("type") in ("LoadBalancer", "NodePort") or spec.get("externalIPs")
    if not (is_published and spec.get("selector") and spec.get("ports")):
        return None
    if APPLICATION_LABEL in spec["selector"]:
        return None
    ports = [
        {"port": port.get("targetPort", port["port"]), "protocol": port.get("protocol", "TCP")}
        for port in spec["ports"]
    ]
    owner = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "controller": True}
    metadata = {
        "name": f"{POLICY_NAME}.{name_of(service)}",
        "namespace": namespace_of(service),
        "ownerReferences": [owner | {"name": name_of(team), "uid": uid_of(team)}],
    }
    return _fallback(metadata, {"matchLabels": spec["selector"]}, {"ports": ports})


def _fallback(metadata: Object, selector: Object, rule: Object) -> Object:
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata | {"annotations": {FALLBACK_ANNOTATION: "true"}},
        "spec": {
            "podSelector": selector | {"matchExpressions": [_NO_APPLICATION]},
            "policyTypes": ["Ingress"],
            "ingress": [rule],
        },
    }
