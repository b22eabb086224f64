"""Containers that join a running pod to examine it. They can be added, but never changed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

EPHEMERAL: Final = "ephemeralcontainers"
"""The URL of a pod by which it gets them."""
_FIELD: Final = "ephemeralContainers"


def keep_all_but_ephemeral(item: Object, before: Object) -> None:
    """Remove all other changes of a pod."""
    added, fields = item["spec"].get(_FIELD), item["metadata"].get("managedFields")
    item.clear()
    item.update({**before, "metadata": {**before["metadata"], "managedFields": fields}})
    item["spec"] = {name: value for name, value in before["spec"].items() if name != _FIELD}
    if added:
        item["spec"][_FIELD] = added


def check_ephemeral_change(item: Object, before: Object, causes: FieldErrors) -> None:
    """Check that the existing containers stay as they are."""
    found = {one["name"]: one for one in item["spec"].get(_FIELD, ())}
    for container in before["spec"].get(_FIELD, ()):
        name = container["name"]
        if found.get(name) != container:
            what = "changed" if name in found else "removed"
            text = f'existing ephemeral containers "{name}" may not be {what}\n'
            causes.forbidden(f"spec.{_FIELD}", text)
