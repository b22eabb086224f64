"""Lists one field of the cluster's objects, for the computed choices of jobs."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Invalid
from decube.kit.tasks import cooperative_batches
from decube.kube.errors import StatusError
from decube.kube.metadata import is_terminating, labels_of
from decube.model.cluster_objects import ListedKind
from decube.model.names import quoted
from decube.registry.custom.json_path import evaluate_json_path, is_supported_path

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.model.selector import Selector
    from decube.registry.cache.listers import ObjectLister

_OBJECTS_PER_YIELD: Final = 200


class ObjectFields:
    """The orchestrator's `ClusterObjects`. Objects that are being deleted do not count."""

    def __init__(self, listers: ObjectLister) -> None:
        self._listers = listers

    def find_kind(self, name: str) -> ListedKind | None:
        """Return the kind with a name that kubectl accepts; a built-in one takes precedence."""
        word, _, group = name.lower().partition(".")
        for kind in self._stored_kinds():
            names = (kind.resource, kind.singular, kind.kind.lower(), *kind.short_names)
            if word in names and group in ("", kind.group):
                return ListedKind(kind.group, kind.resource, kind.is_namespaced)
        return None

    def validate_path(self, path: str) -> None:
        """Raise `Invalid` for a JSONPath that would silently select nothing."""
        if not is_supported_path(path):
            raise Invalid(f"field {quoted(path)} is not a JSONPath like .spec.ports[*].name")

    async def list_field(
        self, kind: ListedKind, namespace: str, selector: Selector, path: str
    ) -> list[str]:
        """Return the scalars at a JSONPath, in the order of the objects' names."""
        versions = (
            version
            for version in self._stored_kinds()
            if (version.group, version.resource) == (kind.group, kind.resource)
        )
        if (served := next(versions, None)) is None:
            raise Invalid(f"the cluster no longer serves {kind}")
        try:
            objects: list[Any] = await self._listers.list_objects(served, namespace)
        except StatusError as error:
            raise Invalid(f"{kind} cannot be listed: {error.message}") from error
        values: list[Any] = []
        async for batch in cooperative_batches(objects, _OBJECTS_PER_YIELD):
            for item in batch:
                if selector.matches(labels_of(item)) and not is_terminating(item):
                    values += evaluate_json_path(item, path)
        if any(isinstance(value, (dict, list)) for value in values):
            raise Invalid(
                f"field {quoted(path)} of {kind} is a list or an object: name a field in it, or "
                "its items with [*]"
            )
        present = (value for value in values if value is not None)
        return [value if isinstance(value, str) else json.dumps(value) for value in present]

    def _stored_kinds(self) -> list[ResourceKind]:
        # Virtual kinds, such as metrics and reviews, cannot be watched.
        return [kind for kind in self._listers.served_kinds() if "watch" in kind.verbs]
