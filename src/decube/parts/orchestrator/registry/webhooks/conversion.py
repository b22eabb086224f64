"""Converts custom objects between the versions of their kind, by the webhook of its definition.

A kind without such a webhook has versions that differ only in their names.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kit.ids import RandomIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.registry.webhooks.client import WebhookFailed, post

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

_TIMEOUT_S: Final = 30
_VERSIONS: Final = ("v1", "v1beta1")
_FIXED: Final = ("name", "namespace", "uid")
_CHANGEABLE: Final = ("labels", "annotations")


class _Response(msgspec.Struct, rename="camel"):
    uid: str = ""
    result: dict[str, Any] = {}
    converted_objects: list[dict[str, Any]] = []


class _Review(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    response: _Response | None = None


_DECODER: Final = msgspec.json.Decoder(_Review)


class Converter:
    """Asks the webhooks."""

    def __init__(self, known: Listers) -> None:
        self._known = known
        self._ids = RandomIds()

    async def convert(self, kind: ResourceKind, items: list[Object], version: str) -> list[Object]:
        """Return objects with another `apiVersion`. Raises `StatusError`."""
        conversion = None if kind.custom is None else kind.custom.conversion
        old = [item for item in items if item["apiVersion"] != version]
        if conversion is None or not old:
            return [{**item, "apiVersion": version} for item in items]
        about = f"{old[0]['apiVersion']}, Kind={kind.kind}"
        try:
            found = await self._ask(conversion.webhook, old, version)
            new = iter([_checked(*pair, version) for pair in zip(old, found, strict=True)])
        except WebhookFailed as error:
            reason = str(error).removeprefix("failed to call webhook: ")
            text = f"conversion webhook for {about} failed: {reason}"
            raise StatusError("InternalError", text) from error
        return [item if item["apiVersion"] == version else next(new) for item in items]

    async def _ask(self, webhook: Object, items: list[Object], version: str) -> list[Object]:
        """Return what a webhook makes of objects. Raises `WebhookFailed`."""
        review_version = next(
            (one for one in webhook["conversionReviewVersions"] if one in _VERSIONS), "v1"
        )
        api_version, uid = f"apiextensions.k8s.io/{review_version}", self._ids.uid()
        review = {
            "kind": "ConversionReview",
            "apiVersion": api_version,
            "request": {"uid": uid, "desiredAPIVersion": version, "objects": items},
        }
        text = await post(webhook["clientConfig"], review, _TIMEOUT_S, self._known)
        try:
            answer = _DECODER.decode(text)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise WebhookFailed(f"cannot read the response: {error}") from error
        found = answer.response
        if found is None:
            raise WebhookFailed("no response provided")
        if review_version == "v1" and found.uid != uid:
            raise WebhookFailed(f'expected response.uid="{uid}", got "{found.uid}"')
        status = found.result.get("status", "")
        if status != "Success":
            usual = f"response.result.status was '{status}', not 'Success'"
            raise WebhookFailed(found.result.get("message") or usual)
        if len(found.converted_objects) != len(items):
            count = len(found.converted_objects)
            raise WebhookFailed(f"returned {count} objects, expected {len(items)}")
        return found.converted_objects


def _checked(before: Object, after: Object, version: str) -> Object:
    """Return a converted object with its old metadata, apart from labels and annotations.

    Raises `WebhookFailed` if it is another object.
    """
    metadata = after.get("metadata")
    if not isinstance(metadata, dict):
        raise WebhookFailed("invalid metadata in the converted object")
    for name, expected, found in (
        ("apiVersion", version, after.get("apiVersion")),
        ("kind", before["kind"], after.get("kind")),
        *((name, before["metadata"].get(name), metadata.get(name)) for name in _FIXED),
    ):
        if (expected or "") != (found or ""):
            raise WebhookFailed(f"invalid {name} (expected {expected}, received {found})")
    kept = {name: one for name, one in before["metadata"].items() if name not in _CHANGEABLE}
    changed = {name: metadata[name] for name in _CHANGEABLE if metadata.get(name)}
    return {**after, "metadata": {**kept, **changed}}
