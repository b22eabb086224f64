"""Objects as people type them: `pods`, `pods web db`, `deploy/web svc/web`, `deploy,svc`, `all`."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, NamedTuple

from cyclopts import Parameter

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource, ResourceMapper

Targets = Annotated[
    str,
    Parameter(help="TYPE, TYPE NAME... or TYPE/NAME...; several types are written as a,b."),
]


class Target(NamedTuple):
    """A kind, and the names of its objects; without a name, all are meant."""

    kind: "ApiResource"
    names: list[str]


def parse_targets(kinds: "ResourceMapper", typed: Sequence[str]) -> list[Target]:
    """Return what was typed. Raises `Invalid` and `NotFound`."""
    if not typed:
        raise Invalid(
            "name a resource type, like pods or deploy/web", hint="`all` shows the usual ones"
        )
    if not any("/" in one for one in typed):
        found = [kind for one in typed[0].split(",") if one for kind in kinds.named(one)]
        return [Target(kind, list(typed[1:])) for kind in dict.fromkeys(found)]
    targets: dict[ApiResource, Target] = {}
    for one in typed:
        kind_name, slash, name = one.partition("/")
        if not slash or not kind_name or not name or "/" in name:
            raise Invalid(f'"{one}" is not TYPE/NAME, like the other arguments')
        for kind in kinds.named(kind_name):
            targets.setdefault(kind, Target(kind, [])).names.append(name)
    return list(targets.values())


def named_targets(kinds: "ResourceMapper", typed: Sequence[str]) -> list[Target]:
    """Return what was typed, which must have names. Raises `Invalid` and `NotFound`."""
    targets = parse_targets(kinds, typed)
    for target in targets:
        if not target.names:
            raise Invalid(f"name at least one of the {target.kind.plural}")
    return targets
