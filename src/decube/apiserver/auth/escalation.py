"""Prevents privilege escalation: users may only grant permissions that they hold themselves.

The verb `escalate` on a role allows any rules in it, and `bind` allows bindings to it. A binding's
role is read from the store instead of the cache, because charts create both in quick succession.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.escalation import missing_actions
from decube.access.authorization.rules import EVERYTHING, Rule, RuleSet, actions
from decube.access.authorization.types import GROUP
from decube.access.permissions import Attributes, Permission
from decube.kit.errors import Denied
from decube.kube.errors import StatusError, forbidden, not_found
from decube.kube.field_errors import format_value
from decube.kube.kinds import CLUSTER_ROLES, ResourceKind, built_in_kind
from decube.kube.metadata import labels_of
from decube.registry.aggregated_roles import AGGREGATION_RULE, aggregate_cluster_role_rules

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.control import AlwaysOnGuard
    from decube.access.users import User
    from decube.kube.api import PolicyRule
    from decube.kube.metadata import Object
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry

_GARBAGE_COLLECTION_FIELDS: Final = (
    "finalizers",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
)
_LISTED_RULES_MAX: Final = 20


class RbacEscalationChecker:
    """Checks the RBAC writes of users outside `system:masters`, like `ConfirmNoEscalation`."""

    def __init__(self, guard: AlwaysOnGuard, registry: Registry, listers: ObjectLister) -> None:
        self._guard = guard
        self._registry = registry
        self._listers = listers

    async def authorize(self, user: User, url_name: str, obj: Object, old: Object | None) -> None:
        """Reject writing a role or binding that grants more than the user has (`StatusError`).

        `url_name` is the object's name in the URL. A POST has none, so an `escalate` rule that is
        limited by `resourceNames` does not allow creating a role.
        """
        if old is not None and _without_gc_metadata_fields(obj) == _without_gc_metadata_fields(old):
            return
        kind, metadata = built_in_kind(obj["apiVersion"], obj["kind"]), obj["metadata"]
        name, namespace = metadata["name"], metadata.get("namespace", "")
        held = RuleSet(self._guard.rules_of(user, namespace))
        if reference := obj.get("roleRef"):
            role_kind = built_in_kind(kind.api_version, reference["kind"])
            bind = Permission("bind", role_kind.resource, GROUP)
            if held.allows(Attributes(bind, name=reference["name"])):
                return
            try:
                role = await self._registry.get(role_kind, namespace, reference["name"])
            except StatusError as error:
                if error.reason != "NotFound":
                    raise
                # Like `qualifiedResourceFromContext`, it names the resource of the request.
                raise not_found(kind, reference["name"]) from error
            cluster_roles = (
                await self._listers.list_objects(CLUSTER_ROLES) if AGGREGATION_RULE in role else ()
            )
            rules = aggregate_cluster_role_rules(
                role,
                lambda selector: [
                    other for other in cluster_roles if selector.matches(labels_of(other))
                ],
            )
            granted = _parse_policy_rules(rules)
        elif held.allows(Attributes(Permission("escalate", kind.resource, GROUP), name=url_name)):
            return
        else:
            granted = _parse_policy_rules(obj.get("rules"))
            is_aggregated = any(AGGREGATION_RULE in version for version in (obj, old or {}))
            if is_aggregated and not all(map(held.allows, actions(EVERYTHING))):
                message = "must have cluster-admin privileges to use the aggregationRule"
                raise forbidden(kind, name, message)
        try:
            missing = missing_actions(held, granted)
        except Denied as error:
            raise forbidden(kind, name, error.message) from error
        _reject_privilege_escalation(kind, name, user, missing)


def _parse_policy_rules(rules: list[PolicyRule] | None) -> list[Rule]:
    return msgspec.convert(rules or [], list[Rule])


def _without_gc_metadata_fields(obj: Object) -> Object:
    """Return an object without the metadata that the garbage collector changes."""
    metadata = {
        name: value
        for name, value in obj["metadata"].items()
        if name not in _GARBAGE_COLLECTION_FIELDS
    }
    return {**obj, "metadata": metadata}


def _reject_privilege_escalation(
    kind: ResourceKind, name: str, user: User, missing: Iterable[Attributes]
) -> None:
    """Raise Kubernetes' RBAC escalation error if the user lacks permissions being granted."""
    verbs: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for action in missing:
        permission = action.permission
        groups, resources = format_value([permission.group]), format_value([permission.resource])
        scope = f"APIGroups:{groups}, Resources:{resources}"
        if action.path:
            scope = f"NonResourceURLs:{format_value([action.path])}"
        elif action.name:
            scope += f", ResourceNames:{format_value([action.name])}"
        verbs[scope][permission.verb] = None
    if verbs:
        lines = sorted(
            f"{{{scope}, Verbs:{_format_as_go_slice(scope_verbs)}}}"
            for scope, scope_verbs in verbs.items()
        )
        heading = (
            f'user "{user.name}" (groups={_format_as_go_slice(user.groups)}) is attempting to '
            "grant RBAC permissions not currently held:"
        )
        raise forbidden(kind, name, "\n".join((heading, *lines[:_LISTED_RULES_MAX])))


def _format_as_go_slice(names: Iterable[str]) -> str:
    return f"[{' '.join(map(format_value, names))}]"
