"""Reads what the target of a restore has, once nothing that is in its way is being deleted."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.discovery import ResourceMapper, discover_resources, resources_of_crd
from decube.kube.kinds import (
    MUTATING_ADMISSION_POLICIES,
    MUTATING_ADMISSION_POLICY_BINDINGS,
    MUTATING_WEBHOOK_CONFIGURATIONS,
    NAMESPACES,
    NETWORK_POLICIES,
    PODS,
    ROLE_BINDINGS,
    STORAGE_CLASSES,
    VALIDATING_ADMISSION_POLICIES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
)
from decube.kube.metadata import is_terminating, labels_of, name_of, namespace_of
from decube.kube.pods import is_terminal
from decube.kube.teams.fallback import is_fallback
from decube.kube.teams.policy import TEAM_LABEL
from decube.object_transfer.items import CRD, Item, Key, nested, type_of
from decube.object_transfer.reading import for_each, get_item

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock
    from decube.kube.api import NetworkPolicy, Pod
    from decube.kube.metadata import AnyObject

_DELETION_S_MAX: Final = 240.0
_STOP_S_MAX: Final = 15.0
_POLL_S: Final = 1.0
_OWN_LABELS: Final = frozenset({"kubernetes.io/metadata.name", TEAM_LABEL})
"""The policies of applications select on them. A copy gets the first anew, and stays a team's."""
_ADMISSION_RULES: Final = (
    MUTATING_ADMISSION_POLICIES,
    MUTATING_ADMISSION_POLICY_BINDINGS,
    MUTATING_WEBHOOK_CONFIGURATIONS,
    VALIDATING_ADMISSION_POLICIES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
)


@dataclass(frozen=True, kw_only=True)
class Target:
    """A namespace and its cluster before a restore.

    `existing` has those objects of the backup that are there. `bound_roles` and `policies` are
    names in the namespace. The policies of other namespaces select on `selected_labels`, and
    admission on `admission_labels`. `last` has what a missing namespace had when it was deleted.
    """

    existing: dict[Key, Item]
    bound_roles: frozenset[str] = frozenset()
    policies: frozenset[str] = frozenset()
    selected_labels: frozenset[str] = frozenset()
    admission_labels: frozenset[str] = frozenset()
    storage_classes: frozenset[str] = frozenset()
    pod_labels: tuple[dict[str, str], ...] = ()
    last: dict[Key, Item] = field(default_factory=dict)
    is_newer_cluster: bool = False
    """Whether the cluster is younger than the backup, and so has never had what is missing."""

    @property
    def namespace(self) -> Item | None:
        """The Namespace, if it exists."""
        return next((item for item in self.existing.values() if item.type == "Namespace"), None)


async def resolve_kinds(
    admin: KubernetesClient, objects: Sequence[Object]
) -> tuple[list[Item], list[str]]:
    """Return the objects of a backup with their resources, and an error for each without one."""
    served = await discover_resources(admin)
    types = {type_of(kind) for kind in served}
    defined = [
        kind
        for obj in objects
        if obj["kind"] == CRD.partition(".")[0]
        for kind in resources_of_crd(obj)
        if type_of(kind) not in types
    ]
    kinds, items, errors = ResourceMapper([*served, *defined]), [], []
    for obj in objects:
        if kind := kinds.of(obj):
            items.append(Item(kind, obj))
        else:
            subject = f"{obj['kind'].lower()} {obj['metadata']['name']}"
            errors.append(f"{subject}: the cluster does not serve it in {obj['apiVersion']}")
    return items, errors


async def read_target(
    admin: KubernetesClient, clock: Clock, namespace: str, items: Sequence[Item], saved_at: datetime
) -> Target:
    """Return the target for these objects. Raises `DecubeError`."""
    existing = await _read_after_deletions(admin, clock, items)
    bindings, _ = await admin.list(ROLE_BINDINGS, {}, namespace)
    pods, _ = await admin.list(PODS, {}, namespace)
    policies, _ = await admin.list(NETWORK_POLICIES, {})
    classes, _ = await admin.list(STORAGE_CLASSES, {})
    system = await admin.get(NAMESPACES, "", "kube-system")
    others = [policy for policy in policies if namespace_of(policy) != namespace]
    own = (policy for policy in policies if namespace_of(policy) == namespace)
    peers = (selector for policy in others for selector in namespace_selectors(policy))
    return Target(
        existing=existing,
        bound_roles=roles_bound_by(bindings),
        policies=frozenset(name_of(policy) for policy in own if not is_fallback(policy)),
        selected_labels=_labels_in(peers) - _OWN_LABELS,
        admission_labels=_labels_in(await _read_admission_selectors(admin)),
        storage_classes=frozenset(map(name_of, classes)),
        pod_labels=tuple(labels_of(pod) for pod in pods if not is_terminating(pod)),
        is_newer_cluster=datetime.fromisoformat(system["metadata"]["creationTimestamp"]) > saved_at,
    )


def roles_bound_by(bindings: Iterable[AnyObject]) -> frozenset[str]:
    """Return the names of the Roles that some RoleBindings grant."""
    roles = (nested(binding, "roleRef") for binding in bindings)
    return frozenset(role["name"] for role in roles if role["kind"] == "Role")


def namespace_selectors(policy: NetworkPolicy | Object) -> Iterator[Object]:
    """Yield the selectors with which a NetworkPolicy admits namespaces."""
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        for rule in nested(policy, "spec", direction) or ():
            yield from filter(
                None, (peer.get("namespaceSelector") for peer in rule.get(peers) or ())
            )


async def _read_admission_selectors(admin: KubernetesClient) -> list[Object]:
    """Return the selectors with which webhooks and admission policies choose namespaces."""
    matches: list[Object | None] = []
    for kind in _ADMISSION_RULES:
        for rule in (await admin.list(kind, {}))[0]:
            matches += nested(rule, "webhooks") or ()
            matches += (nested(rule, "spec", f) for f in ("matchConstraints", "matchResources"))
    return [selector for match in matches if (selector := nested(match, "namespaceSelector"))]


def _labels_in(selectors: Iterable[Object]) -> frozenset[str]:
    keys = set[str]()
    for selector in selectors:
        keys.update(selector.get("matchLabels") or ())
        keys.update(expression["key"] for expression in selector.get("matchExpressions") or ())
    return frozenset(keys)


async def wait_for_stopping_pods(admin: KubernetesClient, clock: Clock, namespace: str) -> None:
    """Wait for the deleted pods with claims, until their grace periods are over."""

    def is_stopping(pod: Pod) -> bool:
        has_claims = any("persistentVolumeClaim" in v for v in pod["spec"].get("volumes", ()))
        return has_claims and not is_terminal(pod) and _goes_soon(pod, clock, _STOP_S_MAX)

    deadline_s = clock.monotonic_s() + _DELETION_S_MAX
    while clock.monotonic_s() < deadline_s:
        if not any(map(is_stopping, (await admin.list(PODS, {}, namespace))[0])):
            return
        await clock.sleep(_POLL_S)


def _goes_soon(obj: AnyObject, clock: Clock, overdue_s_max: float) -> bool:
    """Return whether an object is being deleted, and is not stuck as on a lost node."""
    due = nested(obj, "metadata", "deletionTimestamp")
    return bool(due) and (clock.now() - datetime.fromisoformat(due)).total_seconds() < overdue_s_max


async def _read_after_deletions(
    admin: KubernetesClient, clock: Clock, items: Sequence[Item]
) -> dict[Key, Item]:
    """Return the existing objects. One whose deletion is stuck is left out: its write will fail."""
    existing: dict[Key, Item] = {}

    async def read(item: Item) -> None:
        existing.pop(item.key, None)
        if current := await get_item(admin, item):
            existing[item.key] = current

    deadline_s, has_waited = clock.monotonic_s() + _DELETION_S_MAX, False
    await for_each(items, read)
    while clock.monotonic_s() < deadline_s and (
        leaving := [i for i in existing.values() if _goes_soon(i.obj, clock, _DELETION_S_MAX)]
    ):
        await clock.sleep(_POLL_S)
        await for_each(leaving, read)
        has_waited = True
    if has_waited:  # Others may have gone meanwhile, as those of a namespace do.
        await for_each(items, read)
    return {key: item for key, item in existing.items() if not is_terminating(item.obj)}
