"""Contributes the diagnoses of Kubernetes objects to `GET /api/v1/problems`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.kit.tasks import cooperative_batches
from decube.parts.orchestrator.apiserver.http.request_info import ResourceRequest
from decube.parts.orchestrator.diagnosis.evaluator import HealthEvaluator
from decube.parts.orchestrator.diagnosis.findings import NotVisible
from decube.parts.orchestrator.diagnosis.rules import RULES, diagnose
from decube.parts.orchestrator.diagnosis.view import decode
from decube.parts.orchestrator.model.errors import StatusError

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.model.problems import Problem
    from decube.parts.orchestrator.apiserver.auth.access_control import AccessControl
    from decube.parts.orchestrator.diagnosis.view import MayRead
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCacheManager

_BATCH_SIZE: Final = 100


class ObjectProblems(HealthEvaluator):
    """Evaluates all objects or those of one resource, with the permissions of a user."""

    def __init__(self, caches: WatchCacheManager, access: AccessControl, clock: Clock) -> None:
        super().__init__(caches, clock)
        self._access = access

    async def find(self, user: User, resource: str) -> list[Problem]:
        """Return the problems of a resource like `deployments.apps`, or of all.

        Raises `Unavailable`.
        """
        may_read = partial(self._may_read, user)
        try:
            if not resource:
                return await self.problems(may_read)
            catalogue = self._watch_caches.catalogue
            for kind in catalogue:
                if kind.group_resource == resource and "watch" in kind.verbs:
                    preferred = catalogue.find_by_kind(kind.group, kind.kind) or kind
                    return await self._problems_of_kind(preferred, may_read)
        except StatusError as error:
            raise Unavailable(error.message) from error
        return []

    async def _problems_of_kind(self, kind: ResourceKind, may_read: MayRead) -> list[Problem]:
        """Diagnose each object of a kind, also those for which a workload would stand."""
        view = await self._new_view([kind], may_read)
        has_rule = kind in RULES or kind.custom is not None
        problems = []
        entries = self._watch_caches.for_kind(kind).cache.entries()
        async for batch in cooperative_batches(entries, _BATCH_SIZE):
            for entry in batch:
                can_fail = has_rule or b'"deletionTimestamp"' in entry.row.value
                if not can_fail or not view.may_read(kind, entry.view.metadata.namespace, ""):
                    continue
                try:
                    if finding := diagnose(view, kind, decode(kind, entry)):
                        problems.append(finding.summary())
                except (NotVisible, KeyError, TypeError, ValueError):
                    continue  # One malformed object must not hide the others.
        return problems

    def _may_read(self, user: User, kind: ResourceKind, namespace: str, name: str) -> bool:
        target = ResourceRequest(kind, "get" if name else "list", namespace, name)
        try:
            self._access.authorize(user, target)
        except StatusError:
            return False
        return True
