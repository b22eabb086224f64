"""Asks a server for the status of applications. All functions raise `DecubeError`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.applications.status.types import (
    APPLICATIONS_PATH,
    ApplicationStatus,
    ApplicationStatusList,
)
from decube.kit.errors import NotFound, Unimplemented

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient


async def list_statuses(api: KubernetesClient, namespace: str) -> list[ApplicationStatus]:
    """Return the applications of a namespace, or of all that the user may see."""
    path = f"{APPLICATIONS_PATH}/{namespace}" if namespace else APPLICATIONS_PATH
    try:
        return msgspec.convert(await api.call("GET", path), ApplicationStatusList).applications
    except NotFound as error:
        raise _lacks_route() from error


async def read_status(api: KubernetesClient, namespace: str, name: str) -> ApplicationStatus | None:
    """Return the status of an application, or None if it does not exist."""
    try:
        response = await api.call("GET", f"{APPLICATIONS_PATH}/{namespace}/{name}")
    except NotFound as error:
        if error.details.get("resource") == "applications":
            return None
        raise _lacks_route() from error
    return msgspec.convert(response, ApplicationStatus)


def _lacks_route() -> Unimplemented:
    return Unimplemented(
        "this server does not report the status of applications",
        hint="check the namespace's name; if the server is older than 0.10.0, upgrade it, or use "
        "the `decube` of its version",
    )
