"""Selects the application of a command: by its name or directory, its namespace and environment.

A command takes `name: Name = ""` and `environment: Environment = ""`. If its arguments are
something else, it takes `selection: Selection = Selection()`. It then calls `select_application`.
"""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from decube.kit.errors import Denied, Invalid, NotFound

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.applications.projects.types import Location, Lookup
    from decube.cli.kubernetes.options import Session

Name = Annotated[str, Parameter(help="The application; by default that of this directory.")]
Environment = Annotated[
    str, Parameter(help="One of its environments, such as staging, which has its own namespace.")
]


@Parameter(name="*")
@dataclass(frozen=True)
class Selection:
    """The options `--name` and `--environment`."""

    name: Name = ""
    environment: Environment = ""


async def select_application(session: Session, selection: Selection, namespace: str) -> Application:
    """Return the selected application, which need not exist. Raises `DecubeError`.

    `namespace` is the value of `--namespace`, and so usually empty.
    """
    from decube.applications.names import object_name
    from decube.applications.objects import Application

    name = selection.name
    if name and name != object_name(name):
        hint = f"its name in the cluster would be {object_name(name)}"
        raise NotFound(f'there is no application "{name}"', hint=hint)
    if name and namespace and not selection.environment:
        return Application(session.api, namespace, name)
    lookup = _lookup_in_directory(selection, namespace)
    location = await locate(session, lookup)
    if not location.name:
        raise Invalid(
            "name an application, or change to the directory of its project",
            field="name",
            hint="`decube apps list` shows all; commands that take a service have --name for it",
        )
    return Application(session.api, location.namespace, location.name)


async def locate(session: Session, lookup: Lookup) -> Location:
    """Return where an application is, and what it remembers. Raises `DecubeError`."""
    import msgspec

    from decube.applications.projects.memory import memory_of
    from decube.applications.projects.types import PROJECTS_PATH, Location
    from decube.applications.revisions import read_revisions

    lookup.validate()
    if not lookup.namespace and session.namespace != "default":
        lookup = msgspec.structs.replace(lookup, home_namespace=session.namespace)
    try:
        found = await session.api.call("POST", f"{PROJECTS_PATH}/lookup", lookup)
    except Denied, NotFound:  # Any other Kubernetes, for a plan, has only revisions.
        name, namespace = lookup.name, lookup.default_namespace
        history = []
        with suppress(Denied):  # The name may be a wrong guess. Else the next request says so.
            history = await read_revisions(session.api, namespace, name) if name else []
        return Location(name, namespace, memory_of(history, None), is_running=bool(history))
    return msgspec.convert(found, Location)


def _lookup_in_directory(selection: Selection, namespace: str) -> Lookup:
    from decube.applications.compose.loader import Source
    from decube.applications.compose.project_name import find_project_directory, guess_project_name
    from decube.applications.projects.types import Lookup
    from decube.cli.applications.project_identity import read_identity

    name, directory = selection.name, find_project_directory(Path.cwd())
    if directory and not name:
        name = guess_project_name(Source(), directory)
    return Lookup(
        name=name,
        namespace=namespace,
        environment=selection.environment,
        project=read_identity(directory or Path.cwd()),
        is_name_guessed=not selection.name,
    )
