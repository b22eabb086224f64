"""The built-in ClusterRoles and their bindings. Pure data.

Names, labels and rules of Kubernetes' resources are Kubernetes' own. `admin`, `edit` and `view`
collect the rules of all ClusterRoles with a label, so a new resource brings a role with that label,
and `admin` contains `edit`, which contains `view`:

    view   <- system:aggregate-to-view, decube:aggregate-to-view
    edit   <- view, system:aggregate-to-edit, decube:aggregate-to-edit
    admin  <- edit, system:aggregate-to-admin, decube:aggregate-to-admin

`deploy` is a part of `edit` that stands alone: what `decube deploy` needs, without Secrets.

Tokens, keys and the contents of snapshots lead to all other permissions. Only `cluster-admin` has
them. Every user may exchange its own credential for a signed token, which can do no more.
"""

from __future__ import annotations

from typing import Final

from decube.access.authorization.rules import EVERYTHING, Rule
from decube.access.authorization.types import (
    GROUP,
    AggregationRule,
    ClusterRole,
    ClusterRoleBinding,
    RoleRef,
    Subject,
)
from decube.access.permissions import GROUP as DECUBE
from decube.access.users import ADMINISTRATORS, AUTHENTICATED, UNAUTHENTICATED
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.model.selector import LabelSelector

AUTO_UPDATE: Final = "rbac.authorization.kubernetes.io/autoupdate"
"""With the value false in this annotation, changes of a built-in role stay."""

READ: Final = ("get", "list", "watch")
WRITE: Final = ("create", "delete", "deletecollection", "patch", "update")
_LABELS: Final = {"kubernetes.io/bootstrapping": "rbac-defaults"}


def _rule(verbs: tuple[str, ...], groups: str | tuple[str, ...], *resources: str) -> Rule:
    return Rule(verbs, (groups,) if isinstance(groups, str) else groups, resources)


_DECUBE_VIEW: Final = (
    _rule(READ, DECUBE, "clusters", "executors", "jobs", "leases", "replication", "runs"),
    _rule(READ, DECUBE, "runs/files", "runs/log", "schedules", "snapshots", "triggers"),
    _rule(READ, DECUBE, "jobsources"),
    _rule(("list",), DECUBE, "images", "teamalerts", "teamreceivers", "teamsilences"),
    _rule(("get", "list"), DECUBE, "backups", "backups/schedule"),
    _rule(("get",), DECUBE, "metrics", "nodeinfo"),
    _rule(READ, "apps.decube.io", "applications"),
    _rule(READ, "snapshot.storage.k8s.io", "volumesnapshots", "volumesnapshots/status"),
    # In Kubernetes, metrics-server adds these to `view`.
    _rule(READ, "metrics.k8s.io", "nodes", "pods"),
)
_DECUBE_EDIT: Final = (
    _rule(WRITE, "apps.decube.io", "applications"),
    _rule(WRITE, "snapshot.storage.k8s.io", "volumesnapshots"),
    _rule(WRITE, DECUBE, "leases", "runs", "schedules", "triggers"),
    _rule(("create",), DECUBE, "runs/approve", "runs/files", "runs/reject"),
    _rule(("create",), DECUBE, "jobsources/sync", "snapshots"),
    _rule(("get",), DECUBE, "snapshots/verify"),
    _rule(("create", "delete", "get"), DECUBE, "images"),
    _rule(("get", "update"), DECUBE, "variables"),
    _rule(("create", "delete"), DECUBE, "teamsilences"),
    _rule(("delete", "update"), DECUBE, "teamreceivers"),
    _rule(("create",), DECUBE, "backups", "backups/move", "backups/restore", "backups/verify"),
)
_DECUBE_ADMIN: Final = (
    _rule(WRITE, DECUBE, "clusters", "executors", "jobs", "replication", "snapshots"),
    _rule(WRITE, DECUBE, "jobsources"),
    _rule((*READ, *WRITE), DECUBE, "jobs/secrets", "sharedsecrets"),
    _rule(("get",), DECUBE, "vaultsecrets"),
    _rule(("delete",), DECUBE, "runs/log"),
    _rule(("create",), DECUBE, "snapshots/restore"),
    _rule(("delete",), DECUBE, "backups"),
    _rule(("delete", "update"), DECUBE, "backups/schedule"),
)

_EVENTS: Final = ("", "events.k8s.io")
# This group is gone, but roles of charts name it, and users can only grant what they have.
_EXTENSIONS: Final = (
    *("daemonsets", "deployments", "deployments/scale", "ingresses", "networkpolicies"),
    *("replicasets", "replicasets/scale", "replicationcontrollers/scale"),
)
_KUBERNETES_VIEW: Final = (
    _rule(READ, "", "configmaps", "endpoints", "persistentvolumeclaims", "pods"),
    _rule(READ, "", "persistentvolumeclaims/status", "replicationcontrollers", "serviceaccounts"),
    _rule(READ, "", "replicationcontrollers/scale", "services", "services/status"),
    _rule(READ, "", "bindings", "limitranges", "namespaces", "namespaces/status", "pods/log"),
    _rule(READ, "", "pods/status", "replicationcontrollers/status", "resourcequotas"),
    _rule(READ, "", "resourcequotas/status"),
    _rule(READ, _EVENTS, "events"),
    _rule(READ, "discovery.k8s.io", "endpointslices"),
    _rule(READ, "apps", "controllerrevisions", "daemonsets", "daemonsets/status", "deployments"),
    _rule(READ, "apps", "deployments/scale", "deployments/status", "replicasets"),
    _rule(READ, "apps", "replicasets/scale", "replicasets/status", "statefulsets"),
    _rule(READ, "apps", "statefulsets/scale", "statefulsets/status"),
    _rule(READ, "autoscaling", "horizontalpodautoscalers", "horizontalpodautoscalers/status"),
    _rule(READ, "batch", "cronjobs", "cronjobs/status", "jobs", "jobs/status"),
    _rule(READ, "policy", "poddisruptionbudgets", "poddisruptionbudgets/status"),
    _rule(READ, "networking.k8s.io", "ingresses", "ingresses/status", "networkpolicies"),
    _rule(READ, "resource.k8s.io", "resourceclaims", "resourceclaims/status"),
    _rule(READ, "resource.k8s.io", "resourceclaimtemplates"),
    _rule(READ, "extensions", *_EXTENSIONS, "daemonsets/status", "deployments/status"),
    _rule(READ, "extensions", "ingresses/status", "replicasets/status"),
)
_KUBERNETES_EDIT: Final = (
    _rule((*READ, *WRITE), "", "pods/attach", "pods/exec", "pods/portforward", "pods/proxy"),
    _rule((*READ, *WRITE), "", "secrets", "services/proxy"),
    _rule(("impersonate",), "", "serviceaccounts"),
    _rule(("create",), "", "pods/eviction", "serviceaccounts/token"),
    _rule(WRITE, "", "configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers"),
    _rule(WRITE, "", "replicationcontrollers/scale", "serviceaccounts", "services"),
    _rule(WRITE, _EVENTS, "events"),
    _rule(WRITE, "apps", "daemonsets", "deployments", "deployments/rollback", "deployments/scale"),
    _rule(WRITE, "apps", "replicasets", "replicasets/scale", "statefulsets", "statefulsets/scale"),
    _rule(WRITE, "autoscaling", "horizontalpodautoscalers"),
    _rule(WRITE, "batch", "cronjobs", "jobs"),
    _rule(WRITE, "policy", "poddisruptionbudgets"),
    _rule(WRITE, "networking.k8s.io", "ingresses", "networkpolicies"),
    _rule((*READ, *WRITE), "coordination.k8s.io", "leases"),
    _rule(WRITE, "resource.k8s.io", "resourceclaims", "resourceclaimtemplates"),
    _rule(WRITE, "extensions", *_EXTENSIONS, "deployments/rollback"),
)
_KUBERNETES_ADMIN: Final = (
    _rule(("create",), "authorization.k8s.io", "localsubjectaccessreviews"),
    _rule((*READ, *WRITE), GROUP, "rolebindings", "roles"),
)

DEPLOY_ROLE: Final = "deploy"
_MANAGE: Final = (*READ, "create", "delete", "patch", "update")
_DEPLOY: Final = (
    _rule(_MANAGE, "", "configmaps", "pods", "services"),
    _rule(_MANAGE, "apps", "daemonsets", "deployments"),
    _rule(_MANAGE, "batch", "cronjobs", "jobs"),
    _rule(_MANAGE, "networking.k8s.io", "ingresses", "networkpolicies"),
    _rule((*READ, "create", "patch"), "", "persistentvolumeclaims"),
    _rule(READ, "", "events", "limitranges", "namespaces", "pods/log", "resourcequotas"),
    _rule(READ, "apps", "replicasets", "statefulsets"),
    _rule(READ, "apps.decube.io", "applications"),
    _rule(READ, "discovery.k8s.io", "endpointslices"),
    _rule(("create", "get", "list"), DECUBE, "images"),
    _rule(("get", "update"), DECUBE, "variables"),
)

_REVIEWS: Final = (
    _rule(("create",), "authorization.k8s.io", "selfsubjectaccessreviews"),
    _rule(("create",), "authorization.k8s.io", "selfsubjectrulesreviews"),
    _rule(("create",), "authentication.k8s.io", "selfsubjectreviews"),
)
_SIGNED_TOKENS: Final = (
    _rule(("create",), DECUBE, "signedtokens"),
    _rule(("get",), DECUBE, "signedtokens/verify"),
)
_PROBLEMS: Final = _rule(("list",), DECUBE, "problems")
"""The response has only the problems of objects that the user may read."""
_HEALTH_URLS: Final = ("/healthz", "/livez", "/readyz", "/version", "/version/")
_ISSUER_URLS: Final = (
    *("/.well-known/openid-configuration", "/.well-known/openid-configuration/"),
    *("/openid/v1/jwks", "/openid/v1/jwks/"),
)
_API_URLS: Final = ("/api", "/api/*", "/apis", "/apis/*", "/openapi", "/openapi/*")


def built_in_metadata(name: str, *aggregates_to: str, namespace: str = "") -> ObjectMeta:
    """Return the metadata of a built-in role or binding."""
    labels = {label: "true" for target in aggregates_to for label in (_aggregate_label(target),)}
    return ObjectMeta(
        name=Name(name),
        namespace=Namespace(namespace),
        labels={**_LABELS, **labels},
        annotations={AUTO_UPDATE: "true"},
    )


def _aggregate_label(target: str) -> str:
    return f"rbac.authorization.k8s.io/aggregate-to-{target}"


def _aggregated_role(name: str, *aggregates_to: str) -> ClusterRole:
    selector = LabelSelector(match_labels={_aggregate_label(name): "true"})
    return ClusterRole(
        built_in_metadata(name, *aggregates_to), aggregation_rule=AggregationRule((selector,))
    )


def _make_binding(role: str, *groups: str) -> ClusterRoleBinding:
    subjects = tuple(Subject("Group", group, GROUP) for group in groups)
    return ClusterRoleBinding(
        built_in_metadata(role), role_ref=RoleRef("ClusterRole", role), subjects=subjects
    )


BUILT_IN_ROLES: Final = (
    ClusterRole(built_in_metadata("cluster-admin"), rules=EVERYTHING),
    _aggregated_role("admin"),
    _aggregated_role("edit", "admin"),
    _aggregated_role("view", "edit"),
    ClusterRole(built_in_metadata(DEPLOY_ROLE), rules=_DEPLOY),
    ClusterRole(built_in_metadata("system:aggregate-to-admin", "admin"), rules=_KUBERNETES_ADMIN),
    ClusterRole(built_in_metadata("system:aggregate-to-edit", "edit"), rules=_KUBERNETES_EDIT),
    ClusterRole(built_in_metadata("system:aggregate-to-view", "view"), rules=_KUBERNETES_VIEW),
    ClusterRole(built_in_metadata("decube:aggregate-to-admin", "admin"), rules=_DECUBE_ADMIN),
    ClusterRole(built_in_metadata("decube:aggregate-to-edit", "edit"), rules=_DECUBE_EDIT),
    ClusterRole(built_in_metadata("decube:aggregate-to-view", "view"), rules=_DECUBE_VIEW),
    ClusterRole(
        built_in_metadata("system:basic-user"), rules=(*_REVIEWS, *_SIGNED_TOKENS, _PROBLEMS)
    ),
    ClusterRole(
        built_in_metadata("system:discovery"),
        rules=(Rule(("get",), non_resource_urls=(*_API_URLS, *_HEALTH_URLS)),),
    ),
    ClusterRole(
        built_in_metadata("system:service-account-issuer-discovery"),
        rules=(Rule(("get",), non_resource_urls=_ISSUER_URLS),),
    ),
    ClusterRole(
        built_in_metadata("system:cluster-trust-bundle-discovery"),
        rules=(_rule(READ, "certificates.k8s.io", "clustertrustbundles"),),
    ),
    ClusterRole(
        built_in_metadata("system:public-info-viewer"),
        rules=(Rule(("get",), non_resource_urls=_HEALTH_URLS),),
    ),
)

BUILT_IN_BINDINGS: Final = (
    _make_binding("cluster-admin", ADMINISTRATORS),
    _make_binding("system:basic-user", AUTHENTICATED),
    _make_binding("system:discovery", AUTHENTICATED),
    _make_binding("system:service-account-issuer-discovery", "system:serviceaccounts"),
    _make_binding("system:cluster-trust-bundle-discovery", "system:serviceaccounts"),
    _make_binding("system:public-info-viewer", AUTHENTICATED, UNAUTHENTICATED),
)
