"""Converts the action of `can-i` and `who-can` to the query of an access review.

The resources of DeCube's own API come first, so `jobs` is not `jobs.batch`. Other names are
resolved by discovery, like `resourceFor` of `kubectl auth can-i`. An unknown name or verb gets a
warning and is sent as it is, because a role can name any.
"""

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cli.access.lookups import read_resources
from decube.cli.options import Server
from decube.cli.terminal.errors import report
from decube.kit.errors import DecubeError, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ResourceMapper

_RBAC: Final = "rbac.authorization.k8s.io"
GROUPS: Final = {
    **dict.fromkeys(
        (
            *("access", "clusters", "executors", "jobs", "keys", "leases", "metrics", "nodeinfo"),
            *("replication", "runs", "schedules", "signedtokens", "snapshots", "tokens"),
            *("alarms", "compactions", "problems", "sharedsecrets", "triggers", "vaultsecrets"),
            *("alertreceivers", "alerts", "jobsources", "silences"),
            *("teamalerts", "teamreceivers", "teamsilences"),
        ),
        "decube",
    ),
    **dict.fromkeys(("roles", "rolebindings", "clusterroles", "clusterrolebindings"), _RBAC),
    "pods": "",
}
"""The API group of each resource that a server has without the orchestrator."""
CLUSTER_SCOPED: Final = frozenset({"clusterroles", "clusterrolebindings", "namespaces", "nodes"})
_NOT_DISCOVERABLE: Final = frozenset({"*", "users", "groups", "uids", "userextras", "signers"})
_RESOURCE_VERBS: Final = (
    *("get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"),
    *("use", "bind", "escalate", "impersonate", "approve", "sign", "attest"),
)
_PATH_VERBS: Final = ("get", "head", "post", "put", "patch", "delete", "options")


class _Resource(NamedTuple):
    plural: str
    group: str
    is_namespaced: bool


def access_review_query(
    verb: str, resource: str, name: str, namespace: str | None, server: Server | None = None
) -> dict[str, str]:
    """Return the query for an action like `create pods`. None means the default namespace."""
    verbs = _PATH_VERBS if resource.startswith("/") else _RESOURCE_VERBS
    if verb != "*" and verb not in verbs:
        report(f'warning: "{verb}" is not a known verb', f"the usual ones are {', '.join(verbs)}")
    if resource.startswith("/"):
        return {"verb": verb, "path": resource}
    # The subresource follows the group or the name: deployments.apps/scale, deployments/scale.apps
    kind, _, group = resource.partition(".")
    kind, _, before_group = kind.partition("/")
    group, _, after_group = group.partition("/")
    resolved = _resolve(kind, group, server)
    # The REST API authorizes its own resources cluster-wide, whatever `-n` says.
    if namespace is None or resolved.group == "decube":
        namespace = "default" if resolved.is_namespaced else ""
    return {
        "verb": verb,
        "resource": "/".join(filter(None, (resolved.plural, before_group, after_group))),
        "api_group": resolved.group,
        "name": name,
        "namespace": namespace,
    }


def _resolve(kind: str, group: str, server: Server | None) -> _Resource:
    for plural in (kind.lower(), f"{kind.lower()}s"):
        if plural in GROUPS and group in ("", GROUPS[plural]):
            return _with_usual_scope(plural, GROUPS[plural])
    if server is not None and kind not in _NOT_DISCOVERABLE and group != "*":
        try:
            return _find_resource(read_resources(server), kind, group)
        except DecubeError as error:
            report(f'warning: "{kind}" is checked as it is written: {error.message}')
    return _with_usual_scope(kind, group)


def _with_usual_scope(plural: str, group: str) -> _Resource:
    return _Resource(plural, group, group != "decube" and plural not in CLUSTER_SCOPED)


def _find_resource(resources: ResourceMapper, kind: str, group: str) -> _Resource:
    """Look up a name. Raises `NotFound`, also for a category such as `all`."""
    found, *_ = resources.named(f"{kind}.{group}" if group else kind)
    if kind.lower() not in found.names:
        raise NotFound(f'the server has no resource type "{kind}"')
    return _Resource(found.plural, found.group, found.is_namespaced)
