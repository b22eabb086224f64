"""Selects the cluster-scoped objects that the objects of some namespaces need."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.object_transfer.items import (
    ADMISSION,
    API_SERVICE,
    CLAIM,
    CRD,
    RBAC,
    STORAGE_CLASS,
    VOLUME,
    Item,
    Key,
    nested,
)

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence


def select_namespaces(items: Sequence[Item], namespaces: Collection[str]) -> list[Item]:
    """Return the objects of some namespaces with all that they refer to; without any, all."""
    if not namespaces:
        return list(items)
    by_key = {item.key: item for item in items}
    by_uid = {item.uid: item for item in items}
    by_group: dict[str, list[Item]] = {}
    for item in items:
        if item.type == CRD or (item.is_custom and not item.namespace):
            group = item.get("spec", "group") if item.type == CRD else item.kind.group
            by_group.setdefault(group, []).append(item)
    selected: set[Key] = set()
    pending = [item for item in items if not set(_namespaces_of(item)).isdisjoint(namespaces)]
    while pending:
        item = pending.pop()
        if item.key in selected:
            continue
        selected.add(item.key)
        pending += [by_key[key] for key in _references(item) if key in by_key]
        pending += [by_uid[owner["uid"]] for owner in item.owners if owner["uid"] in by_uid]
        # An operator does not start without its CRDs, which Helm does not mark.
        for group in managed_groups(item):
            pending += by_group.get(group, ())
    return [item for item in items if item.key in selected]


def managed_groups(role: Item) -> set[str]:
    """Return the API groups in which a role can change objects; none for other objects."""
    rules = role.get("rules") if role.kind.group == RBAC else None
    return {
        group
        for rule in rules or ()
        if not {"*", "update", "patch"}.isdisjoint(rule["verbs"])
        for group in rule.get("apiGroups") or ()
    }


def role_of(binding: Item) -> Key | None:
    """Return the role of a binding; None for other objects."""
    if binding.kind.group != RBAC or not (role := binding.get("roleRef")):
        return None
    namespace = binding.namespace if role["kind"] == "Role" else ""
    return Key(f"{role['kind']}.{RBAC}", namespace, role["name"])


def _namespaces_of(item: Item) -> Iterator[str]:
    """Yield the namespaces that an object is in, or is for."""
    if item.namespace or item.type == "Namespace":
        yield item.namespace or item.name
        return
    yield item.annotations.get("meta.helm.sh/release-namespace", "")
    if item.kind.group == RBAC:
        yield from (subject.get("namespace", "") for subject in item.get("subjects") or ())
    elif item.kind.group == ADMISSION:
        for webhook in item.get("webhooks") or ():
            yield nested(webhook, "clientConfig", "service", "namespace")
    elif item.type == API_SERVICE:
        yield item.get("spec", "service", "namespace")


def _references(item: Item) -> Iterator[Key | None]:
    yield Key(CRD, "", f"{item.kind.plural}.{item.kind.group}")
    yield role_of(item)
    if item.type in (CLAIM, VOLUME):
        yield Key(STORAGE_CLASS, "", item.get("spec", "storageClassName"))
        yield Key(VOLUME, "", item.get("spec", "volumeName"))
    if item.type == "Ingress.networking.k8s.io":
        yield Key("IngressClass.networking.k8s.io", "", item.get("spec", "ingressClassName"))
    if spec := item.pod_spec:
        yield Key("PriorityClass.scheduling.k8s.io", "", spec.get("priorityClassName", ""))
        yield Key("RuntimeClass.node.k8s.io", "", spec.get("runtimeClassName", ""))
        for template in item.get("spec", "volumeClaimTemplates") or ():
            yield Key(STORAGE_CLASS, "", nested(template, "spec", "storageClassName"))
