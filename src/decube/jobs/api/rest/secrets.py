"""The REST routes of job secrets: `/api/v1/jobs/{name}/secrets`. No response contains a value."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.jobs.api.rest.authentication import JobNamespace
from decube.jobs.api.rest.jobs import JobName
from decube.jobs.namespaces import qualify
from decube.kit.errors import DecubeError
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from decube.jobs.api.services import JobServices

DeclaredSecret = Annotated[str, Path("The name of a secret in `env_vars.secrets` of the job.")]


class SecretValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The request body that sets a secret. The value is never returned."""

    value: str

    def __repr__(self) -> str:
        return "SecretValue()"


class SecretInfo(msgspec.Struct, frozen=True, omit_defaults=True):
    """A secret that the job declares, and whether it has a value.

    `source` says where that is, unless the job has its own. `problem` says why it is unreadable.
    """

    name: str
    description: str
    is_set: bool
    source: str = ""
    problem: str = ""


class SecretList(msgspec.Struct, frozen=True):
    """The secrets that a job declares, without their values."""

    secrets: list[SecretInfo]
    count: int


class SecretStored(msgspec.Struct, frozen=True):
    """The response to setting a secret."""

    name: str


class EncryptedAgain(msgspec.Struct, frozen=True):
    """The result of a key rotation: the number of objects that were re-encrypted."""

    count: int


class SecretRoutes:
    """The handlers of the routes for job secrets."""

    def __init__(self, services: JobServices) -> None:
        self._jobs = services.jobs
        self._catalog = services.catalog
        self._secrets = services.secrets
        self._unblock = services.dispatcher.unblock
        self._rotate_keys = services.rotate_keys

    @get(
        "/api/v1/jobs/{name}/secrets",
        needs("list", "jobs/secrets", name="name"),
        errors=(404, *STORE_ERRORS),
    )
    async def list_job_secrets(self, name: JobName, namespace: JobNamespace = "") -> SecretList:
        """List the secrets of a job, without their values."""
        job = await self._jobs.get(qualify(namespace, name))
        present = await self._secrets.names(job.metadata.name)
        catalog, secrets = self._catalog.cached(), []
        for declared in job.spec.env_vars.secrets:
            is_set, problem = declared.name in present, ""
            try:
                if declared.source:
                    await catalog.read_source(job.metadata.name, declared)
                    is_set = True
            except DecubeError as error:
                is_set, problem = False, error.message
            secrets.append(
                SecretInfo(declared.name, declared.description, is_set, declared.source, problem)
            )
        return SecretList(secrets, len(secrets))

    @put(
        "/api/v1/jobs/{name}/secrets/{secret}",
        needs("update", "jobs/secrets", name="name"),
        example={"value": "correct horse"},
        errors=(404, *STORE_ERRORS),
    )
    async def set_job_secret(
        self,
        scope: Scope,
        name: JobName,
        secret: DeclaredSecret,
        body: SecretValue,
        namespace: JobNamespace = "",
    ) -> SecretStored:
        """Set a secret of a job."""
        job = await self._jobs.get(qualify(namespace, name))
        self._jobs.accounts.authorize_replacement(user_of(scope), job.metadata.name, job.spec)
        await self._secrets.set(job, secret, body.value)
        await self._unblock(job.metadata.name)
        return SecretStored(secret)

    @delete(
        "/api/v1/jobs/{name}/secrets/{secret}",
        needs("delete", "jobs/secrets", name="name"),
        errors=STORE_ERRORS,
    )
    async def remove_job_secret(
        self, scope: Scope, name: JobName, secret: DeclaredSecret, namespace: JobNamespace = ""
    ) -> Deleted:
        """Remove the value of a secret."""
        await self._jobs.authorize_secrets(qualify(namespace, name), user_of(scope))
        return Deleted(await self._secrets.remove(qualify(namespace, name), secret))

    @post("/api/v1/job-secrets/encrypt-again", needs("update", "jobs/secrets"), errors=STORE_ERRORS)
    async def encrypt_job_secrets_again(self) -> EncryptedAgain:
        """Encrypt all secrets again, with the current key of jobs."""
        return EncryptedAgain(await self._rotate_keys())
