"""Stores the secrets of jobs, and encrypts the secret arguments of runs.

A job's secrets are one object at `/decube/job-secrets/JOB`. Each value is encrypted with a key from
the cluster's keyring, and bound to its job and name.
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.definitions.arguments import VALUE_BYTES_MAX
from decube.jobs.definitions.pem_line_breaks import EXACT_ANNOTATION, with_last_line_break
from decube.jobs.definitions.validation import validate_qualified_job_name
from decube.jobs.namespaces import namespace_of, namespace_of_object
from decube.keyring.keys import SecretMissing
from decube.keyring.row import read_keyring_row
from decube.kit.clock import Clock, SystemClock
from decube.kit.crypto.encryption import UnknownSecret, secret_id
from decube.kit.errors import (
    AlreadyExists,
    Conflict,
    Corrupt,
    DecubeError,
    Invalid,
    NotFound,
    Unavailable,
)
from decube.kit.ids import Ids, RandomIds
from decube.model.metadata import ObjectMeta, Resource
from decube.model.names import Name, Namespace, quoted
from decube.objects.kind import Kind
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.jobs.quotas import JobQuotas
    from decube.jobs.types import Job
    from decube.keyring.service import Keyring
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store
_NO_NAMESPACE: Final = Namespace("")
_JOB_PURPOSE: Final = "secret of a job"
_RUN_PURPOSE: Final = "secret parameters of a run"
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()
_decode_values = msgspec.json.Decoder(dict[str, str]).decode


class JobSecretsSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ciphertext of each secret, by name."""

    values: dict[str, str] = {}


class JobSecrets(Resource, frozen=True, rename="camel", omit_defaults=True):
    """The stored secrets of the job that has the same name."""

    spec: JobSecretsSpec = JobSecretsSpec()


def _skip_validation(_secrets: JobSecrets) -> None:
    """Skip validation: the names of secrets are validated with the job's definition."""


JOB_SECRETS: Final = Kind(
    "job-secrets",
    "secrets of job",
    JobSecrets,
    _skip_validation,
    is_namespaced=False,
    check_name=validate_qualified_job_name,
    namespace_of=namespace_of_object,
)


class SecretService:
    """Sets and reads the secrets of jobs, and encrypts and decrypts secret arguments.

    Methods that encrypt or decrypt raise `KeyMissing` if this server lacks the key. A run that
    needs the values then stays pending, with the error's message as its reason.
    """

    def __init__(
        self,
        store: Store,
        keys: SecretCipher,
        unreadable: UnreadableRows,
        *,
        clock: Clock = _CLOCK,
        ids: Ids = _IDS,
    ) -> None:
        self.quotas: JobQuotas | None = None
        self._store = store
        self._keys = self.cipher = keys
        self.refresh_keys = keys.refresh
        self._objects = Objects(store, JOB_SECRETS, unreadable, clock=clock, ids=ids)

    async def seal(self, values: Mapping[str, str]) -> str:
        """Encrypt the secret arguments of a run; "" if there are none. Raises `KeyMissing`."""
        if not values:
            return ""
        await self._keys.ensure_stored()
        return self._keys.encrypt(msgspec.json.encode(values), _RUN_PURPOSE, "")

    def open(self, ciphertext: str) -> dict[str, str]:
        """Decrypt the secret arguments of a run. Raises `KeyMissing` and `Corrupt`."""
        return (
            _decode_values(self._keys.decrypt(ciphertext, _RUN_PURPOSE, "")) if ciphertext else {}
        )

    async def of_job(self, name: str) -> dict[str, str]:
        """Return the decrypted secrets of a job. Raises `KeyMissing` and `Corrupt`."""
        if (secrets := await self._find(name)) is None:
            return {}
        values = {secret: self._decrypt(secrets, secret) for secret in secrets.spec.values}
        if repaired := await self._find_repairs(secrets):
            with suppress(DecubeError):  # a full store must not stop the run
                await self._store_repairs(secrets, repaired)
        return values | repaired

    async def restore_line_breaks(self) -> None:
        """Give the PEM secrets of an earlier release their last line break, once."""
        async for page in self._objects.pages():
            for secrets in page:
                await self._repair(secrets)

    async def names(self, job: str) -> tuple[str, ...]:
        """Return the names of a job's secrets that have a value."""
        return tuple(sorted(await self._read_ciphertexts(job)))

    async def set(self, job: Job, secret: str, value: str) -> None:
        """Set a secret that the job declares. Errors never contain the value."""
        name = job.metadata.name
        declared = [declared.name for declared in job.spec.env_vars.secrets]
        if secret not in declared:
            choices = f"it has {', '.join(declared)}" if declared else "it has none"
            raise Invalid(
                f"job {name} declares no secret {quoted(secret)} in env_vars.secrets: {choices}",
                field="name",
            )
        if source := job.spec.env_vars.secrets[declared.index(secret)].source:
            raise Invalid(
                f"secret {secret} of job {name} comes from {source}: set it there", field="name"
            )
        validate_secret_value(value)
        # A team without room can still replace a value that has leaked.
        if self.quotas and namespace_of(name) and secret not in await self.names(name):
            await self.quotas.admit_object(namespace_of(name), len(value.encode()))
        await self._keys.ensure_stored()
        ciphertext = self._keys.encrypt(value.encode(), _JOB_PURPOSE, _secret_id(name, secret))
        metadata = ObjectMeta(name=Name(name), annotations={EXACT_ANNOTATION: "true"})
        created = JobSecrets(metadata, JobSecretsSpec({secret: ciphertext}))
        try:
            await self._objects.create(created)
        except AlreadyExists:
            await self._update(name, lambda values: {**values, secret: ciphertext})

    async def remove(self, job: str, secret: str) -> bool:
        """Remove the value of a secret. Return whether it was set."""
        if secret not in await self._read_ciphertexts(job):
            return False
        await self._update(
            job,
            lambda values: {
                name: ciphertext for name, ciphertext in values.items() if name != secret
            },
        )
        return True

    def reencrypt(self, ciphertext: str) -> str:
        """Re-encrypt secret arguments with the current key. Raises `KeyMissing`, `Corrupt`."""
        if not ciphertext or self._keys.is_current(ciphertext):
            return ciphertext
        return self._keys.encrypt(
            self._keys.decrypt(ciphertext, _RUN_PURPOSE, ""), _RUN_PURPOSE, ""
        )

    def reencrypt_values(self, job: str, values: Mapping[str, str]) -> dict[str, str]:
        """Re-encrypt a job's secrets with the current key. Raises `KeyMissing`, `Corrupt`."""
        return {
            secret: self._reencrypt_value(job, secret, ciphertext)
            for secret, ciphertext in values.items()
        }

    def _reencrypt_value(self, job: str, secret: str, ciphertext: str) -> str:
        if self._keys.is_current(ciphertext):
            return ciphertext
        owner = _secret_id(job, secret)
        return self._keys.encrypt(
            self._keys.decrypt(ciphertext, _JOB_PURPOSE, owner), _JOB_PURPOSE, owner
        )

    async def _update(self, job: str, change: Callable[[dict[str, str]], dict[str, str]]) -> None:
        if (current := await self._find(job)) is not None:
            await self._repair(current)  # a write would hide the age of its other values
        await self._objects.update(
            _NO_NAMESPACE, job, lambda secrets: _with_values(secrets, change(secrets.spec.values))
        )

    async def _repair(self, secrets: JobSecrets) -> None:
        if repaired := await self._find_repairs(secrets):
            await self._store_repairs(secrets, repaired)

    async def _find_repairs(self, secrets: JobSecrets) -> dict[str, str]:
        """Return the values that have lost their last line break, with it."""
        if EXACT_ANNOTATION in secrets.metadata.annotations:
            return {}
        repaired = {}
        for secret, ciphertext in secrets.spec.values.items():
            with suppress(KeyMissing, Corrupt):  # it can still be removed or replaced
                value = self._decrypt(secrets, secret)
                whole = with_last_line_break(value)
                if whole != value and self._keys.is_of_key_file(ciphertext):
                    repaired[secret] = whole
        # The releases that store exact values create the keyring before their first value.
        keyring = await read_keyring_row(self._store) if repaired else None
        is_exact = keyring and keyring.create_revision <= secrets.metadata.resource_version
        return {} if is_exact else repaired

    async def _store_repairs(self, secrets: JobSecrets, repaired: Mapping[str, str]) -> None:
        job, version = secrets.metadata.name, secrets.metadata.resource_version
        await self._keys.ensure_stored()
        values = secrets.spec.values | {
            secret: self._keys.encrypt(value.encode(), _JOB_PURPOSE, _secret_id(job, secret))
            for secret, value in repaired.items()
        }
        with suppress(Conflict, NotFound):  # another request was faster
            await self._objects.update(
                _NO_NAMESPACE, job, lambda current: _with_values(current, values), expected=version
            )

    def _decrypt(self, secrets: JobSecrets, secret: str) -> str:
        owner = _secret_id(secrets.metadata.name, secret)
        return self._keys.decrypt(secrets.spec.values[secret], _JOB_PURPOSE, owner).decode()

    async def _read_ciphertexts(self, job: str) -> dict[str, str]:
        secrets = await self._find(job)
        return {} if secrets is None else secrets.spec.values

    async def _find(self, job: str) -> JobSecrets | None:
        try:
            return await self._objects.get(_NO_NAMESPACE, job)
        except NotFound:
            return None


def validate_secret_value(value: str) -> None:
    """Raise `Invalid`, without the value, unless a variable can hold it."""
    if "\0" in value or not value or len(value.encode()) > VALUE_BYTES_MAX:
        raise Invalid(
            f"the value must have 1 to {VALUE_BYTES_MAX} bytes, and no zero byte", field="value"
        )


def _with_values(secrets: JobSecrets, values: dict[str, str]) -> JobSecrets:
    annotations = {**secrets.metadata.annotations, EXACT_ANNOTATION: "true"}
    metadata = msgspec.structs.replace(secrets.metadata, annotations=annotations)
    return msgspec.structs.replace(secrets, metadata=metadata, spec=JobSecretsSpec(values))


def _secret_id(job: str, secret: str) -> str:
    return f"{secret} of job {job}"


class KeyMissing(Unavailable):
    """This server lacks the encryption key: it needs the cluster secret or a key file."""


class SecretCipher:
    """Encrypts and decrypts the secrets of jobs. Methods can raise `KeyMissing`."""

    def __init__(self, keyring: Keyring) -> None:
        self._keyring = keyring

    async def ensure_stored(self) -> None:
        """Create the encryption key in the store if there is none. Call it before `encrypt`."""
        with _translate_key_file_errors():
            await self._keyring.ensure_jobs_key()

    async def refresh(self) -> None:
        """Reload the encryption keys from the store, without creating a missing one."""
        with _translate_key_file_errors():
            await self._keyring.refresh()
        if self._keyring.stored.jobs:
            await self.ensure_stored()

    def encrypt(self, value: bytes, purpose: str, owner: str) -> str:
        """Encrypt a secret so that it decrypts only with the same `purpose` and `owner`."""
        return self._keyring.jobs.encrypt(value, purpose, owner.encode())

    def decrypt(self, ciphertext: str, purpose: str, owner: str) -> bytes:
        """Decrypt a ciphertext. Raises `Corrupt` if it was tampered with."""
        try:
            return self._keyring.jobs.decrypt(ciphertext, purpose, owner.encode())
        except UnknownSecret as error:
            raise KeyMissing(
                f"{owner or purpose} was encrypted with the key {secret_id(ciphertext)}, which "
                "this server does not have",
                reason="key_missing",
                hint="give it the cluster secret of the other servers, or add the key as a line "
                f"to {self._keyring.sources.jobs_file}",
            ) from error

    def is_of_key_file(self, ciphertext: str) -> bool:
        """Return whether a ciphertext was encrypted with a key in `jobs.key`."""
        return secret_id(ciphertext) in self._keyring.file_keys.ids()

    def is_current(self, ciphertext: str) -> bool:
        """Return whether a ciphertext was encrypted with the current key."""
        return self._keyring.jobs.is_current(ciphertext)


@contextmanager
def _translate_key_file_errors() -> Iterator[None]:
    """Turn errors about the server's key files into `KeyMissing`: the client is not at fault."""
    try:
        yield
    except (SecretMissing, Invalid) as error:
        hint = error.details.get("hint", "")
        raise KeyMissing(error.message, reason="key_missing", hint=hint) from error
