"""Keeps the published ports of an isolated team open, with a NetworkPolicy for each Service."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast, override

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import CreateStep, ReconcilePlan, plan_delete, plan_update
from decube.controllers.runtime.watches import Watch
from decube.kube.api import NetworkPolicy
from decube.kube.kinds import NETWORK_POLICIES, SERVICES
from decube.kube.metadata import is_terminating, name_of, namespace_of
from decube.kube.teams.fallback import is_fallback
from decube.kube.teams.network import POLICY_NAME, published_policy

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.metadata import ObjectKey


def _key_of_team_policy(changed: CachedObject, snapshot: CacheSnapshot) -> list[ObjectKey]:
    key = (changed.namespace, POLICY_NAME)
    return [key] if snapshot.object_resource_version(NETWORK_POLICIES, *key) else []


class TeamNetworkController(Controller[NetworkPolicy]):
    """Reconciles the policy `team`, which owns the others. So they are deleted with it."""

    name = "team-network-controller"
    kind = NETWORK_POLICIES
    watches = (Watch(NETWORK_POLICIES, _key_of_team_policy), Watch(SERVICES, _key_of_team_policy))

    @override
    def plan(self, team: NetworkPolicy, snapshot: CacheSnapshot) -> ReconcilePlan:
        namespace = namespace_of(team)
        if name_of(team) != POLICY_NAME or is_terminating(team):
            return ReconcilePlan()
        existing = {name_of(own): own for own in snapshot.list_owned_objects(self.kind, team)}
        services = snapshot.list_undecoded_objects(SERVICES, namespace) if is_fallback(team) else ()
        plan = ReconcilePlan()
        for service in map(snapshot.decode_full_object, services):
            if (desired := cast("NetworkPolicy | None", published_policy(team, service))) is None:
                continue
            if (policy := existing.pop(name_of(desired), None)) is None:
                if not snapshot.object_resource_version(self.kind, namespace, name_of(desired)):
                    plan.steps.append(CreateStep(self.kind, desired))
            elif policy["spec"] != desired["spec"]:
                plan.steps.append(plan_update(policy, partial(_with_spec_of, desired)))
        plan.steps += (
            plan_delete(policy)
            for name, policy in existing.items()
            if not snapshot.is_object_unreadable(SERVICES, namespace, name.partition(".")[2])
        )
        return plan


def _with_spec_of(desired: NetworkPolicy, policy: NetworkPolicy) -> NetworkPolicy:
    return {**policy, "spec": desired["spec"]}
