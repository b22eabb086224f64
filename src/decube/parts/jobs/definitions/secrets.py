"""The secrets of a job as they are stored, at `/decube/job-secrets/JOB`."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from decube.keyring.keys import SecretMissing
from decube.kit.clock import SystemClock
from decube.kit.encryption import UnknownSecret, secret_id
from decube.kit.errors import AlreadyExists, Invalid, NotFound, Unavailable
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name, Namespace, shown
from decube.objects.kind import Kind
from decube.objects.objects import Objects
from decube.parts.jobs.definitions.arguments import VALUE_BYTES_MAX
from decube.parts.jobs.definitions.validation import check_job_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.keyring.service import Keyring
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.types import Job
    from decube.store.protocol import Store
_NO_NAMESPACE: Final = Namespace("")
_OF_JOB: Final = "secret of a job"
_OF_RUN: Final = "secret parameters of a run"
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()
_decode_values = msgspec.json.Decoder(dict[str, str]).decode


class JobSecretsSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """Encrypted values by name."""

    values: dict[str, str] = {}


class JobSecrets(Resource, frozen=True, rename="camel", omit_defaults=True):
    """The secrets of the job with the same name."""

    spec: JobSecretsSpec = JobSecretsSpec()


def _accept_any(_secrets: JobSecrets) -> None:
    """Accept everything: names are checked with the job's definition."""


JOB_SECRETS: Final = Kind(
    "job-secrets",
    "secrets of job",
    JobSecrets,
    _accept_any,
    is_namespaced=False,
    check_name=check_job_name,
)


# MERGED Keeps the secrets of jobs, and the secret parameters of their runs.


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


# MERGED Encrypts the secrets of jobs with their keys in the cluster's keyring.


class KeyMissing(Unavailable):
    """This server cannot encrypt or decrypt until it has the cluster secret, or a key file."""


class SecretKeys:
    """Encrypts and decrypts. Every method can raise `KeyMissing`."""

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    async def ensure_stored(self) -> None:
        """Make sure that the store has a key. Call it before `encrypt`."""
        with _as_key_missing():
            await self._keyring.ensure_jobs_key()

    async def refresh(self) -> None:
        """Learn the current keys, without creating one."""
        with _as_key_missing():
            await self._keyring.refresh()
        if self._keyring.stored.jobs:
            await self.ensure_stored()

    def encrypt(self, value: bytes, purpose: str, owner: str) -> str:
        """Encrypt with the current key. The result is only valid for its purpose and owner."""
        return self._keyring.jobs.encrypt(value, purpose, owner.encode())

    def decrypt(self, text: str, purpose: str, owner: str) -> bytes:
        """Decrypt. Raises `Corrupt` for a changed text."""
        try:
            return self._keyring.jobs.decrypt(text, purpose, owner.encode())
        except UnknownSecret as error:
            raise KeyMissing(
                f"{owner or purpose} was encrypted with the key {secret_id(text)}, which this "
                "server does not have",
                reason="key_missing",
                hint="give it the cluster secret of the other servers, or add the key as a line "
                f"to {self._keyring.sources.jobs_file}",
            ) from error

    def is_current(self, text: str) -> bool:
        """Return whether a text was encrypted with the current key."""
        return self._keyring.jobs.is_current(text)


@contextmanager
def _as_key_missing() -> Iterator[None]:
    """Report a problem of the server's files as such, not as a mistake of the client."""
    try:
        yield
    except (SecretMissing, Invalid) as error:
        hint = error.details.get("hint", "")
        raise KeyMissing(error.message, reason="key_missing", hint=hint) from error
