"""Gives the inputs of a deployment the logins to its registries, and the platform of its builds.

An application has one Secret for each registry. Its name never changes and no revision owns it, so
a new login restarts nothing, and a rollback pulls with the newest one. It keeps the logins of
several users, because a colleague's may lack the right to the same images. The server stores
a new login with the deployment, so the pods that look into images before that get a temporary copy.
"""

import asyncio
import json
import secrets
import sys
from base64 import b64decode, b64encode
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

from decube.applications.compose.images import pull_secret_name
from decube.applications.names import (
    LOGIN_KEY,
    WORKLOAD_KINDS,
    content_hash,
    labels_of,
    login_secret,
    new_object,
)
from decube.cli.applications.docker_logins import Login, read_login
from decube.cli.terminal.table import escape_controls
from decube.cri.image_names import registry_of
from decube.images.push import server_platform
from decube.images.references import is_cluster_image
from decube.kit.errors import Conflict, DecubeError, Denied

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.applications.compose.inputs import Inputs
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

_LOGINS_MAX: Final = 5


async def with_image_sources(application: Application, inputs: Inputs, *, stores: bool) -> Inputs:
    """Return the completed inputs, with `logins` if the deployment `stores`. Writes nothing."""
    logins: dict[str, str] = {}
    names = {
        secret["name"]
        for workload in (await application.read(WORKLOAD_KINDS)).values()
        for secret in workload["spec"]["template"]["spec"].get("imagePullSecrets", ())
    }
    services = inputs.project.services
    pulled = (inputs.image_of(service) for service in services if "build" not in service.model)
    images = {registry_of(image): image for image in pulled if not is_cluster_image(image)}
    for registry, image in images.items():
        name = pull_secret_name(application.name, image)
        login = await _find_login(registry)
        if login and (not stores or await _add_login(application, logins, name, registry, login)):
            names.add(name)
    is_built = any("build" in service.model for service in services)
    platform = await server_platform(application.api) if is_built else ""
    return inputs._replace(pull_secrets=frozenset(names), logins=logins, default_platform=platform)


@asynccontextmanager
async def temporary_logins(
    application: Application, logins: Mapping[str, str]
) -> AsyncIterator[dict[str, str]]:
    """Offer the names of copies of the new Secrets, by their names. Raises `DecubeError`."""
    copies: dict[str, Object] = {}
    try:
        for name, content in logins.items():
            copy = login_secret(application.name, f"{name}-{secrets.token_hex(5)}", content)
            # The next rollout prunes an immutable one that a killed command has left.
            copies[name] = await application.apply(copy | {"immutable": True})
        yield {name: copy["metadata"]["name"] for name, copy in copies.items()}
    finally:
        for copy in copies.values():
            with suppress(DecubeError):
                await application.delete(copy)


async def _find_login(registry: str) -> Login | None:
    try:
        return await asyncio.to_thread(read_login, registry)
    except DecubeError as error:  # The image may be public, or a stored login may work.
        _tell(f"warning: your login to {registry} is not used: {error.message}")
        return None


async def _add_login(
    application: Application, contents: dict[str, str], name: str, registry: str, login: Login
) -> bool:
    """Put the content of a Secret with a new login into `contents`. Return whether the user may."""
    labels, stored = labels_of(application.name), None
    with suppress(Denied):  # Such a user's login replaces the others.
        stored = await application.get(new_object("Secret", name, labels))
    if stored and not labels.items() <= (stored["metadata"].get("labels") or {}).items():
        raise Conflict(f"secret/{name} does not belong to {application.name}", hint="delete it")
    # Nodes ignore the part before the `@`, and try the entries in their order.
    key, earlier = f"{content_hash(login)}@{registry}", _logins_in(stored)
    if key not in earlier:
        logins = dict([(key, login), *earlier.items()][:_LOGINS_MAX])
        content = b64encode(json.dumps({"auths": logins}).encode()).decode()
        try:
            await application.apply(login_secret(application.name, name, content), dry_run=True)
        except Denied as error:
            _tell(f"warning: your login to {registry} is not used: {error.message}")
            return False
        contents[name] = content
        _tell(f"nodes pull from {registry} with your login, which secret/{name} will keep")
    return True


def _logins_in(secret: Object | None) -> dict[str, Login]:
    with suppress(LookupError, TypeError, ValueError):
        return dict(json.loads(b64decode((secret or {})["data"][LOGIN_KEY]))["auths"])
    return {}


def _tell(text: str) -> None:
    print(escape_controls(text), file=sys.stderr)
