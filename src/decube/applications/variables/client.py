"""Calls the routes of variables. All functions raise `DecubeError`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.applications.variables.types import VARIABLES_PATH, ChangedVariables, StoredVariables
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.applications.variables.types import VariableChanges


async def read_variables(application: Application, revision: int = 0) -> StoredVariables:
    """Return an application's variables, beside those of a revision; 0 means the running one."""
    try:
        found = await application.api.call("GET", f"{_path(application)}?revision={revision}")
    except NotFound as error:
        if revision:
            raise
        hint = "upgrade all servers to 0.10.0, or use the `decube` of their release"
        raise NotFound("this server keeps no variables of applications", hint=hint) from error
    return msgspec.convert(found, StoredVariables)


async def change_variables(application: Application, changes: VariableChanges) -> ChangedVariables:
    """Store changes for an application's next deployment."""
    result = await application.api.call("POST", _path(application), changes)
    return msgspec.convert(result, ChangedVariables)


def _path(application: Application) -> str:
    return f"{VARIABLES_PATH}/{application.namespace}/{application.name}"
