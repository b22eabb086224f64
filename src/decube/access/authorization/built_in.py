"""Reconciles the built-in roles and bindings, like kube-apiserver's RBAC bootstrap.

Missing ones are created. Rules, labels and subjects that a stored one lacks are added, because a
new release has more or because somebody removed them; additions of users stay. So two releases can
share a store. A binding to another role is replaced. With the annotation
`rbac.authorization.kubernetes.io/autoupdate: "false"` a stored one stays as it is. The log reports
both.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import structlog
from msgspec.structs import replace

from decube.access.authorization.built_in_roles import (
    AUTO_UPDATE,
    BUILT_IN_BINDINGS,
    BUILT_IN_ROLES,
    DEPLOY_ROLE,
)
from decube.access.authorization.kinds import CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES
from decube.access.authorization.rules import RuleSet, actions
from decube.access.authorization.types import (
    AggregationRule,
    AnyBinding,
    AnyRole,
    ClusterRole,
)
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Closed, Compacted, DecubeError
from decube.kit.ids import RandomIds
from decube.objects.objects import Objects
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.access.authorization.policies import PolicyCaches
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store

_RETRIES: Final = BackoffPolicy(initial_s=0.5, max_s=60.0)
_log = structlog.get_logger("decube.access")


class BuiltInPolicies:
    """Creates and updates the built-in ClusterRoles and ClusterRoleBindings of a store."""

    def __init__(
        self, store: Store, policies: PolicyCaches, unreadable: UnreadableRows, clock: Clock
    ) -> None:
        ids = RandomIds()
        roles = Objects(store, CLUSTER_ROLES, unreadable, clock=clock, ids=ids)
        bindings = Objects(store, CLUSTER_ROLE_BINDINGS, unreadable, clock=clock, ids=ids)
        self._roles = PolicyReconciler(roles, BUILT_IN_ROLES)
        self._bindings = PolicyReconciler(bindings, BUILT_IN_BINDINGS)
        self._policies = policies
        self._clock = clock

    async def run(self) -> None:
        """Reconcile the built-in policies now and after each change to them, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._reconcile_on_change(self._roles, self._policies.cluster_roles))
            tasks.create_task(
                self._reconcile_on_change(self._bindings, self._policies.cluster_bindings)
            )

    async def wait_until_complete(self) -> None:
        """Wait until the caches have all built-in objects for the first time."""
        await self._roles.is_complete.wait()
        await self._bindings.is_complete.wait()

    async def _reconcile_on_change(
        self, reconciler: PolicyReconciler[Any], cache: Cache[Any]
    ) -> None:
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            await cache.wait_until_loaded()
            seen = cache.revision
            try:
                await cache.wait_until(await reconciler.reconcile())
                reconciler.is_complete.set()
                backoff.reset()
                async for events in cache.watch(seen):
                    if any(reconciler.is_built_in(event.before or event.after) for event in events):
                        break
            except Closed:
                return
            except Compacted:
                continue
            except DecubeError as error:
                _log.warning("cannot complete the built-in roles", error=error.message)
                await backoff.pause()


class PolicyReconciler[Policy: AnyRole | AnyBinding]:
    """Reconciles the built-in objects of one kind, like `ReconcileRoleOptions.Run`."""

    def __init__(self, objects: Objects[Policy], desired: Sequence[Policy]) -> None:
        self._objects = objects
        self._desired = desired
        self._names = {obj.metadata.name for obj in desired}
        self.is_complete = asyncio.Event()

    def is_built_in(self, entry: Any) -> bool:  # noqa: ANN401 - an entry of either cache
        """Return whether a changed entry is a built-in object."""
        return entry is not None and entry.view.name in self._names

    async def reconcile(self) -> Revision:
        """Create missing objects and complete the others. Returns the latest revision.

        Raises `Corrupt` for an unreadable object, but only after all others are complete.
        """
        found = await self._objects.get_or_create_many(self._desired)
        pairs = sorted(zip(self._desired, found, strict=True), key=lambda pair: pair[1] is None)
        newest = 0
        for desired, stored in pairs:
            current = stored
            if current is None or _merge(current, desired) is not current:
                namespace, name = desired.metadata.namespace, desired.metadata.name
                current = await self._objects.update(
                    namespace, name, partial(self._merge_object, desired)
                )
            newest = max(newest, current.metadata.resource_version)
        return Revision(newest)

    def _merge_object(self, desired: Policy, stored: Policy) -> Policy:
        merged = _merge(stored, desired)
        if merged is stored:
            return stored
        if stored.metadata.annotations.get(AUTO_UPDATE) == "false":
            _log.warning(
                "a built-in role lacks permissions and is not updated",
                role=stored.metadata.name,
                annotation=AUTO_UPDATE,
            )
            return stored
        _log.warning(
            "added missing permissions to a built-in role",
            role=stored.metadata.name,
            hint=f'to keep a change, set the annotation {AUTO_UPDATE} to "false"',
        )
        return merged


def _merge[Policy: AnyRole | AnyBinding](stored: Policy, desired: Policy) -> Policy:
    """Return the stored object with all that it lacks; itself if it lacks nothing."""
    merged: Any = _add_missing_labels(stored, desired)
    if stored.metadata.name == DEPLOY_ROLE and merged is not stored:
        return stored  # A user's role can be older than ours, and its subjects must gain nothing.
    if isinstance(desired, AnyBinding):
        merged = _add_missing_subjects(merged, desired)
    if isinstance(desired, AnyRole):
        merged = _add_missing_rules(merged, desired)
    if isinstance(desired, ClusterRole):
        merged = _add_missing_selectors(merged, desired)
    return cast("Policy", merged)


def _add_missing_rules(stored: AnyRole, desired: AnyRole) -> AnyRole:
    if stored.rules == desired.rules:
        return stored
    rules = RuleSet(stored.rules or ())
    missing = tuple(
        rule
        for rule in desired.rules or ()
        if rule not in (stored.rules or ())
        and not all(rules.allows(action) for action in actions((rule,)))
    )
    return replace(stored, rules=(*(stored.rules or ()), *missing)) if missing else stored


def _add_missing_selectors(stored: ClusterRole, desired: ClusterRole) -> ClusterRole:
    present = (stored.aggregation_rule or AggregationRule()).cluster_role_selectors
    selectors = (desired.aggregation_rule or AggregationRule()).cluster_role_selectors
    missing = tuple(selector for selector in selectors if selector not in present)
    if not missing:
        return stored
    return replace(stored, aggregation_rule=AggregationRule((*present, *missing)))


def _add_missing_subjects(stored: AnyBinding, desired: AnyBinding) -> AnyBinding:
    if stored.role_ref != desired.role_ref:
        # Otherwise the built-in subjects would get a role that somebody else chose.
        return replace(stored, role_ref=desired.role_ref, subjects=desired.subjects)
    present = {subject.key() for subject in stored.subjects or ()}
    missing = tuple(entry for entry in desired.subjects or () if entry.key() not in present)
    return replace(stored, subjects=(*(stored.subjects or ()), *missing)) if missing else stored


def _add_missing_labels[Policy: AnyRole | AnyBinding](stored: Policy, desired: Policy) -> Policy:
    labels = {**stored.metadata.labels, **desired.metadata.labels}
    if labels == stored.metadata.labels:
        return stored
    return replace(stored, metadata=replace(stored.metadata, labels=labels))
