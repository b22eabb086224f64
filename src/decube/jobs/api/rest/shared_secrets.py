"""The REST routes of shared secrets: `/api/v1/shared-secrets`. No response contains a value."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.jobs.api.rest.authentication import JobNamespace, ListedNamespace
from decube.jobs.api.rest.secrets import SecretStored, SecretValue
from decube.jobs.namespaces import qualify
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.parameters import ContinueToken, Limit, Path
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, put

if TYPE_CHECKING:
    from decube.jobs.definitions.secret_sources.shared import SharedSecretService
    from decube.jobs.definitions.service import DefinitionService

SharedName = Annotated[str, Path("The shared secret's name.", example="database")]


class SharedSecretInfo(msgspec.Struct, frozen=True):
    """A shared secret without its value. In a namespace, its `name` is `NAMESPACE/NAME`."""

    name: str
    created_at: str
    updated_at: str


class SharedSecretList(msgspec.Struct, frozen=True):
    """A page of shared secrets. `continue` is the token of the next page, or ""."""

    secrets: list[SharedSecretInfo]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")


class SharedSecretRoutes:
    """The handlers of the routes for shared secrets."""

    def __init__(self, secrets: SharedSecretService, jobs: DefinitionService) -> None:
        self._jobs = jobs
        self._secrets = secrets

    @get("/api/v1/shared-secrets", needs("list", "sharedsecrets"), errors=(410, *STORE_ERRORS))
    async def list_shared_secrets(
        self, limit: Limit = 0, continue_token: ContinueToken = "", namespace: ListedNamespace = ""
    ) -> SharedSecretList:
        """List shared secrets, without their values."""
        page = await self._secrets.list(namespace, limit, continue_token)
        secrets = [
            SharedSecretInfo(metadata.name, metadata.creation_timestamp, metadata.update_timestamp)
            for metadata in (secret.metadata for secret in page.items)
        ]
        return SharedSecretList(secrets, len(secrets), page.continue_token)

    @put(
        "/api/v1/shared-secrets/{name}",
        needs("update", "sharedsecrets", name="name"),
        example={"value": "correct horse"},
        errors=STORE_ERRORS,
    )
    async def set_shared_secret(
        self, scope: Scope, name: SharedName, body: SecretValue, namespace: JobNamespace = ""
    ) -> SecretStored:
        """Create a shared secret, or replace its value.

        A job uses it with `shared` in `env_vars.secrets`.
        """
        name = qualify(namespace, name)
        await self._jobs.authorize_shared_secret(name, user_of(scope))
        await self._secrets.set(name, body.value)
        return SecretStored(name)

    @delete(
        "/api/v1/shared-secrets/{name}",
        needs("delete", "sharedsecrets", name="name"),
        errors=STORE_ERRORS,
    )
    async def remove_shared_secret(
        self, scope: Scope, name: SharedName, namespace: JobNamespace = ""
    ) -> Deleted:
        """Remove a shared secret.

        Runs that need it fail from now on. `deleted` is false if it did not exist.
        """
        name = qualify(namespace, name)
        await self._jobs.authorize_shared_secret(name, user_of(scope))
        return Deleted(await self._secrets.remove(name))
