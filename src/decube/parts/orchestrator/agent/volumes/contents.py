"""What is in the files of a volume that comes from objects: ConfigMaps, Secrets, the pod itself."""

from __future__ import annotations

import asyncio
import base64
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.environment import amount_of, field_of
from decube.parts.orchestrator.agent.volumes.files import Content

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.model.metadata import Object

KINDS: Final = ("configMap", "secret", "downwardAPI", "projected")
_MODE: Final = 0o644


async def contents_of(pod: Object, volume: Object, known: References) -> dict[str, Content]:
    """Return the files of a volume. Raises `NotConfigured`."""
    if projected := volume.get("projected"):
        mode = projected.get("defaultMode", _MODE)
        sources = [one for source in projected.get("sources") or () for one in source.items()]
        parts = await asyncio.gather(
            *(_files(pod, kind, value, mode, known) for kind, value in sources)
        )
        return {path: content for part in parts for path, content in part.items()}
    kind = next(name for name in KINDS if name in volume)
    value = volume[kind]
    return await _files(pod, kind, value, value.get("defaultMode", _MODE), known)


async def _files(
    pod: Object, kind: str, value: Object, mode: int, known: References
) -> dict[str, Content]:
    if kind == "serviceAccountToken":
        seconds = value.get("expirationSeconds", 3600)
        token = await known.token(pod, value.get("audience", ""), seconds)
        return {value["path"]: Content(token.text.encode(), mode)}
    if kind not in KINDS:
        raise NotConfigured(f"this node does not support {kind} in a projected volume")
    if kind == "downwardAPI":
        return {
            item["path"]: Content(_own(pod, item, known).encode(), item.get("mode", mode))
            for item in value.get("items", ())
        }
    name = value.get("secretName") or value.get("name", "")
    namespace = pod["metadata"]["namespace"]
    is_optional = bool(value.get("optional"))
    data = _data(await known.source(kind, (namespace, name), is_optional=is_optional))
    items = value.get("items")
    if not items:
        return {key: Content(content, mode) for key, content in data.items()}
    found = {}
    for item in items:
        if item["key"] in data:
            found[item["path"]] = Content(data[item["key"]], item.get("mode", mode))
        elif not is_optional:
            raise NotConfigured(f"{kind} {namespace}/{name} has no key {item['key']}")
    return found


def _data(item: Mapping[str, Any]) -> dict[str, bytes]:
    """Return the values of a ConfigMap or a Secret."""
    plain, encoded = item.get("data") or {}, item.get("binaryData") or {}
    if item.get("kind") == "Secret":
        plain, encoded = {}, plain
    return {name: text.encode() for name, text in plain.items()} | {
        name: base64.b64decode(text) for name, text in encoded.items()
    }


def _own(pod: Object, item: Object, known: References) -> str:
    """Return a field of the pod, or a limit of one of its containers."""
    if reference := item.get("fieldRef"):
        return field_of(pod, reference["fieldPath"])
    return amount_of(pod, pod["spec"]["containers"][0], item["resourceFieldRef"], known.allocatable)
