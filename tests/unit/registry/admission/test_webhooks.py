"""Webhooks on a real HTTPS server mutate and validate objects before they are stored."""

from __future__ import annotations

import gc
import tracemalloc
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.certificates import TestCa
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.registries import registry_with_admission
from tests.support.orchestrator.webhook_server import WebhookServer, patch
from tools.ports import free_port

from decube.access.users import OWNER
from decube.kit.errors import Unavailable
from decube.kube.errors import StatusError
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, PODS, SERVICE_ACCOUNTS, built_in_kind
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.webhooks.service_resolver import first_ssrf_safe_ip

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.kube.metadata import Object
    from decube.registry.service import Registry

VERSION = "admissionregistration.k8s.io/v1"


@pytest.fixture(scope="module")
def webhooks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebhookServer]:
    with WebhookServer(TestCa(tmp_path_factory.mktemp("certificates"))) as server:
        yield server


@asynccontextmanager
async def registry_with(kind: str, *hooks: dict[str, Any]) -> AsyncIterator[Registry]:
    """Open a store with a namespace and a configuration."""
    async with registry_with_admission() as registry:
        configuration = {"metadata": {"name": "tested"}, "webhooks": list(hooks)}
        kind_of_hooks = built_in_kind(VERSION, f"{kind}WebhookConfiguration")
        await registry.create(kind_of_hooks, configuration, WriteOptions())
        yield registry


async def create(registry: Registry, name: str = "a", **labels: str) -> Object:
    item = {
        "metadata": {"name": name, "namespace": "default", "labels": labels},
        "data": {"a": "1"},
    }
    return await registry.create(CONFIG_MAPS, item, WriteOptions())


async def denial_message(registry: Registry, name: str = "a", **labels: str) -> str:
    with pytest.raises(StatusError) as raised:
        await create(registry, name, **labels)
    return raised.value.message


def add(name: str, value: str) -> dict[str, Any]:
    return patch({"op": "add", "path": f"/data/{name}", "value": value})


async def test_webhooks_change_objects_and_are_reinvoked(webhooks: WebhookServer) -> None:
    webhooks.received.clear()
    count = webhooks.hook(
        "/count",
        lambda request: add("seen", str(len(request["object"]["data"]))),
        reinvocationPolicy="IfNeeded",
    )
    second = webhooks.hook("/second", lambda _: add("b", "2"))
    async with registry_with("Mutating", count, second) as registry:
        created = await create(registry)
    assert created["data"] == {"a": "1", "b": "2", "seen": "3"}
    assert [path for path, _ in webhooks.received] == ["/count", "/second", "/count"]
    request = webhooks.received[0][1]
    assert request["kind"] == {"group": "", "version": "v1", "kind": "ConfigMap"}
    assert (request["operation"], request["namespace"]) == ("CREATE", "default")


async def test_a_webhook_is_asked_for_json(webhooks: WebhookServer) -> None:
    async with registry_with("Validating", webhooks.hook("/headers", lambda _: {})) as registry:
        await create(registry)
    headers = webhooks.headers_by_path["/headers"]
    assert headers.get_all("accept") == ["application/json, */*"]
    assert headers["content-type"] == "application/json"


async def test_a_webhook_denies_a_request_in_kubernetes_words(webhooks: WebhookServer) -> None:
    status = {"message": "not today", "code": 403}
    hook = webhooks.hook("/deny", lambda _: {"allowed": False, "status": status})
    async with registry_with("Validating", hook) as registry:
        message = await denial_message(registry)
    assert message == 'admission webhook "deny.example.com" denied the request: not today'


async def test_webhooks_get_only_what_they_are_for(webhooks: WebhookServer) -> None:
    chosen = {
        "objectSelector": {"matchLabels": {"checked": "yes"}},
        "matchConditions": [
            {"name": "others", "expression": "!object.metadata.name.startsWith('free')"}
        ],
    }
    hook = webhooks.hook("/some", lambda _: {"allowed": False}, **chosen)
    async with registry_with("Validating", hook) as registry:
        await create(registry, "without-label")
        await create(registry, "free", checked="yes")
        message = await denial_message(registry, "other", checked="yes")
    assert message == 'admission webhook "some.example.com" denied the request without explanation'


@pytest.mark.parametrize("policy", ["Fail", "Ignore"])
async def test_a_webhook_that_is_down_counts_by_its_failure_policy(
    webhooks: WebhookServer, policy: str
) -> None:
    hook = webhooks.hook("/down", lambda _: {}, failurePolicy=policy)
    hook["clientConfig"]["url"] = f"https://127.0.0.1:{free_port()}/down"
    async with registry_with("Validating", hook) as registry:
        if policy == "Ignore":
            await create(registry)
        else:
            message = await denial_message(registry)
            assert 'failed calling webhook "down.example.com": failed to call webhook' in message


async def test_deletions_are_validated(webhooks: WebhookServer) -> None:
    hook = webhooks.hook("/keep", lambda request: {"allowed": not request["oldObject"]})
    hook["rules"][0]["operations"] = ["DELETE"]
    async with registry_with("Validating", hook) as registry:
        await create(registry)
        with pytest.raises(StatusError, match="denied the request"):
            await registry.delete(CONFIG_MAPS, "default", "a", DeleteOptions())


async def test_internal_deletions_retain_no_warnings(webhooks: WebhookServer) -> None:
    warning = "w" * 200_000
    hook = webhooks.hook("/warn", lambda _: {"warnings": [warning]})
    hook["rules"][0]["operations"] = ["DELETE"]
    async with registry_with("Validating", hook) as registry:
        tracemalloc.start()
        try:
            for _ in range(20):
                await create(registry)
                await registry.delete(CONFIG_MAPS, "default", "a", DeleteOptions())
            gc.collect()
            retained_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert retained_bytes < 10 * len(warning)


def test_endpoints_of_services_are_not_on_this_machine() -> None:
    assert first_ssrf_safe_ip(["127.0.0.1"], allows_loopback=True) == "127.0.0.1"
    with pytest.raises(Unavailable, match="is a loopback address"):
        first_ssrf_safe_ip(["127.0.0.1"], allows_loopback=False)


async def test_the_path_of_a_url_is_cleaned(webhooks: WebhookServer) -> None:
    """Envtest registers `https://HOST//PATH`, for which Go's servers send a redirect."""
    hook = webhooks.hook("/mutate/all", lambda _: add("b", "2"), name="all.example.com")
    hook["clientConfig"] = webhooks.client_config("//mutate//all/")
    async with registry_with("Mutating", hook) as registry:
        assert (await create(registry))["data"] == {"a": "1", "b": "2"}


def create_rules(resource: str) -> list[Object]:
    return [
        {
            "apiGroups": [""],
            "apiVersions": ["v1"],
            "resources": [resource],
            "operations": ["CREATE"],
        }
    ]


async def test_a_webhook_appends_to_the_default_tolerations(webhooks: WebhookServer) -> None:
    """The list did not exist yet, so the patch failed, and no pod could be created."""
    toleration = {"key": "spot", "operator": "Exists"}
    response = patch({"op": "add", "path": "/spec/tolerations/-", "value": toleration})
    hook = webhooks.hook("/tolerate", lambda _: response, rules=create_rules("pods"))
    named = {"metadata": {"name": "default", "namespace": "default"}}
    async with registry_with("Mutating", hook) as registry:
        await registry.create(SERVICE_ACCOUNTS, named, WriteOptions())
        spec = {"containers": [{"name": "a", "image": "a"}]}
        pod = await registry.create(PODS, {**named, "spec": spec}, WriteOptions())
    assert pod["spec"]["tolerations"][2:] == [toleration]


async def test_a_mutating_webhook_runs_before_metadata_is_generated(
    webhooks: WebhookServer,
) -> None:
    """Webhooks took new objects for existing ones, and a name that they chose could be replaced."""
    response = patch({"op": "add", "path": "/metadata/name", "value": "chosen"})
    item = {"metadata": {"generateName": "a-", "namespace": "default", "uid": "sent"}}
    async with registry_with("Mutating", webhooks.hook("/name", lambda _: response)) as registry:
        created = await registry.create(CONFIG_MAPS, item, WriteOptions())
        with pytest.raises(StatusError, match='"chosen" already exists'):
            await registry.create(CONFIG_MAPS, item, WriteOptions())
    generated = {"name", "uid", "creationTimestamp"}
    assert generated.isdisjoint(webhooks.received[-1][1]["object"]["metadata"])
    assert generated.issubset(created["metadata"])


async def test_an_unnamed_namespace_is_selected_by_its_labels(webhooks: WebhookServer) -> None:
    hook = webhooks.hook(
        "/team",
        lambda _: {"allowed": False},
        rules=create_rules("namespaces"),
        namespaceSelector={"matchLabels": {"team": "a"}},
    )
    async with registry_with("Mutating", hook) as registry:
        item = {"metadata": {"generateName": "a-"}}
        metadata = (await registry.create(NAMESPACES, item, WriteOptions(user=OWNER)))["metadata"]
    assert metadata["labels"] == {"kubernetes.io/metadata.name": metadata["name"]}


async def test_a_denial_with_a_malformed_patch_is_not_ignored(webhooks: WebhookServer) -> None:
    """It counted as a failed call, so the request was allowed."""
    response = {"allowed": False, "patch": "ew==", "patchType": "JSONPatch"}
    hook = webhooks.hook("/malformed", lambda _: response, failurePolicy="Ignore")
    async with registry_with("Mutating", hook) as registry:
        assert "denied the request" in await denial_message(registry)


async def test_only_changed_match_conditions_are_compiled_again(webhooks: WebhookServer) -> None:
    """Any change of any configuration, such as a new `caBundle`, compiled all of them again."""

    def hook(result: str, **fields: object) -> dict[str, Any]:
        condition = {"name": "long", "expression": f"{result} || 0 in {list(range(1, 200))}"}
        return webhooks.hook(
            "/deny", lambda _: {"allowed": False}, matchConditions=[condition], **fields
        )

    async def replace_hook(new: dict[str, Any]) -> None:
        kind = built_in_kind(VERSION, "ValidatingWebhookConfiguration")
        await registry.update(
            kind, ("", "tested"), lambda old: {**old, "webhooks": [new]}, WriteOptions()
        )

    async with registry_with("Validating", hook("false")) as registry:
        compiling = await calls_on_loop(lambda: create(registry, "a"))
        await replace_hook(hook("false", timeoutSeconds=7))
        assert await calls_on_loop(lambda: create(registry, "b")) < compiling / 3
        await replace_hook(hook("true"))
        assert "denied the request" in await denial_message(registry, "c")
