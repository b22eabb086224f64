"""Names in namespaces: `-n shop deploy`, `shop/deploy` and `job/shop/deploy` are the same job.

The option has no default from a variable or a kubeconfig, so a script for a global job stays one.
Only a user who has no role for global jobs, and is in one team, gets that team's.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated
from urllib.parse import quote, urlencode

from cyclopts import Parameter

from decube.cli.jobs.client import uses_octavius_settings
from decube.cli.options import Server
from decube.cli.resources import RestResource
from decube.client.routes import USER
from decube.kit.errors import Denied, Invalid, NotFound
from decube.model.names import ALL_NAMESPACES
from decube.model.qualified_names import beside, namespace_of, qualify, short_name

AllNamespaces = Annotated[
    bool,
    Parameter(
        name=["--all-namespaces", "-A"],
        negative=(),
        help="The global ones, and those of all teams.",
    ),
]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class JobServer(Server):
    """The server to call, and the namespace of the names in a command."""

    namespace: Annotated[
        str,
        Parameter(
            name=["--namespace", "-n"],
            help="The team's namespace; without it, a member's only team, or else global jobs.",
        ),
    ] = ""

    @cached_property
    def default_namespace(self) -> str:
        """The namespace of names that have none; "" for global ones. Raises `DecubeError`."""
        if self.namespace or uses_octavius_settings(self):
            return self.namespace
        client, teams = self.client(), list[str]()
        if client.token or self.cert:
            with suppress(Denied, NotFound):
                user = client.call("GET", USER)
                teams = [] if user.get("has_global_jobs") else user.get("teams", [])
        return teams[0] if len(teams) == 1 else ""

    def list_query(self, *, all_namespaces: bool = False) -> dict[str, str]:
        """Return the query that selects the namespace of a list. Raises `Invalid`."""
        if all_namespaces and self.namespace:
            raise Invalid("give either --namespace or --all-namespaces", field="namespace")
        return namespace_query(ALL_NAMESPACES if all_namespaces else self.default_namespace)


def namespace_query(namespace: str) -> dict[str, str]:
    """Return the query for a namespace. It is empty for none."""
    return {"namespace": namespace} if namespace else {}


def in_namespace_of(name: str, path: str) -> str:
    """Return a route with the query for the namespace of a qualified name."""
    query = urlencode(namespace_query(namespace_of(name)))
    return f"{path}?{query}" if query else path


class NamespacedResource(RestResource):
    """Jobs, schedules or triggers. `parse` returns the qualified name that all else takes."""

    def parse(self, argument: str, server: JobServer | None = None) -> str:
        """Return the qualified name in an argument. Raises `DecubeError`."""
        name = argument.removeprefix(f"{self.name}/")
        if not short_name(name) or "/" in short_name(name):
            raise Invalid(
                f'"{argument}" is not the name of a {self.name}: write {self.form}, '
                f"{self.name}/{self.form} or NAMESPACE/{self.form}",
                field=self.name,
            )
        namespace: str = namespace_of(name)
        if server is not None:
            namespace = server.namespace or namespace or server.default_namespace
        return qualify(namespace, name, self.name)

    def parse_all(self, arguments: Sequence[str], server: JobServer | None = None) -> list[str]:
        """Parse a non-empty list of arguments like `parse`. Raises `DecubeError`."""
        super().parse_all(arguments)
        return [self.parse(argument, server) for argument in arguments]

    def parse_with_job(self, argument: str, job: str, server: JobServer) -> tuple[str, str]:
        """Parse a schedule or trigger, and its job. Either can have the namespace of both."""
        job = job.removeprefix("job/")
        name = self.parse(
            argument, replace(server, namespace=server.namespace or namespace_of(job))
        )
        return name, beside(name, job)

    def path(self, argument: str, subresource: str = "") -> str:
        """Return the route of an object, or of something below it, by its qualified name."""
        path = f"{self.route}/{quote(short_name(argument), safe='')}"
        return in_namespace_of(argument, f"{path}/{subresource}" if subresource else path)

    def route_for(self, name: str) -> str:
        """Return the route that creates the object with a qualified name."""
        return in_namespace_of(name, self.route)
