"""Lets the server try a deployment before the command builds, uploads or keeps a namespace."""

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.applications.deployments.types import DEPLOYMENTS_PATH, DeploymentRequest
from decube.applications.objects import NAMESPACES
from decube.applications.revisions import read_revisions
from decube.cli.applications.following import REQUEST_S_MAX, explain_missing_route
from decube.cli.applications.preparation import objects_of
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.cli.applications.preparation import Preparation
    from decube.client.kubernetes.resource import Object

_DELETION_S_MAX: Final = 60.0
_POLL_S: Final = 0.1


async def ensure_accepted(
    application: Application, preparation: Preparation, consents: tuple[str, ...]
) -> None:
    """Create the namespace if it is missing. Raises `DecubeError`, and then leaves none.

    A dry run needs the namespace, whose policies are part of what it tries.
    """
    created = await application.ensure_namespace()
    inputs = preparation.inputs
    if not created and not any("build" in service.model for service in inputs.project.services):
        return  # The deployment's own check comes before its first change.
    path = f"{DEPLOYMENTS_PATH}/{application.namespace}/{application.name}/check"
    try:
        objects = objects_of(inputs._replace(salt=await application.salt()))
        request = DeploymentRequest(objects=objects, origin=preparation.origin, consents=consents)
        api = application.api.with_timeout(REQUEST_S_MAX)
        await api.call("POST", path, request)
    except DecubeError as error:
        if created:
            with suppress(DecubeError):
                await _delete_namespace(application, created)
        raise explain_missing_route(error) from None


async def _delete_namespace(application: Application, created: Object) -> None:
    """Delete it unless somebody else uses it, and wait so that the next try can create it."""
    api, clock = application.api, SystemClock()
    if await read_revisions(api, application.namespace) or await application.claims_in_namespace():
        return
    options = {"preconditions": {"uid": created["metadata"]["uid"]}}
    await api.delete(NAMESPACES, "", application.namespace, options)
    deadline_s = clock.monotonic_s() + _DELETION_S_MAX
    while await application.has_namespace() and clock.monotonic_s() < deadline_s:
        await clock.sleep(_POLL_S)
