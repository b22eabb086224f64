"""The page about the built-in roles, from their rules."""

from __future__ import annotations

from itertools import product
from typing import TYPE_CHECKING, Final

from decube.access.authorization.built_in_roles import BUILT_IN_ROLES, READ, WRITE
from decube.access.permissions import GROUP

if TYPE_CHECKING:
    from collections.abc import Iterator

ROLES: Final = ("view", "edit", "admin")
_WORDS: Final = {frozenset(READ): "read", frozenset(WRITE): "write"}

PAGE: Final = """# Built-in roles

{notice}
While access control is on, users may do what their roles allow. Roles and bindings are those of
[Kubernetes](https://kubernetes.io/docs/reference/access-authn-authz/rbac/): a role is a list of
rules, and a binding gives it to users, groups or service accounts, in one namespace or everywhere.

| role | allows |
|---|---|
| `view` | reading everything except secrets |
| `edit` | also creating, changing and deleting pods, leases and jobs |
| `admin` | also granting roles in a namespace, and operating the server |
| `cluster-admin` | everything, also tokens, keys and archives of snapshots |
| `deploy` | only [deploying applications](../guides/ci.md), without Secrets and `exec` |

Lists of all namespaces, and resources without a namespace, such as leases and snapshots, need a
role that is granted everywhere. Members of the group `system:masters` may do everything without a
binding.

## DeCube's resources

They are in the API group `decube`. *read* is `get`, `list` and `watch`; *write* is `create`,
`update`, `patch`, `delete` and `deletecollection`.

{decube}
## Kubernetes' resources

Pods of the REST and gRPC APIs are Kubernetes' pods. A rule for `pods` does not include subresources
like `pods/log`.

{kubernetes}
The roles also have Kubernetes' rules for the former group `extensions`.

## Roles of Kubernetes' programs

With the orchestrator, Kubernetes' other [default
roles](https://kubernetes.io/docs/reference/access-authn-authz/rbac/#default-roles-and-role-bindings)
exist too, such as `system:auth-delegator`, `system:kube-scheduler`, `system:monitoring` and
`system:controller:*`. A server restores them when it starts or becomes the leader.

Their default bindings exist as well, except those for kube-controller-manager and the service
accounts of its controllers. DeCube's controllers need none, and they would give every permission to
users who can create service accounts in `kube-system`. For a cloud controller manager with
`--use-service-account-credentials`, bind the roles that it needs yourself. Nodes have no role: each
may only use its own objects and those of its pods.

## Changing the roles

- A ClusterRole with the label `rbac.authorization.k8s.io/aggregate-to-view: "true"` adds its rules
  to `view`, and so to `edit` and `admin`. The labels for these end with `-edit` and `-admin`.
- DeCube adds rules that a built-in role lacks, for example after an upgrade, and logs a warning. To
  keep a role without them, set its annotation `rbac.authorization.kubernetes.io/autoupdate` to
  `"false"`.
- Users can only grant what they may do themselves, unless a rule allows them to `bind` or
  `escalate` roles.
"""


def roles_page(notice: str) -> str:
    """Return docs/reference/roles.md."""
    allowed = dict(_permissions())
    ours = {
        group_resource: each
        for group_resource, each in allowed.items()
        if group_resource[0] == GROUP
    }
    theirs = {
        group_resource: each
        for group_resource, each in allowed.items()
        if group_resource[0] not in (GROUP, "extensions")
    }
    return PAGE.format(notice=notice, decube=_table(ours), kubernetes=_table(theirs))


def _permissions() -> Iterator[tuple[tuple[str, str], tuple[str, ...]]]:
    """Return the verbs that each role has on each resource of a group."""
    verbs: dict[tuple[str, str], list[set[str]]] = {}
    for role in BUILT_IN_ROLES:
        target = role.metadata.name.rpartition("aggregate-to-")[2]
        if role.aggregation_rule is not None or target not in ROLES:
            continue
        for rule in role.rules or ():
            for group_resource in product(rule.api_groups, rule.resources):
                # Larger roles contain the smaller ones.
                found = verbs.setdefault(group_resource, [set() for _ in ROLES])
                for each in found[ROLES.index(target) :]:
                    each.update(rule.verbs)
    for group_resource, found in sorted(verbs.items()):
        yield group_resource, tuple(map(_in_words, found))


def _in_words(verbs: set[str]) -> str:
    words = [word for known, word in _WORDS.items() if known <= verbs]
    rest = verbs.difference(*(known for known in _WORDS if known <= verbs))
    return ", ".join([*words, *(f"`{verb}`" for verb in sorted(rest))])


def _table(permissions: dict[tuple[str, str], tuple[str, ...]]) -> str:
    """Return a table with one row for all resources that have the same verbs."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for (group, resource), verbs in permissions.items():
        suffix = f".{group}" if group not in ("", GROUP) else ""
        kind, slash, subresource = resource.partition("/")
        rows.setdefault(verbs, []).append(f"`{kind}{suffix}{slash}{subresource}`")
    lines = [f"| {', '.join(names)} | {' | '.join(verbs)} |" for verbs, names in rows.items()]
    head = f"| resources | {' | '.join(f'`{name}`' for name in ROLES)} |\n|---|---|---|---|\n"
    return head + "\n".join(lines) + "\n"
