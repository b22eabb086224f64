"""Qualified names, `NAMESPACE/NAME`, of objects whose namespace is optional, such as jobs."""

from __future__ import annotations

from decube.kit.errors import Invalid
from decube.model.names import Namespace, quoted, validate_namespace


def namespace_of(name: str) -> Namespace:
    """Return the namespace in a qualified name, or ""."""
    namespace, slash, _ = name.partition("/")
    return Namespace(namespace if slash else "")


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
