"""The names of jobs, schedules and triggers that belong to a namespace. No I/O.

Such an object is called `NAMESPACE/NAME` everywhere behind the API: in its key, in `metadata.name`,
in the `spec.job` of its runs, in indexes, limits, metrics and messages. So code that knows nothing
about namespaces cannot mistake it for a global object, or for that of another team. A name from a
request or from a definition gets there only through `qualify`, which never leaves the namespace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.model.names import ALL_NAMESPACES, Name, Namespace, quoted, validate_namespace
from decube.model.selector import EVERYTHING
from decube.objects.pagination import ListQuery

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.model.metadata import Resource
    from decube.model.selector import Selector

GLOBAL: Final = Namespace("")
"""The namespace of the objects that have none."""
GRANT_PREFIX: Final = "namespace.decube.io/"
"""With the label `namespace.decube.io/NAMESPACE=true`, an executor serves that namespace."""


def namespace_of(name: str) -> Namespace:
    """Return the namespace in a qualified name, or `GLOBAL`."""
    namespace, slash, _ = name.partition("/")
    return Namespace(namespace) if slash else GLOBAL


def short_name(name: str) -> str:
    """Return a qualified name without its namespace, as roles and steps write it."""
    return name.partition("/")[2] if namespace_of(name) else name


def qualify(namespace: str, name: str, field: str = "name") -> str:
    """Return the qualified name of an object in a namespace. `name` may be qualified already.

    Raises `Invalid` for an invalid namespace, and for a name in another one.
    """
    if namespace:
        validate_namespace(namespace)
    if (named := namespace_of(name)) and named != namespace:
        expected = f"of the namespace {namespace}" if namespace else "without a namespace"
        raise Invalid(
            f"{field} {quoted(name)} has the namespace {quoted(named)}, but only a name "
            f"{expected} is allowed here",
            field=field,
        )
    return f"{namespace}/{name}" if namespace and name and not named else name


def beside(owner: str, job: str) -> str:
    """Return the qualified name of a job that a workflow, schedule or trigger names."""
    return qualify(namespace_of(owner), job, "job")


def validate_qualified(validate: Callable[[str], Name], name: str) -> Name:
    """Validate a qualified name, whose last part must pass `validate`. Raises `Invalid`."""
    if namespace := namespace_of(name):
        validate_namespace(namespace)
    validate(short_name(name))
    return Name(name)


def namespace_of_object(obj: Resource) -> Namespace:
    """Return the namespace of a job, a schedule, a trigger, or the secrets of a job."""
    return namespace_of(obj.metadata.name)


def list_query(
    namespace: str, selector: Selector = EVERYTHING, limit: int = 0, continue_token: str = ""
) -> ListQuery:
    """Return the query for the objects of a namespace, of `GLOBAL`, or with `*` for all."""
    is_one = namespace not in (GLOBAL, ALL_NAMESPACES)
    return ListQuery(
        namespace=validate_namespace(namespace) if is_one else None,
        fields={"namespace": GLOBAL} if namespace == GLOBAL else {},
        selector=selector,
        limit=limit,
        continue_token=continue_token,
    )
