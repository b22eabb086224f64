"""The reference to an object that a command works on."""

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from decube.client.kubernetes.discovery import ApiResource


class ObjectRef(NamedTuple):
    """The resource, namespace and name of an object."""

    kind: ApiResource
    namespace: str
    name: str

    @property
    def reference(self) -> str:
        """The object's name with its type, as in `deployment.apps/web`."""
        return self.kind.reference(self.name)
