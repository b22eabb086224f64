"""Users can write only roles and bindings that grant what they may do themselves.

The verb `escalate` on a role allows any rules in it, and `bind` allows bindings to it. The role of
a binding is read from the store, because charts create both right after each other.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final

import msgspec

from decube.access.authorization.coverage import missing_actions
from decube.access.authorization.rules import EVERYTHING, Rule, RuleSet, actions
from decube.access.authorization.types import GROUP
from decube.access.permissions import Attributes, Permission
from decube.kit.errors import Denied
from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.field_errors import shown
from decube.parts.orchestrator.model.kinds import CLUSTER_ROLES, kind_of
from decube.parts.orchestrator.registry.aggregated_roles import AGGREGATION_RULE, aggregated_rules

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.access.always_on import AlwaysOn
    from decube.access.users import User
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.service import Registry

_OF_DELETION: Final = ("finalizers", "managedFields", "ownerReferences", "resourceVersion")
_NAMED_MAX: Final = 20


class Grants:
    """Checks the writes of users who are not administrators."""

    def __init__(self, guard: AlwaysOn, resources: Registry, known: Listers) -> None:
        self._guard = guard
        self._resources = resources
        self._known = known

    async def check(self, user: User, item: Object, before: Object | None) -> None:
        """Check a valid role or binding, `before` which is the stored one. Raises `Refused`."""
        if before is not None and _essence(item) == _essence(before):
            return
        kind, metadata = kind_of(item["apiVersion"], item["kind"]), item["metadata"]
        name, namespace = metadata["name"], metadata.get("namespace", "")
        own = RuleSet(self._guard.rules_of(user, namespace))
        if reference := item.get("roleRef"):
            roles = kind_of(kind.api_version, reference["kind"])
            binding = Permission("bind", roles.resource, GROUP)
            if own.allows(Attributes(binding, name=reference["name"])):
                return
            role = await self._resources.get(roles, namespace, reference["name"])
            others = await self._known.all(CLUSTER_ROLES) if AGGREGATION_RULE in role else ()
            granted = _rules(aggregated_rules(role, others))
        elif own.allows(Attributes(Permission("escalate", kind.resource, GROUP), name=name)):
            return
        else:
            granted = _rules(item.get("rules"))
            is_collecting = any(AGGREGATION_RULE in one for one in (item, before or {}))
            if is_collecting and not all(map(own.allows, actions(EVERYTHING))):
                text = "must have cluster-admin privileges to use the aggregationRule"
                raise forbidden(kind, name, text)
        try:
            missing = missing_actions(own, granted)
        except Denied as error:
            raise forbidden(kind, name, error.message) from error
        _check_held(kind, name, user, missing)


def _rules(found: list[Object] | None) -> list[Rule]:
    return msgspec.convert(found or [], list[Rule])


def _essence(item: Object) -> Object:
    """Return an object without what garbage collection changes."""
    metadata = {name: one for name, one in item["metadata"].items() if name not in _OF_DELETION}
    return {**item, "metadata": metadata}


def _check_held(kind: ResourceKind, name: str, user: User, missing: Iterable[Attributes]) -> None:
    """Refuse actions that a user lacks, in Kubernetes' words. Raises `Refused`."""
    verbs: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for action in missing:
        wanted = action.permission
        about = f"APIGroups:{shown([wanted.group])}, Resources:{shown([wanted.resource])}"
        if action.path:
            about = f"NonResourceURLs:{shown([action.path])}"
        elif action.name:
            about += f", ResourceNames:{shown([action.name])}"
        verbs[about][wanted.verb] = None
    if verbs:
        lines = sorted(f"{{{about}, Verbs:{_listed(found)}}}" for about, found in verbs.items())
        title = (
            f'user "{user.name}" (groups={_listed(user.groups)}) is attempting to grant RBAC '
            "permissions not currently held:"
        )
        raise forbidden(kind, name, "\n".join((title, *lines[:_NAMED_MAX])))


def _listed(names: Iterable[str]) -> str:
    return f"[{' '.join(map(shown, names))}]"
