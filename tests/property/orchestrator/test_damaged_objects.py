"""Stored objects of every kind are damaged at random, and everything else keeps working."""

from __future__ import annotations

import asyncio
import json
import random  # noqa: TID251 - repeatable
import traceback
import uuid
from contextlib import suppress
from itertools import product
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from structlog.testing import capture_logs
from tests.support.effort import EFFORT, tries
from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.control_plane import ControlPlane, new_control_plane
from tests.support.orchestrator.controllers import planning_controllers, snapshot_of
from tests.support.orchestrator.registries import registry_with_admission
from tests.support.orchestrator.sample_objects import contents, kind_named, sample
from tests.support.store.backends import embedded

from decube.kube.errors import StatusError
from decube.kube.kinds import built_in_kinds
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.types import go_struct_name_of_kind
from decube.registry.options import WriteOptions
from decube.registry.storage.rows import decode_stored_object, encode_for_storage
from decube.registry.storage.unreadable import unreadable_reason
from decube.store.types import KeyValue, Revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

pytestmark = pytest.mark.effort

_COPIES = 6
_KINDS = [k for k in built_in_kinds() if "watch" in k.verbs and k is kind_named(k.kind)]
_LIMITING = ("LimitRange", "ResourceQuota")
"""Valid ones with other values reject pods, so they have their own namespace."""
_ADMITTING = (
    *_LIMITING,
    *("Namespace", "PriorityClass", "RuntimeClass", "StorageClass"),
    *(kind.kind for kind in _KINDS if kind.group == "admissionregistration.k8s.io"),
)
_NOT_OBJECTS = (b"", b"\xff", b"[]", b"null", b"{}", b'{"metadata":{"name":"other","uid":"1"}}')
_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


def _paths(value: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:  # noqa: ANN401
    if isinstance(value, dict | list):
        for step in value if isinstance(value, dict) else range(len(value)):
            yield (*path, step)
            yield from _paths(value[step], (*path, step))


def _damages(  # noqa: PLR0913, PLR0917 - the object, its new identity, and the choice
    kind: ResourceKind, item: Object, name: str, uid: str, rng: random.Random, count: int
) -> Iterator[bytes]:
    """Return up to `count` copies with one field removed, or with another type or value."""
    metadata = {**item["metadata"], "name": name, "uid": uid}
    metadata.pop("managedFields", None)
    intact = encode_for_storage(kind, {**item, "metadata": metadata})
    choices = list(product(_paths(json.loads(intact)), ("removed", "value", "type")))
    for (*parents, last), damage in rng.sample(choices, min(len(choices), count)):
        parent = damaged = json.loads(intact)
        for step in parents:
            parent = parent[step]
        old = parent[last]
        if damage == "removed":
            del parent[last]
        elif damage == "value":
            parent[last] = {str: "lots", int: -1, list: [], dict: {}}.get(type(old))
        else:
            parent[last] = 1 if isinstance(old, str) else None
        yield msgspec.json.encode(damaged)


def _empty(kind: ResourceKind) -> Object:
    metadata = {"name": "a", "namespace": "default"} if kind.is_namespaced else {"name": "a"}
    return normalize_json_as_go_struct(
        {"metadata": metadata},
        go_struct_name_of_kind(kind.api_version, kind.kind),
        UnknownFieldCollector(),
    )


def _row(kind: ResourceKind, item: Object, value: bytes) -> KeyValue:
    key = kind.key(item["metadata"].get("namespace", ""), item["metadata"]["name"])
    return KeyValue(key, value, Revision(1), Revision(1), 1)


def _originals(plane: ControlPlane, kind: ResourceKind) -> list[Object]:
    """Return the stored objects of a kind, or else an empty one."""
    found = sorted(plane.all(kind.kind), key=lambda item: item["metadata"]["name"])
    return found or [_empty(kind)]


async def _run_samples(plane: ControlPlane, name: str) -> None:
    """Create an object of each kind, and wait until its controllers have acted."""
    for kind in contents(name):
        await plane.create(sample(kind, name, name if kind in _LIMITING else "default"))

    def status(kind: str) -> Object:
        return next((item.get("status", {}) for item in plane.all(kind, name)), {})

    def scheduled(label: str) -> bool:
        pods = [pod for pod in plane.all("Pod", name) if "nodeName" in pod["spec"]]
        return any(label in pod["metadata"].get("labels", {}).values() for pod in pods)

    expected = {
        "a pod range": lambda: any("podCIDR" in n["spec"] for n in plane.all("Node", name)),
        "pods have nodes": lambda: all(scheduled(name + end) for end in ("", "-rs", "-rc", "-ds")),
        "the claim is bound": lambda: status("PersistentVolumeClaim").get("phase") == "Bound",
        "the StatefulSet has a pod": lambda: status("StatefulSet").get("replicas"),
        "the Job has a pod": lambda: status("Job").get("active"),
        "the definition is served": lambda: plane.caches.catalogue.resolve_group_kind(
            "example.com", name.title()
        ),
        "the Service has endpoints": lambda: plane.all("EndpointSlice", name),
        "the quota is counted": lambda: status("ResourceQuota").get("used"),
        "the budget is counted": lambda: status("PodDisruptionBudget").get("observedGeneration"),
        "the autoscaler has run": lambda: status("HorizontalPodAutoscaler").get("conditions"),
    }
    for what, holds in expected.items():
        await plane.until(holds, what)


def _url(kind: ResourceKind, namespace: str = "") -> str:
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"/{'apis' if kind.group else 'api'}/{kind.api_version}{scope}/{kind.resource}"


async def _damage(plane: ControlPlane, rng: random.Random) -> list[tuple[ResourceKind, bytes]]:
    """Store damaged copies of the objects of every kind, and return their keys."""
    rows = []
    for kind in _KINDS:
        await plane.caches.wait_until_synced(kind)
        originals = _originals(plane, kind)
        for number in range(_COPIES + 1):
            item, name = rng.choice(originals), f"bad{number}"
            if kind.kind == "CustomResourceDefinition":
                name += ".example.com"
            uid = str(uuid.UUID(int=rng.getrandbits(128)))
            value = (
                next(_damages(kind, item, name, uid, rng, 1))
                if number
                else rng.choice(_NOT_OBJECTS)
            )
            rows.append((kind, kind.key(item["metadata"].get("namespace", ""), name), value))
    for _, key, value in rows:
        await plane.put(key, value)
    return [(kind, key) for kind, key, _ in rows]


@pytest.fixture(autouse=True)
def _without_log() -> Iterator[None]:
    """Hundreds of formatted tracebacks would take most of the time."""
    with capture_logs():
        yield


@pytest.mark.parametrize("seed", range(EFFORT))
async def test_damaged_objects_fail_alone(seed: int) -> None:
    """A Node without spec stopped all controllers, and a row that was not JSON failed its list."""
    async with new_control_plane() as plane:
        await _run_samples(plane, "first")
        damaged = await _damage(plane, random.Random(seed))  # noqa: S311 - not a secret
        await _run_samples(plane, "second")

        for kind in _KINDS:
            for accept in ("application/json", _TABLE):
                listed = await plane.api.send(Request("GET", _url(kind), accept=accept))
                assert listed.status == 200, (kind.group_resource, listed.item)
        for path in ("/apis", "/openapi/v3", "/openapi/v3/apis/example.com/v1"):
            assert (await plane.api.send(Request("GET", path))).status == 200, path
        pod = sample("Pod", "limited", "first")
        created = await plane.api.send(Request("POST", _url(kind_named("Pod"), "first"), pod))
        assert created.status in (201, 403), created.item
        problems = plane.supervisor.problems()
        assert not [problem for problem in problems if "restarts" in problem]
        assert "unreadable objects: " in plane.health.problem_summary()

        for kind, key in damaged:
            namespace, name = kind.parse_key(key)
            path = f"{_url(kind, namespace)}/{name}?gracePeriodSeconds=0"
            deleted = await plane.api.send(Request("DELETE", path))
            assert deleted.status in (200, 404), (key, deleted.item)
        await plane.until(
            lambda: not plane.caches.unreadable_object_keys(), "no unreadable row is left"
        )


def _failures(plane: ControlPlane, items: list[Object], kind: ResourceKind) -> Iterator[str]:
    """Plan for the objects named `second`, and return where that fails."""
    snapshot = snapshot_of(plane.clock.now(), *items)
    for controller in planning_controllers(plane.caches):
        for item in (
            snapshot.list_all_objects(controller.kind)
            if kind in controller.required_cache_kinds()
            else ()
        ):
            try:
                if item["metadata"]["name"].startswith("second"):
                    controller.plan(item, snapshot)
            except Exception as error:  # noqa: BLE001 - all of them are reported together
                frame = traceback.extract_tb(error.__traceback__)[-1]
                yield f"{type(controller).__name__}, by a {kind.kind}: {error!r} in {frame.name}"


async def test_no_damage_fails_the_plan_of_an_unrelated_object() -> None:
    """One definition without a status kept all others from being served."""
    async with new_control_plane() as plane:
        for name in ("first", "second"):
            await _run_samples(plane, name)
        await plane.create(sample("PersistentVolumeClaim", "second-waiting"))
        await plane.create(sample("PersistentVolume", "first-free"))
        await plane.until(
            lambda: "Available" in str(plane.all("PersistentVolume", "first-free")), "a free volume"
        )
        used = {
            kind
            for controller in planning_controllers(plane.caches)
            for kind in controller.required_cache_kinds()
        }
        intact = [item for kind in used for item in plane.all(kind.kind, "second")]
        originals = [item for kind in used for item in plane.all(kind.kind, "first")]
    failures: set[str] = set()
    rng = random.Random(0)  # noqa: S311 - not a secret
    for item in sorted(originals, key=lambda item: (item["kind"], item["metadata"]["name"])):
        kind, metadata = kind_named(item["kind"]), item["metadata"]
        count = tries(quick=12, slow=600)
        for value in _damages(kind, item, metadata["name"], metadata["uid"], rng, count):
            if not unreadable_reason(_row(kind, item, value)):
                failures.update(
                    _failures(plane, [*intact, decode_stored_object(kind, value, 1)], kind)
                )
    assert not failures, "\n".join(sorted(failures))


async def test_no_damage_breaks_admission() -> None:
    """A LimitRange or webhook configuration without a field failed all later requests."""
    async with new_control_plane() as plane:
        await _run_samples(plane, "first")
        originals = [item for kind in _ADMITTING for item in plane.all(kind, "first")]
    failures: set[str] = set()
    rng = random.Random(0)  # noqa: S311 - not a secret
    async with embedded() as store:
        plane = ControlPlane(store)
        following = asyncio.create_task(plane.caches.run())
        for item in originals:
            kind = kind_named(item["kind"])
            await plane.put(kind.key("first", "first"), encode_for_storage(kind, item))
        await plane.create(sample("ServiceAccount", "default", "first"))
        for item in originals:
            kind = kind_named(item["kind"])
            values = _damages(kind, item, "first", item["metadata"]["uid"], rng, 10 * EFFORT)
            for value in (*values, encode_for_storage(kind, item)):
                await plane.put(kind.key("first", "first"), value)
                await plane.caches.for_kind(kind).cache.wait_until(
                    await plane.registry.current_store_revision()
                )
                failures.update([f"{kind.kind}: {error}" async for error in _admit(plane)])
        following.cancel()
    assert not failures, "\n".join(sorted(failures))


async def _admit(plane: ControlPlane) -> AsyncIterator[str]:
    """Create objects as a dry run, and return the errors other than rejections."""
    pod, claim = sample("Pod", "first", "first"), sample("PersistentVolumeClaim", "first", "first")
    pod["spec"] |= {"priorityClassName": "first", "runtimeClassName": "first"}
    del claim["spec"]["storageClassName"]
    for item in (pod, sample("Pod", "plain", "first"), claim):
        try:
            await plane.registry.create(
                kind_named(item["kind"]), item, WriteOptions(is_dry_run=True)
            )
        except StatusError:
            pass
        except Exception as error:  # noqa: BLE001 - all of them are reported together
            yield f"{error!r} in {traceback.extract_tb(error.__traceback__)[-1].name}"


async def test_what_the_api_accepts_is_readable() -> None:
    """A stricter check than the API's would hide valid objects."""
    rng, dry_run = random.Random(0), WriteOptions(is_dry_run=True)  # noqa: S311 - not a secret
    hidden = set()
    async with registry_with_admission() as registry:
        await registry.create(
            kind_named("ServiceAccount"), sample("ServiceAccount", "default"), WriteOptions()
        )
        for kind in _KINDS:
            item = sample(kind.kind, "a") if kind.kind in contents("a") else _empty(kind)
            for value in _damages(kind, item, item["metadata"]["name"], "1", rng, 10 * EFFORT):
                sent = {**json.loads(value), "metadata": item["metadata"]}
                with suppress(StatusError):
                    stored = await registry.create(kind, sent, dry_run)
                    reason = unreadable_reason(_row(kind, stored, encode_for_storage(kind, stored)))
                    hidden.add(reason and f"{kind.kind}: {reason}")
    assert hidden == {""}
