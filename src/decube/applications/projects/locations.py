"""Chooses the application that a command means. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.applications.origin import is_same_project
from decube.applications.projects.types import Location
from decube.kit.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.projects.types import Lookup


def choose_location(
    lookup: Lookup, visible: Sequence[Location], *, may_use_default: bool
) -> Location:
    """Return one of the applications that a user may see, or a new one. Raises `Conflict`.

    A name alone leads into another namespace only for a user who cannot use the default one. For an
    administrator, it could be any team's application.
    """
    default = Location(lookup.name, lookup.default_namespace)
    default = next((found for found in visible if _key(found) == _key(default)), default)
    if lookup.namespace:
        visible = [found for found in visible if found.namespace == lookup.namespace]
        if default.memory:
            return _require_environment(default, lookup)
    elif default.is_running and _fits(default, lookup):
        return default
    peers = [found for found in visible if _environment_of(found) == lookup.environment]
    own = [found for found in peers if _is_of_project(found, lookup)]
    named = own if may_use_default else own or peers
    candidates = [found for found in named if found.name == lookup.name]
    if not candidates and lookup.is_name_guessed and not default.memory:
        candidates = own
    if running := [found for found in candidates if found.is_running]:
        return _only(running)
    if candidates and not default.memory:
        return _only(candidates)
    if not (may_use_default or lookup.namespace or lookup.environment) and lookup.home_namespace:
        at_home = Location(lookup.name, lookup.home_namespace)
        if _key(at_home) not in map(_key, visible):  # Otherwise it is another environment.
            return at_home
    return _require_environment(default, lookup)


def _only(candidates: Sequence[Location]) -> Location:
    if len(candidates) > 1:
        places = " and ".join(f"{found.name} in {found.namespace}" for found in candidates[:5])
        raise Conflict(
            f"this can mean several applications: {places}",
            hint="select one with its name and --namespace",
        )
    return candidates[0]


def _require_environment(location: Location, lookup: Lookup) -> Location:
    if not _fits(location, lookup):
        current = _environment_of(location)
        which = f"the environment {current}" if current else "the default environment"
        raise Conflict(
            f"the namespace {location.namespace} has {which} of {location.name}",
            hint="each environment needs a namespace of its own: name one with --namespace, or "
            "select this one with --environment",
        )
    return location


def _fits(location: Location, lookup: Lookup) -> bool:
    """Return whether an application is of the environment, or may become it."""
    current = _environment_of(location)
    if location.memory is None or current == lookup.environment:
        return True
    if not lookup.environment:
        return bool(lookup.namespace)
    # It was deployed with `-n shop-staging`. Any other one can be production.
    return not current and f"-{lookup.environment}-" in f"-{location.namespace}-"


def _is_of_project(location: Location, lookup: Lookup) -> bool:
    memory = location.memory
    return memory is not None and is_same_project(memory.origin.project, lookup.project)


def _environment_of(location: Location) -> str:
    return location.memory.origin.environment if location.memory else ""


def _key(location: Location) -> tuple[str, str]:
    return location.namespace, location.name
