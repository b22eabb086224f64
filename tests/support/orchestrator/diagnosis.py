"""Objects in any state for the health evaluator: no controller or admission changes them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from tests.support.store.backends import embedded

from decube.apiserver.diagnosis.evaluator import ObjectDiagnoser
from decube.kit.clock import ManualClock
from decube.kube import kinds
from decube.kube.metadata import key_of
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.storage.rows import encode_for_storage
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind

Json = dict[str, Any]
Stored = tuple["ResourceKind", Json]
NOW: Final = datetime(2026, 1, 1, 12, 30, tzinfo=UTC)
JUST_NOW: Final = "2026-01-01T12:29:55Z"
EARLIER: Final = "2026-01-01T12:10:00Z"
_PUTS_MAX: Final = 100
_CONTAINERS: Final = [{"name": "main", "image": "any"}]


@asynccontextmanager
async def evaluator_of(
    objects: Sequence[Stored], clock: Clock | None = None, unreadable: Sequence[bytes] = ()
) -> AsyncIterator[ObjectDiagnoser]:
    """Yield an evaluator for a store with these objects, by default at the time `NOW`."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        puts = [Put(kind.key(*key_of(obj)), encode_for_storage(kind, obj)) for kind, obj in objects]
        puts += [Put(key, b"not JSON") for key in unreadable]
        for start in range(0, len(puts), _PUTS_MAX):
            await store.txn(Txn(success=tuple(puts[start : start + _PUTS_MAX])))
        watch_caches = WatchCacheManager(store)
        running = tasks.create_task(watch_caches.run())
        for kind in {kinds.CUSTOM_RESOURCE_DEFINITIONS, *(kind for kind, _ in objects)}:
            await watch_caches.for_kind(kind).wait_until_synced()
            assert watch_caches.for_kind(kind).cache.unreadable == {}
        yield ObjectDiagnoser(watch_caches, clock or ManualClock(NOW))
        running.cancel()


def stored(
    kind: ResourceKind,
    name: str,
    owner: Stored | None = None,
    metadata: Json | None = None,
    **fields: object,
) -> Stored:
    """Return an object that was created `EARLIER`, in the namespace `default`."""
    own: Json = {"name": name, "uid": f"uid-{kind.singular}-{name}", "creationTimestamp": EARLIER}
    if kind.is_namespaced:
        own["namespace"] = "default"
    if owner:
        own["ownerReferences"] = [_reference(owner) | {"controller": True}]
    return kind, {"metadata": own | (metadata or {}), "spec": {}, "status": {}, **fields}


def condition(name: str, status: str, message: str = "", **fields: str) -> Json:
    """Return a status with one condition, which changed `EARLIER`."""
    common = {"type": name, "status": status, "message": message, "lastTransitionTime": EARLIER}
    return {"conditions": [common | fields]}


def workload(
    kind: ResourceKind, name: str, owner: Stored | None = None, desired: int = 1, **status: object
) -> Stored:
    """Return a workload whose pods have its name as the label `app`."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": _CONTAINERS}}
    spec = {"replicas": desired, "selector": {"matchLabels": labels}, "template": template}
    return stored(kind, name, owner, spec=spec, status=status)


def pod(
    name: str, owner: Stored | None = None, metadata: Json | None = None, **status: object
) -> Stored:
    """Return a running pod on the node `one`. It is ready unless it has another status."""
    spec = {"nodeName": "one", "containers": _CONTAINERS}
    status = {"phase": "Running", **(status or condition("Ready", "True"))}
    return stored(kinds.PODS, name, owner, metadata, spec=spec, status=status)


def crashed(exit_code: int = 1) -> Json:
    """Return the status of a pod in a crash loop."""
    waiting, ended = {"reason": "CrashLoopBackOff"}, {"exitCode": exit_code}
    container = {"name": "main", "state": {"waiting": waiting}, "lastState": {"terminated": ended}}
    return {"containerStatuses": [container], **condition("Ready", "False")}


def warning(about: Stored, reason: str, message: str, container: str = "main") -> Stored:
    """Return an Event."""
    target = _reference(about) | {"fieldPath": f"spec.containers{{{container}}}"}
    name = f"{target['name']}.{message.encode().hex()[:40]}"
    fields = {"type": "Warning", "reason": reason, "message": message}
    return stored(kinds.EVENTS, name, involvedObject=target, **fields)


def _reference(target: Stored) -> Json:
    kind, obj = target
    names = {"name": obj["metadata"]["name"], "uid": obj["metadata"]["uid"]}
    return {"apiVersion": kind.api_version, "kind": kind.kind, **names}
