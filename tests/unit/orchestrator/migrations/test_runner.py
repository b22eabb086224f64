"""Only old objects are migrated, once, whichever way the store has come."""

from __future__ import annotations

from contextlib import asynccontextmanager, nullcontext
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.store.backends import embedded

from decube.access.users import OWNER, User
from decube.kit.clock import ManualClock
from decube.kit.errors import Corrupt, Exhausted, Unavailable
from decube.kit.ids import RandomIds
from decube.kube import kinds
from decube.kube.errors import StatusError
from decube.kube.flow_control import AUTO_UPDATE
from decube.kube.metadata import key_of
from decube.kube.volumes import LOCAL_PROVISIONER, PROVISIONED_BY
from decube.orchestrator.bootstrap import create_system_objects
from decube.orchestrator.migrations.runner import migrate_objects, try_migrating_objects
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import encode_for_storage
from decube.registry.upgrade_marks import MARK_PREFIX
from decube.store.types import Put, Txn, TxnResult
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.kinds import ResourceKind
    from decube.store.protocol import Store

Json = dict[str, Any]
OLD, FIRST_START, LATER = (f"2026-0{month}-01T00:00:00Z" for month in (1, 2, 3))
NOW = datetime(2026, 4, 1, tzinfo=UTC)
BUDGETS, VOLUMES = kinds.POD_DISRUPTION_BUDGETS, kinds.PERSISTENT_VOLUMES
JOB = {
    "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]}}
}


class Cluster:
    def __init__(self, store: Store) -> None:
        self.store, self.clock = store, ManualClock(NOW)
        self.registry = Registry(store, self.clock, RandomIds())

    async def put(self, kind: ResourceKind, name: str, body: Json, **metadata: object) -> None:
        scope = {"namespace": "default"} if kind.is_namespaced else {}
        names = {"name": name, "uid": name, "creationTimestamp": OLD, **scope}
        obj = {**body, "metadata": {**names, **metadata}}
        put = Put(kind.key(*key_of(obj)), encode_for_storage(kind, obj))
        await self.store.txn(Txn(success=(put,)))

    async def put_default_flow_schema(self, **metadata: object) -> None:
        metadata |= {"creationTimestamp": FIRST_START, "annotations": {AUTO_UPDATE: "true"}}
        await self.put(kinds.FLOW_SCHEMAS, "catch-all", {"spec": {}}, **metadata)

    async def migrate(self) -> dict[str, str]:
        return await migrate_objects(self.registry, self.store, self.clock)

    async def spec(self, kind: ResourceKind, name: str) -> Json:
        return dict((await self.registry.get(kind, "default", name))["spec"])

    async def marks(self, kind: ResourceKind, name: str) -> list[str]:
        metadata = (await self.registry.get(kind, "default", name))["metadata"]
        keys = metadata.get("annotations", ())
        return [key.removeprefix(MARK_PREFIX) for key in keys if key.startswith(MARK_PREFIX)]


@asynccontextmanager
async def new_cluster() -> AsyncIterator[Cluster]:
    async with embedded() as store:
        cluster = Cluster(store)
        await create_system_objects(cluster.registry, store, "")
        yield cluster


def written(time: str, fields: Json, manager: str = "kubectl") -> list[Json]:
    entry = {"manager": manager, "operation": "Update", "apiVersion": "v1", "time": time}
    return [{**entry, "fieldsType": "FieldsV1", "fieldsV1": fields}]


async def test_a_new_cluster_gets_no_marks() -> None:
    async with new_cluster() as cluster:
        cluster.clock = ManualClock(datetime(2101, 1, 1, tzinfo=UTC))  # All defaults are older.
        before = await cluster.registry.current_store_revision()
        assert await cluster.migrate() == {}
        assert await cluster.registry.current_store_revision() == before + 2  # the record
        await cluster.migrate()
        assert await cluster.registry.current_store_revision() == before + 2


async def test_what_users_chose_in_039e062e_stays() -> None:
    histories: dict[str, Json] = {
        "old": {},
        "labelled": {"managedFields": written(LATER, {"f:metadata": {}})},
        "edited": {"managedFields": written(LATER, {"f:spec": {}})},
        "created": {"creationTimestamp": FIRST_START},
    }
    async with new_cluster() as cluster:
        await cluster.put_default_flow_schema()
        for name, metadata in histories.items():
            await cluster.put(BUDGETS, name, {"spec": {}}, **metadata)
        assert await cluster.migrate() == {}
        migrated = [name for name in histories if await cluster.spec(BUDGETS, name)]
    assert migrated == ["old", "labelled"]


@pytest.mark.parametrize(
    ("default_schema", "marks"),
    [
        (None, [["debian-cron"], ["inactive"], ["inactive"]]),
        (
            {"managedFields": written(OLD, {"f:spec": {}})},
            [["debian-cron"], ["inactive"], ["inactive"]],
        ),
        ({}, [["review"], ["review"], []]),
        ({"managedFields": written(LATER, {"f:metadata": {}})}, [["review"], ["review"], []]),
    ],
    ids=["direct", "direct with a copy of the defaults", "through 039e062e", "labelled defaults"],
)
async def test_what_is_in_effect_stays_in_effect(
    default_schema: Json | None, marks: list[list[str]]
) -> None:
    service = {"group": "a.b", "version": "v1", "service": {"namespace": "a", "name": "b"}}
    specs: dict[ResourceKind, Json] = {
        kinds.CRON_JOBS: {"schedule": "0 0 */2 * 1", "jobTemplate": {"spec": JOB}},
        kinds.FLOW_SCHEMAS: {},
        kinds.API_SERVICES: service,
    }
    async with new_cluster() as cluster:
        if default_schema is not None:
            await cluster.put_default_flow_schema(**default_schema)
        for kind, spec in specs.items():
            await cluster.put(kind, "v1.a.b", {"spec": spec})
        assert await cluster.migrate() == {}
        assert [await cluster.marks(kind, "v1.a.b") for kind in specs] == marks


async def test_a_volume_keeps_the_policy_that_a_user_has_set() -> None:
    policy = "persistentVolumeReclaimPolicy"
    local = {"annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}}
    chosen = {**local, "managedFields": written(OLD, {"f:spec": {f"f:{policy}": {}}})}
    volumes: dict[str, tuple[str, Json]] = {
        "kept": ("kept", local),
        "chosen": ("kept", chosen),
        "foreign": ("kept", {}),
        "other-class": ("local", local),
    }
    async with new_cluster() as cluster:
        await cluster.put(
            kinds.STORAGE_CLASSES,
            "kept",
            {"provisioner": LOCAL_PROVISIONER, "reclaimPolicy": "Retain"},
        )
        for name, (storage_class, metadata) in volumes.items():
            spec: Json = {"storageClassName": storage_class, policy: "Delete"}
            spec |= {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
            spec |= {"volumeMode": "Filesystem"}
            await cluster.put(VOLUMES, name, {"spec": spec, "status": {}}, **metadata)
        assert await cluster.migrate() == {}
        policies = [(await cluster.spec(VOLUMES, name))[policy] for name in volumes]
    assert policies == ["Retain", "Delete", "Delete", "Delete"]


@pytest.mark.parametrize(
    ("role", "created", "marks"),
    [
        ("system:node", OLD, ["review"]),
        ("system:auth-delegator", OLD, []),
        ("system:own-role", OLD, []),
        ("system:node", "2100-01-01T00:00:00Z", []),  # kept by a restore in place
    ],
)
async def test_only_bindings_that_grant_more_are_marked(
    role: str, created: str, marks: list[str]
) -> None:
    group = {"apiGroup": kinds.ROLES.group}
    binding = {
        "roleRef": {**group, "kind": "ClusterRole", "name": role},
        "subjects": [{**group, "kind": "User", "name": "eve"}],
    }
    async with new_cluster() as cluster:
        cluster.clock = ManualClock(datetime(2101, 1, 1, tzinfo=UTC))
        await cluster.put(kinds.ROLE_BINDINGS, "eve", binding, creationTimestamp=created)
        assert await cluster.migrate() == {}
        assert await cluster.marks(kinds.ROLE_BINDINGS, "eve") == marks


@pytest.mark.parametrize("bound", ["minAvailable", "maxUnavailable"])
async def test_a_budget_with_a_bound_stays(bound: str) -> None:
    async with new_cluster() as cluster:
        await cluster.put(BUDGETS, "bounded", {"spec": {bound: 1}})
        assert await cluster.migrate() == {}
        assert await cluster.spec(BUDGETS, "bounded") == {bound: 1}


@pytest.mark.parametrize(
    ("resource", "marks"),
    [("nodes/proxy", ["review"]), ("nodes/log", ["review"]), ("nodes/status", [])],
)
async def test_only_roles_that_read_the_files_of_nodes_are_marked(
    resource: str, marks: list[str]
) -> None:
    rule = {"verbs": ["get"], "apiGroups": [""], "resources": [resource]}
    async with new_cluster() as cluster:
        await cluster.put(kinds.CLUSTER_ROLES, "reader", {"rules": [rule]})
        assert await cluster.migrate() == {}
        assert await cluster.marks(kinds.CLUSTER_ROLES, "reader") == marks


class StoreThatCrashes(DelegatingStore):
    def __init__(self, store: Store, writes: int, error: type[Exception] = Unavailable) -> None:
        super().__init__(store)
        self._writes, self._error = writes, error

    async def txn(self, request: Txn) -> TxnResult:
        self._writes -= 1
        if self._writes < 0:
            raise self._error("crashed")
        return await self._store.txn(request)


@pytest.mark.parametrize("writes", [1, 2, 3])
async def test_the_next_leader_completes_a_crashed_migration(writes: int) -> None:
    async with new_cluster() as cluster:
        for name in ("a", "b"):
            await cluster.put(BUDGETS, name, {"spec": {}})
        with pytest.raises(Unavailable):
            await Cluster(StoreThatCrashes(cluster.store, writes)).migrate()
        await cluster.put(BUDGETS, "new", {"spec": {}}, creationTimestamp="2026-04-02T00:00:00Z")
        cluster.clock = ManualClock(datetime(2026, 5, 1, tzinfo=UTC))
        assert await cluster.migrate() == {}
        specs = [await cluster.spec(BUDGETS, name) for name in ("a", "b", "new")]
    assert specs == [{"minAvailable": 0}, {"minAvailable": 0}, {}]


async def test_a_malformed_object_fails_alone_and_is_tried_again() -> None:
    async with new_cluster() as cluster:
        await cluster.put(kinds.CRON_JOBS, "broken", {"spec": {}})
        await cluster.put(BUDGETS, "fine", {"spec": {}})
        for _ in range(2):
            assert await cluster.migrate() == {
                "cronjob/broken -n default in cron-rules": "KeyError"
            }
        assert await cluster.spec(BUDGETS, "fine") == {"minAvailable": 0}


@pytest.mark.parametrize(
    ("cidr", "user", "is_released"),
    [("10.50.0.0/24", None, True), ("10.50.0.0/24", OWNER, False), ("10.240.7.0/24", None, False)],
)
async def test_only_a_controller_releases_a_pod_cidr_and_only_one_outside_of_the_pod_network(
    cidr: str, user: User | None, *, is_released: bool
) -> None:
    async with new_cluster() as cluster:
        spec = {"podCIDR": cidr, "podCIDRs": [cidr]}
        await cluster.put(kinds.NODES, "one", {"spec": spec, "status": {}})
        assert await cluster.migrate() == {}
        options = WriteOptions(user=user)
        with nullcontext() if is_released else pytest.raises(StatusError, match="podCIDR"):
            await cluster.registry.update(
                kinds.NODES, ("", "one"), lambda node: {**node, "spec": {}}, options
            )


async def test_a_retry_does_not_bring_back_a_mark_that_a_user_has_removed() -> None:
    body = {"spec": {"schedule": "0 0 */2 * 1", "jobTemplate": {"spec": JOB}}}
    async with new_cluster() as cluster:
        await cluster.put(kinds.CRON_JOBS, "broken", {"spec": {}})
        await cluster.put(kinds.CRON_JOBS, "accepted", body)
        assert len(await cluster.migrate()) == 1
        for name in ("accepted", "broken"):
            await cluster.put(kinds.CRON_JOBS, name, body)
        assert await cluster.migrate() == {}
        assert await cluster.marks(kinds.CRON_JOBS, "accepted") == []
        assert await cluster.marks(kinds.CRON_JOBS, "broken") == ["debian-cron"]


@pytest.mark.parametrize("error", [Exhausted, Corrupt])
async def test_a_full_or_damaged_store_is_migrated_later_as_it_was_found(
    error: type[Exception],
) -> None:
    body = {"spec": {"schedule": "0 0 */2 * 1", "jobTemplate": {"spec": JOB}}}
    async with new_cluster() as cluster:
        await cluster.put(kinds.CRON_JOBS, "old", body)
        failing = Cluster(StoreThatCrashes(cluster.store, 0, error))
        inferred = await try_migrating_objects(failing.registry, failing.store, failing.clock)
        await cluster.put_default_flow_schema()  # The controllers are first to find space.
        assert await migrate_objects(cluster.registry, cluster.store, cluster.clock, inferred) == {}
        assert await cluster.marks(kinds.CRON_JOBS, "old") == ["debian-cron"]
