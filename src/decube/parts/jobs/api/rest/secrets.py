"""The routes of secrets: `/api/v1/jobs/{name}/secrets`. No response contains a value."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.parts.jobs.api.rest.job_operations import JOB_NAME
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of
from decube.serving.rest.parameters import Schema, read_query
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routes import Description
from decube.serving.rest.routing import STORE_ERRORS

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.access.permissions import Verb
    from decube.parts.jobs.api.services import JobServices
    from decube.serving.rest.permissions import RoutePermission

EVERY_PATH: Final = "/api/v1/jobs/{name:str}/secrets"
ONE_PATH: Final = "/api/v1/jobs/{name:str}/secrets/{secret:str}"
ROTATION_PATH: Final = "/api/v1/job-secrets/encrypt-again"
_OK = 200
_NAME: Final[Schema] = {
    "name": "secret",
    "in": "path",
    "required": True,
    "description": "The name of a secret in `env_vars.secrets` of the job.",
    "schema": {"type": "string"},
}


class SecretValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The value of a secret, which nothing shows again."""

    value: str

    def __repr__(self) -> str:
        return "SecretValue()"


class SecretInfo(msgspec.Struct, frozen=True):
    """A secret that the job declares, and whether it has a value."""

    name: str
    description: str
    is_set: bool


class SecretList(msgspec.Struct, frozen=True):
    """The secrets of a job."""

    secrets: list[SecretInfo]
    count: int


class SecretStored(msgspec.Struct, frozen=True):
    """The name of the secret that has a new value."""

    name: str


class EncryptedAgain(msgspec.Struct, frozen=True):
    """The number of jobs, schedules and runs with values that another key had encrypted."""

    count: int


_values = BodyReader(SecretValue)


class SecretRoutes:
    """Request handlers."""

    def __init__(self, services: JobServices) -> None:
        self._jobs = services.jobs
        self._secrets = services.secrets
        self._unblock = services.dispatcher.unblock
        self._rotate_keys = services.rotate_keys
        self._access = services.access

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(EVERY_PATH, opt=_of_job("list"))(self.list_secrets),
            put(ONE_PATH, opt=_of_job("update"))(self.set_secret),
            delete(ONE_PATH, status_code=_OK, opt=_of_job("delete"))(self.remove_secret),
            post(ROTATION_PATH, status_code=_OK, opt=needs("update", "jobs/secrets"))(
                self.encrypt_again
            ),
        ]

    async def list_secrets(self, scope: Scope) -> ASGIApp:
        """Return the names."""
        self._access.user_of(scope)
        read_query(scope, ())
        job = await self._jobs.get(scope["path_params"]["name"])
        present = await self._secrets.names(job.metadata.name)
        secrets = [
            SecretInfo(declared.name, declared.description, declared.name in present)
            for declared in job.spec.env_vars.secrets
        ]
        return json_response(_OK, SecretList(secrets, len(secrets)))

    async def set_secret(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Set a value."""
        self._access.user_of(scope)
        read_query(scope, ())
        job = await self._jobs.get(scope["path_params"]["name"])
        name = scope["path_params"]["secret"]
        await self._secrets.set(job, name, _values.read(scope, body).value)
        await self._unblock(job.metadata.name)
        return json_response(_OK, SecretStored(name))

    async def remove_secret(self, scope: Scope) -> ASGIApp:
        """Remove a value."""
        self._access.user_of(scope)
        read_query(scope, ())
        locations = scope["path_params"]
        return json_response(
            _OK, Deleted(await self._secrets.remove(locations["name"], locations["secret"]))
        )

    async def encrypt_again(self, scope: Scope) -> ASGIApp:
        """Encrypt everything with the first key."""
        self._access.user_of(scope)
        read_query(scope, ())
        return json_response(_OK, EncryptedAgain(await self._rotate_keys()))


def _of_job(verb: Verb) -> dict[str, RoutePermission]:
    return needs(verb, "jobs/secrets", name="name")


SECRET_ROUTES: Final = Description(
    operations=(
        Operation(
            method="get",
            path="/api/v1/jobs/{name}/secrets",
            name="listJobSecrets",
            summary="List the secrets of a job, without their values",
            parameters=("job_name",),
            answers=json_of(SecretList),
            errors=(404, *STORE_ERRORS),
        ),
        Operation(
            method="put",
            path="/api/v1/jobs/{name}/secrets/{secret}",
            name="setJobSecret",
            summary="Set a secret of a job",
            parameters=("job_name", "secret"),
            body=SecretValue,
            example={"value": "correct horse"},
            answers=json_of(SecretStored),
            errors=(404, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="delete",
            path="/api/v1/jobs/{name}/secrets/{secret}",
            name="removeJobSecret",
            summary="Remove the value of a secret",
            parameters=("job_name", "secret"),
            answers=json_of(Deleted),
            errors=STORE_ERRORS,
        ),
        Operation(
            method="post",
            path=ROTATION_PATH,
            name="encryptJobSecretsAgain",
            summary="Encrypt all secrets again, with the current key of jobs",
            answers=json_of(EncryptedAgain),
            errors=STORE_ERRORS,
        ),
    ),
    parameters={"job_name": JOB_NAME, "secret": _NAME},
    types=(SecretList, SecretInfo, SecretValue, SecretStored, EncryptedAgain),
)
