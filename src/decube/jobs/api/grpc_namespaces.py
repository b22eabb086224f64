"""Finds the namespace that an RPC of jobs concerns, as `rest.authentication` does for routes.

Requests have qualified names instead of a field for the namespace.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, Any

from decube.access.permissions import Attributes
from decube.jobs.namespaces import namespace_of, short_name

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.jobs.api.authorization import JobAuthorization
    from decube.pb.decube import jobs_pb2 as pb
    from decube.serving.part import Locate


class RpcLocators:
    """The values for `GrpcCall.locate`."""

    def __init__(self, authorization: JobAuthorization) -> None:
        self._authorization = authorization

    async def by_run(self, request: Any, user: User, declared: Attributes) -> Attributes:  # noqa: ANN401 - a message
        """Authorize in the namespace of the run that `id` names."""
        return await self._authorization.for_run(user, declared, request.id)

    async def by_namespace(self, request: Any, _user: User, declared: Attributes) -> Attributes:  # noqa: ANN401
        """Authorize in the request's `namespace`."""
        return self._authorization.in_namespace(declared, request.namespace)

    async def by_job(
        self, request: pb.CreateRunRequest, user: User, declared: Attributes
    ) -> Attributes:
        """Authorize for the job of a new run."""
        action = self._authorization.in_namespace(declared, namespace_of(request.job))
        return self._authorization.for_job(user, action, request.job)

    async def by_filters(
        self, request: pb.ListRunsRequest, user: User, declared: Attributes
    ) -> Attributes:
        """Authorize for the runs that a list can contain."""
        if request.parent:
            return await self._authorization.for_run(user, declared, request.parent)
        action = self._authorization.in_namespace(declared, listed_namespace(request))
        return self._authorization.for_job(user, action, request.job)

    @staticmethod
    def by_name(field: str) -> Locate:
        """Authorize in the namespace of the qualified name in a field."""

        async def locate(request: object, _user: User, declared: Attributes) -> Attributes:
            namespace = namespace_of(attrgetter(field)(request))
            return Attributes(declared.permission, namespace, short_name(declared.name))

        return locate


def listed_namespace(request: pb.ListRunsRequest) -> str:
    """Return the namespace of a list of runs, which its job or schedule can imply."""
    return request.namespace or namespace_of(request.job or request.schedule)
