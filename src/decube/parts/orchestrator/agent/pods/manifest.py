"""Reads one pod from a file, with the defaults and checks of the API."""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.kit.manifest_yaml import KUBECTL, list_items
from decube.kit.yaml_documents import YamlError, parse_document, parse_documents
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.pods import referenced_objects
from decube.parts.orchestrator.validation.metadata import init_metadata
from decube.parts.orchestrator.validation.pods import complete_static_pod, decode_static_pod

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.model.metadata import Object

_UID_LETTERS: Final = 32


def static_pod(text: str, node: str, now: datetime) -> Object:
    """Return the pod in a file, as it runs on a node. Raises `Invalid`."""
    uid = sha256(f"{node}\n{text}".encode()).hexdigest()[:_UID_LETTERS]
    text = text.removeprefix("\ufeff")
    try:
        return _pod_of(_only_object(text), uid, node, now)
    except (YamlError, StatusError, Invalid) as error:
        # An earlier release read these files like settings: no-break spaces indent, and `y` is
        # text. An upgrade must not stop their pods.
        with suppress(YamlError, StatusError, Invalid):
            if isinstance(sent := parse_document(text), dict):
                return _pod_of(sent, uid, node, now)
        raise Invalid(str(error)) from error


def _pod_of(sent: Object, uid: str, node: str, now: datetime) -> Object:
    """Return a validated pod. Raises `StatusError` and `Invalid`."""
    pod = decode_static_pod(sent)
    _complete(pod, uid, node, now)
    if needs := referenced_objects(pod):
        title, _, name = min(needs)
        raise Invalid(f"a static pod runs without the API, so it cannot refer to {title}/{name}")
    return pod


def _only_object(text: str) -> Object:
    """Return the object in a manifest, read like `decube apply` reads it. Raises `YamlError`."""
    documents = parse_documents(text, KUBECTL, repeated=[])
    if len(documents) == 1 and isinstance(documents[0], dict):
        documents = list_items(documents[0]) or documents
    if len(documents) > 1:
        raise Invalid("it has several documents: write one file for each pod")
    if not documents or not isinstance(documents[0], dict):
        raise Invalid("it has no object")
    return documents[0]


def _complete(pod: Object, uid: str, node: str, now: datetime) -> None:
    """Set what the API would set, and check the pod. Raises `StatusError`."""
    metadata, spec = pod["metadata"], pod["spec"]
    init_metadata(metadata, uid, rfc3339(now))
    metadata["name"] = f"{metadata.get('name', '')}-{node}"
    metadata.setdefault("namespace", "default")
    own = {"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": uid}
    metadata["annotations"] = {**metadata.get("annotations", {}), **own}
    spec["nodeName"] = node
    # The pod belongs to its machine, whatever happens to that.
    always = {"operator": "Exists", "effect": "NoExecute"}
    spec["tolerations"] = [*spec.get("tolerations", ()), always]
    complete_static_pod(pod)
