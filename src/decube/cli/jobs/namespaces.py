"""Names in namespaces: `-n shop deploy`, `shop/deploy` and `job/shop/deploy` are the same job.

The option has no default from a variable or a kubeconfig, so a script for a global job stays one.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated
from urllib.parse import quote, urlencode

from cyclopts import Parameter

from decube.cli.options import Server
from decube.cli.resources import RestResource
from decube.kit.errors import Invalid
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
            help="The team's namespace; without it, global jobs. The id of a run needs none.",
        ),
    ] = ""

    def list_query(self, *, all_namespaces: bool = False) -> dict[str, str]:
        """Return the query that selects the namespace of a list. Raises `Invalid`."""
        if all_namespaces and self.namespace:
            raise Invalid("give either --namespace or --all-namespaces", field="namespace")
        return namespace_query(ALL_NAMESPACES if all_namespaces else self.namespace)


def namespace_query(namespace: str) -> dict[str, str]:
    """Return the query for a namespace. It is empty for none, which released servers need."""
    return {"namespace": namespace} if namespace else {}


def in_namespace_of(name: str, path: str) -> str:
    """Return a route with the query for the namespace of a qualified name."""
    query = urlencode(namespace_query(namespace_of(name)))
    return f"{path}?{query}" if query else path


class NamespacedResource(RestResource):
    """Jobs, schedules or triggers. `parse` returns the qualified name that all else takes."""

    def parse(self, argument: str, namespace: str = "") -> str:
        """Return the qualified name in an argument. Raises `Invalid`."""
        name = argument.removeprefix(f"{self.name}/")
        if not short_name(name) or "/" in short_name(name):
            raise Invalid(
                f'"{argument}" is not the name of a {self.name}: write {self.form}, '
                f"{self.name}/{self.form} or NAMESPACE/{self.form}",
                field=self.name,
            )
        return qualify(namespace or namespace_of(name), name, self.name)

    def parse_all(self, arguments: Sequence[str], namespace: str = "") -> list[str]:
        """Parse a non-empty list of arguments like `parse`. Raises `Invalid`."""
        super().parse_all(arguments)
        return [self.parse(argument, namespace) for argument in arguments]

    def parse_with_job(self, argument: str, job: str, namespace: str) -> tuple[str, str]:
        """Parse a schedule or trigger, and its job. Either can have the namespace of both."""
        job = job.removeprefix("job/")
        name = self.parse(argument, namespace or namespace_of(job))
        return name, beside(name, job)

    def path(self, argument: str, subresource: str = "") -> str:
        """Return the route of an object, or of something below it, by its qualified name."""
        path = f"{self.route}/{quote(short_name(argument), safe='')}"
        return in_namespace_of(argument, f"{path}/{subresource}" if subresource else path)

    def route_for(self, name: str) -> str:
        """Return the route that creates the object with a qualified name."""
        return in_namespace_of(name, self.route)
