"""Writes the scheduler's changes of ResourceClaims, each as one compare-and-swap.

The finalizer, the allocation and the reservations are stored together. As for the binding of a
pod, admission does not see this write.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.kit.tasks import for_each_concurrently
from decube.kube.errors import StatusError, conflict
from decube.kube.kinds import RESOURCE_CLAIMS
from decube.kube.schema.json_values import deep_copy
from decube.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from decube.kube.metadata import Object, ObjectKey
    from decube.registry.service import Registry
    from decube.scheduler.cache.device_cache import ClaimWrite, DeviceCache

_OUTDATED_REASONS: Final = ("AlreadyExists", "Conflict")
"""The claim has another version, which the watch will deliver."""
_log = structlog.get_logger("decube.scheduler")


async def send_claim_writes(registry: Registry, cache: DeviceCache) -> None:
    """Send the pending writes that have had no definite outcome. Failures are logged."""

    async def send(key: ObjectKey) -> None:
        if (write := cache.writes.get(key)) is None:
            return
        is_repeated, write.is_sent, write.may_be_stored = write.may_be_stored, True, True
        try:
            await _write_claim(registry, key, write)
        except (StatusError, DecubeError) as error:
            reason = error.reason if isinstance(error, StatusError) else ""
            is_gone = reason == "NotFound" and write.base_version
            if reason in _OUTDATED_REASONS or is_gone or cache.writes.get(key) is not write:
                return
            _log.warning("failed to write a ResourceClaim", claim="/".join(key), error=str(error))
            if reason in ("Forbidden", "NotFound") and not is_repeated:
                cache.set_write(key, None)
                cache.rejections[key] = str(error)
            else:
                write.is_sent = False
            cache.version += 1  # No watch event follows, so this requeues the pods.

    await for_each_concurrently(
        [key for key, write in cache.writes.items() if not write.is_sent], send
    )


async def _write_claim(registry: Registry, key: ObjectKey, write: ClaimWrite) -> None:
    claim, version = write.claim, str(write.base_version)
    options = WriteOptions(is_validated=True, is_best_effort=True)
    if claim is None:
        deletion = DeleteOptions(preconditions={"resourceVersion": version})
        await registry.delete(RESOURCE_CLAIMS, *key, deletion, WriteOptions(is_admitted=True))
        return
    if not write.base_version:
        await registry.create(RESOURCE_CLAIMS, deep_copy(claim), options)
        return

    def replace(current: Object) -> Object:
        if current["metadata"]["resourceVersion"] != version:
            raise conflict(RESOURCE_CLAIMS, key[1])
        metadata = {**current["metadata"], "finalizers": claim["metadata"].get("finalizers")}
        if not metadata["finalizers"]:
            del metadata["finalizers"]
        return {**current, "metadata": metadata, "status": claim["status"]}

    await registry.update(RESOURCE_CLAIMS, key, replace, options)
