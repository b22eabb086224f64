"""What a team may do, as its Namespace states it. Roles in the namespace cannot change that object.

labels:       decube.io/team: "true"
annotations:  team.decube.io/hosts: shop.example.com,*.shop.example.com
              team.decube.io/tolerations: example.com/gpu
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.metadata import annotations_of, labels_of, name_of
from decube.kube.validation import formats
from decube.kube.validation.values import ip_address_error
from decube.model import names

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.kube.metadata import AnyObject

TEAM_LABEL: Final = names.TEAM_LABEL
ANNOTATION_PREFIX: Final = "team.decube.io/"
_ENTRIES_MAX: Final = 1000


class Team(NamedTuple):
    """A team's namespace, its host names, and the exceptions that it was granted."""

    name: str
    hosts: tuple[str, ...] = ()
    """Names, or wildcards for all names below a domain."""
    tolerations: tuple[str, ...] = ()
    """The keys of taints."""
    priority_classes: tuple[str, ...] = ()
    ingress_annotations: tuple[str, ...] = ()

    def annotations(self) -> dict[str, str]:
        """Return the annotations of the Namespace."""
        return {
            annotation_key(field): ",".join(entries)
            for field in _FORMATS
            if (entries := getattr(self, field))
        }

    def invalid_entries(self) -> Iterator[tuple[str, str, str]]:
        """Yield the field, the value and the problem of each malformed entry."""
        for field, format_error in _FORMATS.items():
            entries = getattr(self, field)
            if len(entries) > _ENTRIES_MAX:
                yield field, "...", f"must have at most {_ENTRIES_MAX} entries"
                continue
            for entry in entries:
                if problem := format_error(entry):
                    yield field, entry, problem


def team_of(namespace: AnyObject) -> Team | None:
    """Return the team of a Namespace. Any value of the label counts, so that a typo is safe."""
    if TEAM_LABEL not in labels_of(namespace):
        return None
    annotations = annotations_of(namespace)
    lists = {field: annotations.get(annotation_key(field), "") for field in _FORMATS}
    return parse_team(name_of(namespace), lists)


def parse_team(name: str, lists: Mapping[str, str]) -> Team:
    """Return a team whose fields are given as lists with commas or spaces."""
    fields = {field: text.replace(",", " ").split() for field, text in lists.items()}
    fields["hosts"] = [host.lower().removesuffix(".") for host in fields.get("hosts", ())]
    return Team(name, **{field: tuple(dict.fromkeys(entries)) for field, entries in fields.items()})


def annotation_key(field: str) -> str:
    """Return the annotation for a field of `Team`."""
    return ANNOTATION_PREFIX + field.replace("_", "-")


def _host_error(host: str) -> str:
    is_valid = not formats.subdomain(host.removeprefix("*.")) and ip_address_error(host)
    return "" if is_valid else "must be a DNS name in ASCII, like a.example.com or *.example.com"


_FORMATS: Final[Mapping[str, Callable[[str], str]]] = {
    "hosts": _host_error,
    "tolerations": formats.qualified_name_error,
    "priority_classes": formats.subdomain,
    "ingress_annotations": formats.qualified_name_error,
}
