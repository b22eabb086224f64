"""Encrypts everything again with the first key, so that the others can be removed.

It goes through the secrets of jobs, the tokens of Octavius' executors, and the secret parameters
of schedules and runs, also of finished ones, which can be repeated. It can be interrupted and
repeated.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import NotFound
from decube.kit.ids import RandomIds
from decube.model.names import Namespace
from decube.objects.listing import ListQuery
from decube.objects.objects import Objects
from decube.parts.jobs.compat.octavius.registrations import OCTAVIUS_EXECUTORS
from decube.parts.jobs.definitions.secrets import JOB_SECRETS
from decube.parts.jobs.runs.storage import FINISHED, RUNS
from decube.parts.jobs.schedules.types import SCHEDULES

if TYPE_CHECKING:
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.compat.octavius.registrations import OctaviusExecutor
    from decube.parts.jobs.definitions.secrets import JobSecrets, Secrets
    from decube.parts.jobs.runs.types import Run
    from decube.parts.jobs.schedules.types import Schedule
    from decube.store.protocol import Store


class Rotation:
    """Changes the objects of a store that have encrypted values."""

    def __init__(self, store: Store, secrets: Secrets, unreadable: UnreadableRows) -> None:
        self._store = store
        self._secrets = secrets
        self._unreadable = unreadable

    async def run(self) -> int:
        """Return the number of changed objects. Raises `KeyMissing` for an unknown key."""
        await self._secrets.refresh_keys()
        # A run that ends in between is among the finished ones then.
        return (
            await self._renew(JOB_SECRETS, self._of_job)
            + await self._renew(OCTAVIUS_EXECUTORS, self._of_executor)
            + await self._renew(SCHEDULES, self._of_schedule)
            + await self._renew(RUNS, self._of_run)
            + await self._renew(FINISHED, self._of_run)
        )

    async def _renew(self, kind: Any, renewed: Any) -> int:  # noqa: ANN401 - one kind after another
        objects = Objects(self._store, kind, self._unreadable, clock=SystemClock(), ids=RandomIds())
        count, token = 0, ""
        while True:
            page = await objects.list(ListQuery(namespace=None, continue_token=token))
            for item in page.items:
                if renewed(item) is not item:
                    with suppress(NotFound):
                        await objects.update(Namespace(""), item.metadata.name, renewed)
                        count += 1
            token = page.continue_token
            if not token:
                return count

    def _of_job(self, item: JobSecrets) -> JobSecrets:
        values = self._secrets.renewed_values(item.metadata.name, item.spec.values)
        if values == item.spec.values:
            return item
        return msgspec.structs.replace(item, spec=msgspec.structs.replace(item.spec, values=values))

    def _of_executor(self, item: OctaviusExecutor) -> OctaviusExecutor:
        text = self._secrets.renewed(item.spec.token)
        if text == item.spec.token:
            return item
        return msgspec.structs.replace(item, spec=msgspec.structs.replace(item.spec, token=text))

    def _of_schedule(self, item: Schedule) -> Schedule:
        arguments = item.spec.arguments
        text = self._secrets.renewed(arguments.secret)
        if text == arguments.secret:
            return item
        arguments = msgspec.structs.replace(arguments, secret=text)
        spec = msgspec.structs.replace(item.spec, arguments=arguments)
        return msgspec.structs.replace(item, spec=spec)

    def _of_run(self, item: Run) -> Run:
        text = self._secrets.renewed(item.spec.secret_arguments)
        if text == item.spec.secret_arguments:
            return item
        spec = msgspec.structs.replace(item.spec, secret_arguments=text)
        return msgspec.structs.replace(item, spec=spec)
