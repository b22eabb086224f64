"""Objects that clients expect exist from the start."""

from __future__ import annotations

from tests.support.orchestrator.registries import ADMISSION_API_VERSION, registry_with_admission
from tests.support.store.backends import embedded
from tests.support.store.round_trips import counting_round_trips

from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds
from decube.kube.kinds import NAMESPACES, PODS, built_in_kind
from decube.orchestrator.bootstrap import create_system_objects
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.store.types import Put, Txn


async def test_the_range_of_service_addresses_is_shown() -> None:
    """The ServiceCIDR `kubernetes` was missing, so clients did not know the range."""
    kind = built_in_kind("networking.k8s.io/v1", "ServiceCIDR")
    async with embedded() as store:
        registry = Registry(store, ManualClock(), RandomIds())
        await create_system_objects(registry, store, "auto")
        first = await registry.get(kind, "", "kubernetes")
        await create_system_objects(registry, store, "auto")
        assert await registry.get(kind, "", "kubernetes") == first
    assert first["spec"] == {"cidrs": ["10.96.0.0/12"]}
    assert [condition["status"] for condition in first["status"]["conditions"]] == ["True"]


async def test_admission_does_not_keep_a_server_from_leading() -> None:
    """After a restart, a webhook for Services that was down kept all controllers from running."""
    rule = {name: ["*"] for name in ("apiGroups", "apiVersions", "operations", "resources")}
    specs = {
        "ValidatingAdmissionPolicy": {
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": "false", "reason": "Forbidden"}],
        },
        "ValidatingAdmissionPolicyBinding": {"policyName": "none", "validationActions": ["Deny"]},
    }
    async with registry_with_admission() as registry, embedded() as store:
        await create_system_objects(registry, store, "auto")
        for kind, spec in specs.items():
            item = {"metadata": {"name": "none"}, "spec": spec}
            await registry.create(built_in_kind(ADMISSION_API_VERSION, kind), item, WriteOptions())
        await create_system_objects(registry, store, "auto")


async def test_missing_namespaces_of_pods_are_found_in_few_round_trips() -> None:
    """A new leader made two serial reads for each namespace before it started any controller."""
    existing = ("team", *(f"team-{number}" for number in range(100)))
    missing = ("a", "b", "team-1-a", "team-100", "team0", "z")
    async with counting_round_trips() as store:
        registry = Registry(store, ManualClock(), RandomIds())
        for name in existing:
            await registry.create(NAMESPACES, {"metadata": {"name": name}}, WriteOptions())
        pods = (Put(PODS.key(name, "web"), b"{}") for name in (*existing, *missing))
        await store.txn(Txn(success=tuple(pods)))
        with store.at_most(2 * len(existing)):
            await create_system_objects(registry, store, "auto")
        for name in missing:
            assert (await registry.get(NAMESPACES, "", name))["status"]["phase"] == "Active"
