"""Stores the logins to registries that come with a deployment. No revision owns their Secrets."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from decube.applications.deployments.own_secrets import require_permitted_secrets
from decube.applications.names import RESOURCES, login_secret
from decube.kit.errors import DecubeError, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object


async def check_logins(application: Application, logins: Mapping[str, str]) -> list[Object]:
    """Return the Secrets for a request's logins, after a dry run. Raises `DecubeError`."""
    secrets = [login_secret(application.name, name, content) for name, content in logins.items()]
    await require_permitted_secrets(application, secrets)
    await application.validate(secrets)
    return secrets


@asynccontextmanager
async def storing_logins(
    application: Application, secrets: Sequence[Object]
) -> AsyncIterator[None]:
    """Store Secrets, and take that back if the block rejects the deployment."""
    written: list[tuple[Object | None, Object]] = []
    try:
        for secret in secrets:
            old = await application.get(secret)
            written.append((old, await application.apply(secret)))
        yield
    except Unavailable:
        raise  # The deployment may have started.
    except DecubeError:
        for old, new in written:
            if old is None:
                await application.delete(new)
            else:
                name, patch = new["metadata"]["name"], {"data": old["data"]}
                await application.api.patch(RESOURCES["Secret"], application.namespace, name, patch)
        raise
