"""Finds out why objects are unhealthy, for `decube why` and for the list of problems."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.evaluator import ObjectDiagnoser
from decube.apiserver.http.request_info import ResourceRequest
from decube.kit.errors import Unavailable
from decube.kube.errors import StatusError
from decube.model.reserved_addresses import ReservedAddressSet

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.auth.denied_requests import DeniedRequestLog
    from decube.apiserver.diagnosis.findings import Diagnosis
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.model.problems import Problem
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.reserved_addresses import ReservedAddressLister


class ObjectHealthDiagnosisHandler:
    """Diagnoses objects from those that a user may read."""

    def __init__(
        self,
        watch_caches: WatchCacheManager,
        access: ApiServerAccessControl,
        denials: DeniedRequestLog,
        clock: Clock,
        reserved: ReservedAddressLister | None,
    ) -> None:
        self._catalogue = watch_caches.catalogue
        self._access = access
        self._evaluator = ObjectDiagnoser(
            watch_caches,
            clock,
            reserved.current if reserved else ReservedAddressSet,
            denied_requests=denials.of_account,
        )

    async def diagnose(self, user: User, target: ResourceRequest) -> Diagnosis:
        """Return the diagnosis of an object that the user may get. Raises `StatusError`."""
        may_read = partial(self._is_authorized_to_read, user)
        return await self._evaluator.diagnose(target.kind, *target.key, may_read)

    async def list_problems(self, user: User, resource: str) -> list[Problem]:
        """List what is wrong with the objects of a resource, such as `deployments.apps`.

        "" means all resources. Serves DeCube's `GET /api/v1/problems`. Raises `Unavailable`.
        """
        stored = (kind for kind in self._catalogue if "watch" in kind.verbs)
        kind = next((kind for kind in stored if kind.group_resource == resource), None)
        if resource and kind is None:
            return []
        try:
            return await self._evaluator.list_problems(
                partial(self._is_authorized_to_read, user), kind
            )
        except StatusError as error:
            raise Unavailable(error.message) from error

    def _is_authorized_to_read(
        self, user: User, kind: ResourceKind, namespace: str, name: str
    ) -> bool:
        target = ResourceRequest(kind, "get" if name else "list", namespace, name)
        try:
            self._access.authorize(user, target)
        except StatusError:
            return False
        return True
