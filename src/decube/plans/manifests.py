"""What `decube apply` and its plan agree on: what is sent, and what counts as a change."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from decube.kube.metadata import Object


def without_string_data(secret: Object) -> Object:
    """Move `stringData` into `data`: the server would never remove a key that it has moved."""
    moved = {**secret}
    if not (texts := moved.pop("stringData", None)):
        return secret
    try:
        encoded = {key: b64encode(text.encode()).decode() for key, text in texts.items()}
        return {**moved, "data": {**(secret.get("data") or {}), **encoded}}
    except AttributeError, TypeError, UnicodeError:
        return secret  # The server names the wrong field.


def comparable_json(obj: Object) -> str:
    """Encode an object without the server's metadata. Keys are sorted, as their order varies."""
    from decube.kube.metadata import LAST_APPLIED_ANNOTATION  # noqa: PLC0415 - delays commands

    server_set = ("managedFields", "resourceVersion", "generation", "uid", "creationTimestamp")
    metadata = {name: value for name, value in obj["metadata"].items() if name not in server_set}
    annotations = metadata.pop("annotations", None)
    if isinstance(annotations, dict):
        annotations = {**annotations}
        annotations.pop(LAST_APPLIED_ANNOTATION, None)
    if annotations:
        metadata["annotations"] = annotations
    return json.dumps({**obj, "metadata": metadata}, sort_keys=True)
