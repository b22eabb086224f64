"""Stores a checked request as an operation and a revision, unless another one was faster.

The revision's name keeps two requests from changing one application. The operation has the domains
and ports, and is created only if no other one was since the last look at those of all.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from decube.applications import revisions
from decube.applications.consents import hosts_of, published_ports
from decube.applications.deployments.types import Deployment, PinnedRevision, Report
from decube.applications.projects.conflicts import planned_holders
from decube.kit.errors import Conflict, DecubeError, Unavailable
from decube.store.revisions import read_current_revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from decube.access.users import User
    from decube.applications.objects import Application
    from decube.applications.projects.conflicts import Claimant, Holder
    from decube.applications.projects.service import ProjectService
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.resource import Object
    from decube.operations.records import OperationRecords

_ACTIVE_PER_NAMESPACE_MAX: Final = 20
_WARNINGS_MAX: Final = 20
_ATTEMPTS_MAX: Final = 50


@dataclass(kw_only=True)
class Submission:
    """One request, from its look at the history until it holds the application's lock."""

    application: Application
    claimant: Claimant
    user: User
    warnings: list[str]
    records: OperationRecords[Deployment]
    projects: ProjectService
    find_namespace_uid: Callable[[str], Awaitable[str]]
    _history: list[Revision] = field(default_factory=list)

    async def read_history(self) -> list[Revision]:
        """Return the revisions. Raises `Conflict` while another deployment runs."""
        api, namespace = self.application.api, self.application.namespace
        self._history = await revisions.read_revisions(api, namespace, self.application.name)
        revisions.require_unlocked(self._history)
        active = [found for found in await self.records.operations(namespace) if found.is_active]
        # A long failover outlasts the lock, and the next leader continues all the same.
        last = self._history[-1] if self._history else None
        if last and last.state == "interrupted" and any(last.operation == o.id for o in active):
            raise revisions.locked_error(last)
        if len(active) >= _ACTIVE_PER_NAMESPACE_MAX:
            raise Conflict(f"{namespace} has {len(active)} unfinished deployments: wait for one")
        return self._history

    async def require_no_holders(self, objects: Sequence[Object]) -> None:
        """Raise `Conflict` if other objects or unfinished deployments have a domain or a port."""
        pending: list[Holder] = []
        for row in await self.records.operations():
            if row.is_active:
                pending += planned_holders(row.namespace, row.application, row.domains, row.ports)
        await self.projects.require_no_holders(self.claimant, objects, pending)

    async def store(self, revision: Revision, **fields: Any) -> Deployment:  # noqa: ANN401
        """Create the operation with further `fields`, and the revision."""
        history, user = self._history, self.user
        revision.number = history[-1].number + 1 if history else 1
        previous = await self._find_previous() if revision.objects else None
        namespace_uid = await self.find_namespace_uid(revision.namespace)
        warnings = list(dict.fromkeys(self.warnings))[:_WARNINGS_MAX]
        deployment = Deployment(
            **self.records.new_fields(user.name, revision.namespace, namespace_uid),
            **fields,
            application=revision.application,
            revision=_pin(revision),
            domains=tuple(hosts_of(revision.objects)),
            ports=tuple(published_ports(revision.objects)),
            groups=user.groups,
            token_id=user.token_of_groups,
            extra=user.extra,
            follows_interruption=bool(history) and history[-1].state == "interrupted",
            reports=tuple(Report(f"Warning: {warning}") for warning in warnings),
            report_count=len(warnings),
        )
        if previous is not None:
            is_same = (previous.objects, previous.flags) == (revision.objects, revision.flags)
            is_repeated = is_same and previous is history[-1]
            deployment = replace(deployment, previous=_pin(previous), is_repeated=is_repeated)
            if is_repeated and revision.origin not in (None, previous.origin):
                previous.origin = revision.origin  # It stays, and the new revision is deleted.
                await revisions.update(self.application.api, previous)
        revision.user, revision.operation = user.name, deployment.id
        await self._create(deployment, revision.objects)
        try:
            await revisions.create(self.application.api, revision)
        except Unavailable:
            raise  # The revision may exist, which the leader finds out.
        except DecubeError:
            await self.records.delete(deployment)
            raise
        return deployment

    async def _find_previous(self) -> Revision | None:
        """Return the revision to which a failure may return."""
        previous = revisions.last_deployed(self._history)
        # A copied revision has the domains, ports and networks of its original.
        if previous is None or previous.is_copied:
            return None
        if previous.digest() in await self.projects.trusted.find(self._history):
            return previous
        text = f"revision {previous.number} differs from what runs: a failure will not return to it"
        self.warnings.insert(0, text)
        return None

    async def _create(self, deployment: Deployment, objects: Sequence[Object]) -> None:
        for _ in range(_ATTEMPTS_MAX):
            seen = await read_current_revision(self.records.store)
            await self.require_no_holders(objects)
            if await self.records.create_as_next(deployment, seen):
                return
        raise Conflict("too many deployments are starting at once: try again")


def _pin(revision: Revision) -> PinnedRevision:
    return PinnedRevision(revision.number, revision.digest())
