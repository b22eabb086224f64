"""The names of jobs, schedules and triggers that belong to a namespace. No I/O.

Such an object is called `NAMESPACE/NAME` everywhere behind the API: in its key, in `metadata.name`,
in the `spec.job` of its runs, in indexes, limits, metrics and messages. So code that knows nothing
about namespaces cannot mistake it for a global object, or for that of another team. A name from a
request or from a definition gets there only through `qualify`, which never leaves the namespace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.model.names import Name, Namespace, validate_namespace
from decube.model.qualified_names import beside, namespace_of, qualify, short_name

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.model.metadata import Resource

# The command needs these too, and imports nothing of the server.
__all__ = ["beside", "namespace_of", "qualify", "short_name"]

GLOBAL: Final = Namespace("")
"""The namespace of the objects that have none."""


def validate_qualified(validate: Callable[[str], Name], name: str) -> Name:
    """Validate a qualified name, whose last part must pass `validate`. Raises `Invalid`."""
    if namespace := namespace_of(name):
        validate_namespace(namespace)
    validate(short_name(name))
    return Name(name)


def namespace_of_object(obj: Resource) -> Namespace:
    """Return the namespace of a job, a schedule, a trigger, or the secrets of a job."""
    return namespace_of(obj.metadata.name)
