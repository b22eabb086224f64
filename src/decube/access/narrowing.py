"""Narrows restored roles and bindings to what their later versions allow too. Pure.

An aggregated ClusterRole has the rules of the roles that it selects. So access is also withdrawn by
a change of a label or a selector, and each selection must exist in both versions. Where labels and
selectors cannot express that, the role gets the rules that both versions allow, as a fixed list.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.access.authorization.built_in_roles import AUTO_UPDATE
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import (
    GROUP,
    AggregationRule,
    ClusterRole,
    ClusterRoleBinding,
)
from decube.kit.errors import Invalid
from decube.model.recovery import decode_object
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.model.selector import Selector

RBAC: Final = f"{ROOT}kubernetes/{GROUP}/".encode()
_CLUSTER_ROLES: Final = RBAC + b"clusterroles/"
_AGGREGATION: Final = "aggregationRule"
_SELECTORS: Final = "clusterRoleSelectors"
_BUILT_IN_LABELS: Final = f"{GROUP}/aggregate-to-"
_Object = dict[str, Any]


class _Roles:
    """One version of the readable roles and bindings, by key."""

    def __init__(self, objects: Mapping[bytes, _Object]) -> None:
        self.objects = objects
        self.labels = {
            key: _labels_of(role) for key, role in objects.items() if key.startswith(_CLUSTER_ROLES)
        }
        self.selectors = {
            key: _selectors_of(objects[key])
            for key in self.labels
            if objects[key].get(_AGGREGATION) is not None
        }

    def selected_by(self, key: bytes) -> set[bytes]:
        """Return the other ClusterRoles that a role selects directly."""
        selectors = self.selectors.get(key, ())
        return {
            source
            for source, labels in self.labels.items()
            if source != key and any(selector.matches(labels) for selector in selectors)
        }

    def rules_of(self, key: bytes) -> list[Any]:
        """Return the rules of a role as the authorizer resolves them."""
        found = [key]
        for role in found:  # The list grows.
            found += sorted(self.selected_by(role).difference(found))
        leaves = (self.objects[role] for role in found if role not in self.selectors)
        return [rule for leaf in leaves for rule in leaf.get("rules") or ()]


def narrow_policies(
    restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes]
) -> dict[bytes, bytes | None]:
    """Return the restored roles and bindings that must change. None means that nothing is left."""
    old, new = _Roles(_decode_readable(restored)), _Roles(_decode_readable(later))
    selecting = {
        requirement.key
        for selectors in (*old.selectors.values(), *new.selectors.values())
        for selector in selectors
        for requirement in selector.requirements
    }
    narrowed = {
        key: _intersect_versions(item, new.objects[key], selecting)
        for key, item in old.objects.items()
        if key in new.objects and _still_applies(item, new.objects[key])
    }
    result = _Roles(narrowed)
    for key in narrowed.keys() & (old.selectors.keys() | new.selectors.keys()):
        if _needs_fixed_rules(key, old, new, result):
            fixed = {name: value for name, value in narrowed[key].items() if name != _AGGREGATION}
            narrowed[key] = fixed | {
                "rules": _intersect_rules(old.rules_of(key), new.rules_of(key))
            }
    return {
        key: msgspec.json.encode(narrowed[key]) if key in narrowed else None
        for key, value in restored.items()
        if (narrowed[key] != old.objects[key] if key in narrowed else value != later.get(key))
    }


def _decode_readable(rows: Mapping[bytes, bytes]) -> dict[bytes, _Object]:
    """Decode roles and bindings. An unreadable one allows nothing, and is left out."""
    objects = {}
    for key, value in rows.items():
        try:
            for kind in (ClusterRole, ClusterRoleBinding):
                msgspec.json.decode(value, type=kind)
            _selectors_of(item := decode_object(value))
        except msgspec.DecodeError, UnicodeDecodeError, Invalid:
            continue
        objects[key] = item
    return objects


def _labels_of(item: _Object) -> dict[str, str]:
    return item["metadata"].get("labels") or {}


def _selectors_of(role: _Object) -> list[Selector]:
    rule = msgspec.convert(role.get(_AGGREGATION) or {}, AggregationRule)
    return [selector.selector() for selector in rule.cluster_role_selectors]


def _stored_selectors(role: _Object) -> list[Any]:
    return (role.get(_AGGREGATION) or {}).get(_SELECTORS) or []


def _still_applies(restored: _Object, later: _Object) -> bool:
    """Return False if the later version binds another role, or only waits for a finalizer."""
    was_deleted, is_deleted = (
        bool(item["metadata"].get("deletionTimestamp")) for item in (restored, later)
    )
    return restored.get("roleRef") == later.get("roleRef") and (was_deleted or not is_deleted)


def _intersect_versions(restored: _Object, later: _Object, selecting: set[str]) -> _Object:
    """Intersect two versions. `selecting` has the keys of the labels that selectors use."""
    narrowed, metadata = dict(restored), dict(restored["metadata"])
    if subjects := restored.get("subjects"):
        remaining = later.get("subjects") or ()
        narrowed["subjects"] = [subject for subject in subjects if subject in remaining]
    if (rules := restored.get("rules")) and later.get(_AGGREGATION) is None:
        narrowed["rules"] = _intersect_rules(rules, later.get("rules") or [])
    if selectors := _stored_selectors(restored):
        kept = [selector for selector in selectors if selector in _stored_selectors(later)]
        narrowed[_AGGREGATION] = {**restored[_AGGREGATION], _SELECTORS: kept}
    if labels := _labels_of(restored):
        metadata["labels"] = {
            name: value
            for name, value in labels.items()
            if _labels_of(later).get(name) == value
            or not (name in selecting or name.startswith(_BUILT_IN_LABELS))
        }
    # Without it, the server would give a built-in role or binding back what it has lost.
    if (later["metadata"].get("annotations") or {}).get(AUTO_UPDATE) == "false":
        metadata["annotations"] = {**(metadata.get("annotations") or {}), AUTO_UPDATE: "false"}
    return narrowed | {"metadata": metadata}


def _needs_fixed_rules(key: bytes, old: _Roles, new: _Roles, narrowed: _Roles) -> bool:
    """Return whether a role's selectors now select more, or less, than both versions do."""
    if (key in old.selectors) != (key in new.selectors):
        return True
    common = old.selected_by(key) & new.selected_by(key) & narrowed.labels.keys()
    return narrowed.selected_by(key) != common


def _intersect_rules(restored: list[Any], later: list[Any]) -> list[Any]:
    """Return rules for what both versions allow. One that a later rule covers keeps its JSON."""
    if restored == later:
        return restored
    later_rules = msgspec.convert(later, list[Rule])
    common: list[Any] = []
    for entry in restored:
        rule = msgspec.convert(entry, Rule)
        parts = dict.fromkeys(filter(None, map(rule.intersection, later_rules)))
        common += [entry] if rule in parts else parts
    return common
