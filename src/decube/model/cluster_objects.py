"""How jobs read a field of the cluster's objects. Neither part imports the other."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from decube.model.selector import Selector


class ListedKind(NamedTuple):
    """A kind whose objects are in the store. `resource` is its plural name."""

    group: str
    resource: str
    is_namespaced: bool

    def __str__(self) -> str:
        return f"{self.resource}.{self.group}" if self.group else self.resource


class ClusterObjects(Protocol):
    """Reads objects without authorization, which is the caller's task."""

    def find_kind(self, name: str) -> ListedKind | None:
        """Return the kind with a name that kubectl accepts, like `deploy` or `Deployment.apps`."""
        ...

    def validate_path(self, path: str) -> None:
        """Raise `Invalid` unless `list_field` understands a JSONPath."""
        ...

    async def list_field(
        self, kind: ListedKind, namespace: str, selector: Selector, path: str
    ) -> list[str]:
        """Return the scalars at a JSONPath, ordered by the objects' names. Raises `Invalid`."""
        ...
