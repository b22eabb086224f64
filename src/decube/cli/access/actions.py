"""Reads actions as people write them: `create pods`, `get leases`, `list deployments.apps`."""

from typing import Final

from decube.client.routes import ACCESS

CAN_I: Final = f"{ACCESS}/can-i"
_RBAC: Final = "rbac.authorization.k8s.io"
GROUPS: Final = {
    **dict.fromkeys(
        (
            *("access", "clusters", "executors", "jobs", "keys", "leases", "metrics", "nodeinfo"),
            *("replication", "runs", "schedules", "signedtokens", "snapshots", "tokens"),
        ),
        "decube",
    ),
    **dict.fromkeys(("roles", "rolebindings", "clusterroles", "clusterrolebindings"), _RBAC),
}
"""The API groups of resources that can be written without one. Others are in the core group."""
_EVERYWHERE: Final = frozenset({"clusterroles", "clusterrolebindings", "namespaces", "nodes"})


def query_of(verb: str, resource: str, name: str, namespace: str | None) -> dict[str, str]:
    """Return the query for an action; a namespace of None is the usual one of the resource."""
    if resource.startswith("/"):
        return {"verb": verb, "path": resource}
    kind, _, group = resource.partition(".")
    group, slash, below = group.partition("/")  # deployments.apps/scale, as in kubectl
    plain = kind.partition("/")[0]
    group = group or GROUPS.get(plain, "")
    if namespace is None:
        namespace = "" if group == "decube" or plain in _EVERYWHERE else "default"
    return {
        "verb": verb,
        "resource": f"{kind}{slash}{below}",
        "api_group": group,
        "name": name,
        "namespace": namespace,
    }
