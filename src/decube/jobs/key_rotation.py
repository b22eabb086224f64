"""Re-encrypts all secrets of jobs with the current key, so that older keys can be removed.

It covers the secrets of jobs and triggers, shared secrets, the tokens of Octavius' executors, and
the secret arguments of schedules and runs, including finished runs, which can be retried. It is
safe to interrupt and to repeat.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from decube.jobs.compat.octavius.registrations import OCTAVIUS_EXECUTORS, OctaviusExecutor
from decube.jobs.definitions.secret_sources.shared import SHARED_SECRETS, SharedSecretService
from decube.jobs.definitions.secrets import JOB_SECRETS, JobSecrets, SecretService
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.jobs.schedules.types import SCHEDULES, Schedule
from decube.jobs.sources.types import SOURCES, Source
from decube.jobs.triggers.types import TRIGGERS, Trigger
from decube.kit.clock import SystemClock
from decube.kit.errors import NotFound
from decube.kit.ids import RandomIds
from decube.kit.tasks import for_each_concurrently
from decube.model.names import Namespace
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from decube.jobs.runs.types import Run
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store


class KeyRotation:
    """Rewrites every stored object of jobs that holds a value encrypted with an older key."""

    def __init__(
        self,
        store: Store,
        secrets: SecretService,
        unreadable: UnreadableRows,
    ) -> None:
        self._shared = SharedSecretService(store, secrets.cipher, unreadable)
        self._store = store
        self._secrets = secrets
        self._unreadable = unreadable

    async def run(self) -> int:
        """Re-encrypt, and return the number of changed objects. Raises `KeyMissing`."""
        await self._secrets.refresh_keys()
        await self._secrets.restore_line_breaks()  # which needs their old key and revision
        # Finished runs come last, so a run that finishes in the meantime is not missed.
        return (
            await self._reencrypt_all(JOB_SECRETS, self._reencrypt_secrets)
            + await self._reencrypt_all(SHARED_SECRETS, self._shared.reencrypt)
            + await self._reencrypt_all(OCTAVIUS_EXECUTORS, self._reencrypt_token)
            + await self._reencrypt_all(SCHEDULES, self._reencrypt_schedule)
            + await self._reencrypt_all(TRIGGERS, self._reencrypt_trigger)
            + await self._reencrypt_all(SOURCES, self._reencrypt_source)
            + await self._reencrypt_all(RUNS, self._reencrypt_run)
            + await self._reencrypt_all(FINISHED_RUNS, self._reencrypt_run)
        )

    async def _reencrypt_all(self, kind: Any, reencrypt: Any) -> int:  # noqa: ANN401 - one kind after another
        objects = Objects(self._store, kind, self._unreadable, clock=SystemClock(), ids=RandomIds())
        count = 0

        def change(item: object) -> object:
            changed = reencrypt(item)
            return item if changed == item else changed  # the same object is not written

        async def update(name: str) -> None:
            nonlocal count
            with suppress(NotFound):
                await objects.update(Namespace(""), name, change)
                count += 1

        async for page in objects.pages():
            stale = [item.metadata.name for item in page if change(item) is not item]
            await for_each_concurrently(stale, update)
        return count

    def _reencrypt_secrets(self, secrets: JobSecrets) -> JobSecrets:
        values = self._secrets.reencrypt_values(secrets.metadata.name, secrets.spec.values)
        return replace(secrets, spec=replace(secrets.spec, values=values))

    def _reencrypt_token(self, executor: OctaviusExecutor) -> OctaviusExecutor:
        ciphertext = self._secrets.reencrypt(executor.spec.token)
        return replace(executor, spec=replace(executor.spec, token=ciphertext))

    def _reencrypt_schedule(self, schedule: Schedule) -> Schedule:
        arguments = schedule.spec.arguments
        ciphertext = self._secrets.reencrypt(arguments.secret)
        arguments = replace(arguments, secret=ciphertext)
        spec = replace(schedule.spec, arguments=arguments)
        return replace(schedule, spec=spec)

    def _reencrypt_trigger(self, trigger: Trigger) -> Trigger:
        ciphertext = self._secrets.reencrypt(trigger.spec.secrets)
        return replace(trigger, spec=replace(trigger.spec, secrets=ciphertext))

    def _reencrypt_source(self, source: Source) -> Source:
        ciphertext = self._secrets.reencrypt(source.spec.credential)
        return replace(source, spec=replace(source.spec, credential=ciphertext))

    def _reencrypt_run(self, run: Run) -> Run:
        ciphertext = self._secrets.reencrypt(run.spec.secret_arguments)
        spec = replace(run.spec, secret_arguments=ciphertext)
        return replace(run, spec=spec)
