"""Keeps the secrets of jobs, and the secret parameters of their runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace, shown
from decube.objects.objects import Objects
from decube.parts.jobs.definitions.arguments import VALUE_BYTES_MAX
from decube.parts.jobs.secrets.types import JOB_SECRETS, JobSecrets, JobSecretsSpec

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.secrets.keys import SecretKeys
    from decube.parts.jobs.types import Job
    from decube.store.protocol import Store

_NO_NAMESPACE: Final = Namespace("")
_OF_JOB: Final = "secret of a job"
_OF_RUN: Final = "secret parameters of a run"
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()
_decode_values = msgspec.json.Decoder(dict[str, str]).decode


class Secrets:
    """Encrypts, stores and decrypts.

    Everything that encrypts or decrypts raises `KeyMissing` without the necessary key: what needs
    the values waits, and shows the message of the error.
    """

    def __init__(
        self,
        store: Store,
        keys: SecretKeys,
        unreadable: UnreadableRows,
        *,
        clock: Clock = _CLOCK,
        ids: Ids = _IDS,
    ) -> None:
        self._keys = keys
        self.refresh_keys = keys.refresh
        self._objects = Objects(store, JOB_SECRETS, unreadable, clock=clock, ids=ids)

    async def seal(self, values: Mapping[str, str]) -> str:
        """Encrypt the secret parameters of a run; "" without any. Raises `KeyMissing`."""
        if not values:
            return ""
        await self._keys.ensure_stored()
        return self._keys.encrypt(msgspec.json.encode(values), _OF_RUN, "")

    def open(self, text: str) -> dict[str, str]:
        """Return what `seal` encrypted. Raises `KeyMissing` and `Corrupt`."""
        return _decode_values(self._keys.decrypt(text, _OF_RUN, "")) if text else {}

    async def of_job(self, name: str) -> dict[str, str]:
        """Return all values that were set for a job. Raises `KeyMissing` and `Corrupt`."""
        values = await self._stored(name)
        return {
            secret: self._keys.decrypt(text, _OF_JOB, _owner(name, secret)).decode()
            for secret, text in values.items()
        }

    async def names(self, job: str) -> tuple[str, ...]:
        """Return the names of the secrets that are set."""
        return tuple(sorted(await self._stored(job)))

    async def set(self, job: Job, secret: str, value: str) -> None:
        """Set a secret that the job declares. Raises `Invalid`, without the value, and others."""
        name = job.metadata.name
        declared = [declared.name for declared in job.spec.env_vars.secrets]
        if secret not in declared:
            known = f"it has {', '.join(declared)}" if declared else "it has none"
            raise Invalid(
                f"job {name} declares no secret {shown(secret)} in env_vars.secrets: {known}",
                field="name",
            )
        if "\0" in value or not value or len(value.encode()) > VALUE_BYTES_MAX:
            raise Invalid(
                f"the value must have 1 to {VALUE_BYTES_MAX} bytes, and no zero byte",
                field="value",
            )
        await self._keys.ensure_stored()
        text = self._keys.encrypt(value.encode(), _OF_JOB, _owner(name, secret))
        created = JobSecrets(ObjectMeta(name=Name(name)), JobSecretsSpec({secret: text}))
        try:
            await self._objects.create(created)
        except AlreadyExists:
            await self._change(name, lambda values: {**values, secret: text})

    async def remove(self, job: str, secret: str) -> bool:
        """Remove the value of a secret. Return whether it was set."""
        if secret not in await self._stored(job):
            return False
        await self._change(
            job, lambda values: {name: text for name, text in values.items() if name != secret}
        )
        return True

    def renewed(self, text: str) -> str:
        """Return what `seal` encrypted, encrypted with the first key. Raises like `open`."""
        if not text or self._keys.is_current(text):
            return text
        return self._keys.encrypt(self._keys.decrypt(text, _OF_RUN, ""), _OF_RUN, "")

    def renewed_values(self, job: str, values: Mapping[str, str]) -> dict[str, str]:
        """Return the stored secrets of a job, encrypted with the first key. Raises like `open`."""
        return {secret: self._renewed_value(job, secret, text) for secret, text in values.items()}

    def _renewed_value(self, job: str, secret: str, text: str) -> str:
        if self._keys.is_current(text):
            return text
        owner = _owner(job, secret)
        return self._keys.encrypt(self._keys.decrypt(text, _OF_JOB, owner), _OF_JOB, owner)

    async def _change(self, job: str, change: Callable[[dict[str, str]], dict[str, str]]) -> None:
        def changed(item: JobSecrets) -> JobSecrets:
            spec = JobSecretsSpec(change(item.spec.values))
            return msgspec.structs.replace(item, spec=spec)

        await self._objects.update(_NO_NAMESPACE, job, changed)

    async def _stored(self, job: str) -> dict[str, str]:
        try:
            return (await self._objects.get(_NO_NAMESPACE, job)).spec.values
        except NotFound:
            return {}


def _owner(job: str, secret: str) -> str:
    return f"{secret} of job {job}"
