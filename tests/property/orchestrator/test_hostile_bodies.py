"""No body needs more than linear time and memory, and large ones leave the event loop."""

from __future__ import annotations

import json
import random  # noqa: TID251 - seeded
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
import pytest_asyncio
from tests.support.cost import calls_on_loop, cpu_ratio, peak_bytes
from tests.support.effort import EFFORT
from tests.support.orchestrator.api_servers import OwnApi
from tests.support.store.backends import embedded

from decube.kit.documents.manifests import to_yaml

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    import httpx2

pytestmark = pytest.mark.asyncio(loop_scope="module")

JSON, YAML = "application/json", "application/yaml"
PROTOBUF = "application/vnd.kubernetes.protobuf"
APPLY, MERGE = "application/apply-patch+yaml", "application/merge-patch+json"
STRATEGIC, OPERATIONS = "application/strategic-merge-patch+json", "application/json-patch+json"
CORE = "/api/v1/namespaces/default"
TEMPLATES = f"{CORE}/podtemplates"
SMALL, LARGE = 400, 4000
RATIO_MAX = 25
"""Linear work grows by 10 from `SMALL` to `LARGE`, quadratic work by 100."""


class Write(NamedTuple):
    """A request that changes nothing. A patch is for a template with as many variables."""

    body: Callable[[int], Any]
    content_type: str = JSON
    status: int = 201

    async def send(self, api: OwnApi, size: int, content: bytes) -> None:
        is_patch = "patch" in self.content_type
        path = f"{TEMPLATES}/t{size}" if is_patch else TEMPLATES
        response = await send(
            api, "PATCH" if is_patch else "POST", path, content, self.content_type
        )
        assert response.status_code == self.status, response.text[:300]


def encoded(body: object) -> bytes:
    if isinstance(body, bytes):
        return body
    return (body if isinstance(body, str) else json.dumps(body)).encode()


async def send(
    api: OwnApi, method: str, path: str, body: object, content_type: str = JSON
) -> httpx2.Response:
    query = "" if "?" in path else "?dryRun=All&fieldManager=tests"
    return await api._client.request(
        method, path + query, content=encoded(body), headers={"Content-Type": content_type}
    )


def template(
    metadata: dict[str, Any] | None = None, spec: dict[str, Any] | None = None, **container: object
) -> dict[str, Any]:
    containers = [{"name": "c", "image": "i", **container}]
    return {
        "apiVersion": "v1",
        "kind": "PodTemplate",
        "metadata": {"name": "a"} if metadata is None else metadata,
        "template": {"spec": {"containers": containers, **(spec or {})}},
    }


def named(size: int, **fields: object) -> list[dict[str, Any]]:
    return [{"name": f"n{number}", **fields} for number in range(size)]


def names(size: int) -> list[str]:
    return [f"example.com/n{number}" for number in range(size)]


def field(number: int, content: bytes) -> bytes:
    """Return a field of protobuf, whose length takes three bytes."""
    size = len(content)
    return bytes([number << 3 | 2, size & 127 | 128, size >> 7 & 127 | 128, size >> 14]) + content


def repeated_keys(size: int) -> str:
    labels = ",".join(f'"k{number // 2}":""' for number in range(4 * size))
    return json.dumps(template({"name": "a", "labels": {}})).replace("{}", f"{{{labels}}}")


def managers(size: int) -> dict[str, Any]:
    entry = {"operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    entries = [{**entry, "manager": name, "fieldsV1": {f"f:{name}": {}}} for name in names(size)]
    return {"metadata": {"managedFields": entries}}


def label_keys(size: int) -> dict[str, Any]:
    selector = {"matchLabels": dict.fromkeys(names(size), "")}
    term = {"topologyKey": "a", "labelSelector": selector, "matchLabelKeys": names(size)}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return template(spec={"affinity": {"podAffinity": required}})


def containers_in_protobuf(size: int) -> bytes:
    kind = field(1, field(1, b"v1") + field(2, b"PodTemplate"))
    return b"k8s\0" + kind + field(2, field(2, field(2, field(2, b"") * size)))


WRITES = {
    "repeated keys": Write(repeated_keys),
    "unknown fields": Write(lambda size: template(spec=dict.fromkeys(names(4 * size)))),
    "yaml": Write(lambda size: to_yaml(template(env=named(size)), allow_unicode=True), YAML),
    "protobuf": Write(containers_in_protobuf, PROTOBUF, 422),
    "ports": Write(lambda size: template(ports=named(size, containerPort=1)), status=201),
    "volumes": Write(
        lambda size: template(
            spec={"volumes": named(size)}, volumeMounts=named(size, mountPath="/")
        ),
        status=422,
    ),
    # Both sizes exceed the cache of valid keys, which would favour the small one.
    "label keys": Write(lambda size: label_keys(3 * size)),
    "owners": Write(
        lambda size: template({"name": "a", "ownerReferences": named(size, controller=True)}),
        status=422,
    ),
    "strategic": Write(lambda size: template({}, env=named(size, value="1")[::-1]), STRATEGIC, 200),
    "strategic set": Write(lambda size: {"metadata": {"finalizers": names(size)}}, STRATEGIC, 200),
    "apply": Write(lambda size: template({}, env=named(size)[::-1]), APPLY, 200),
    "managed fields": Write(managers, MERGE, 200),
    "operations": Write(
        lambda size: [{"op": "remove", "path": "/template/spec/containers/0/env/0"}] * size,
        OPERATIONS,
        200,
    ),
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        for size in (2, SMALL, LARGE):
            stored = template({"name": f"t{size}"}, env=named(size))
            assert (await send(api, "POST", f"{TEMPLATES}?", stored)).status_code == 201
        yield api
        api._caching.cancel()


@pytest.mark.parametrize("name", WRITES)
async def test_a_large_write_is_linear_and_off_the_loop(api: OwnApi, name: str) -> None:
    """One repeated key blocked the loop for 15 s, and a strategic patch for 0.9 s."""
    write = WRITES[name]
    small, large = (partial(write.send, api, n, encoded(write.body(n))) for n in (SMALL, LARGE))
    await small()
    assert await cpu_ratio(small, large, expected_below=RATIO_MAX) < RATIO_MAX
    # Inline, the large one has more than 100,000.
    assert await calls_on_loop(large) < 20_000


@pytest.mark.parametrize("name", ["repeated keys", "yaml", "owners", "managed fields"])
async def test_memory_grows_with_the_body(api: OwnApi, name: str) -> None:
    """Each owner's error quoted all owners."""
    content = encoded(WRITES[name].body(LARGE))
    assert await peak_bytes(partial(WRITES[name].send, api, LARGE, content)) < 150 * len(content)


ALIASES = "a0: &a0 x\n" + "".join(f"a{n}: &a{n} [{f'*a{n - 1},' * 10}]\n" for n in range(1, 10))
BOMBS = {
    "aliases": (YAML, ALIASES, 413),
    "nesting": (JSON, "[" * 100_000, 400),
    "nesting in yaml": (YAML, "- " * 100_000, 400),
    "values": (JSON, f"[{'[],' * 300_000}0]", 413),
    "copies": (OPERATIONS, [{"op": "copy", "from": "", "path": f"/{n}"} for n in range(99)], 413),
    "nesting by moves": (
        OPERATIONS,
        [
            {"op": "add", "path": "/b", "value": {}},
            {"op": "move", "from": "/template", "path": "/b/c"},
            {"op": "move", "from": "/b", "path": "/template"},
        ]
        * 2000,
        422,
    ),
    "repeated merge keys": (
        STRATEGIC,
        {"template": {"spec": {"containers": [{"name": "c", "env": [n]} for n in named(2000)]}}},
        413,
    ),
    "a canonical quantity": (JSON, template(resources={"limits": {"cpu": "1000e999"}}), 400),
    "a quantity": (JSON, template(resources={"limits": {"cpu": "1e9999"}}), 400),
}


@pytest.mark.parametrize("name", BOMBS)
async def test_a_bomb_is_rejected_with_little_memory(api: OwnApi, name: str) -> None:
    """479 bytes of aliases crashed the server."""
    content_type, body, status = BOMBS[name]
    write = Write(lambda _: body, content_type, status)
    assert await peak_bytes(partial(write.send, api, 2, encoded(body))) < 64 << 20


async def test_too_many_node_ports_are_rejected_before_they_are_chosen(api: OwnApi) -> None:
    """Choosing 2,500 of them blocked the loop for 2 s."""
    ports = [{"name": f"p{number}", "port": number} for number in range(1, 1000)]
    service = {"metadata": {"name": "a"}, "spec": {"type": "NodePort", "ports": ports}}

    async def create() -> None:
        assert "at most 118" in (await send(api, "POST", f"{CORE}/services", service)).text

    assert await calls_on_loop(create) < 200_000


async def test_base64_with_line_breaks_is_stored_without(api: OwnApi) -> None:
    """What the program base64 writes was rejected."""
    secret = {"metadata": {"name": "a"}, "data": {"a": "aGVs\r\nbG8K\n"}}
    assert (await send(api, "POST", f"{CORE}/secrets", secret)).json()["data"] == {"a": "aGVsbG8K"}


def damaged(value: Any, chance: random.Random) -> Any:  # noqa: ANN401 - any JSON
    """Return a value in which one part is replaced or added."""
    others = (None, 1, 1.5, True, "", "a", [], [None], [[]], [{}], {}, {"a": []}, "delete")
    if not isinstance(value, dict | list) or not value or chance.random() < 0.15:
        return chance.choice(others)
    if isinstance(value, list):
        index = chance.randrange(len(value))
        return [*value[:index], damaged(value[index], chance), *value[index + 1 :]]
    directives = ("$patch", "$retainKeys", "$setElementOrder/env", "$deleteFromPrimitiveList/env")
    key = chance.choice([*value] if chance.random() < 0.9 else directives)
    return {**value, key: damaged(value.get(key), chance)}


@pytest.mark.parametrize("content_type", [JSON, MERGE, STRATEGIC, APPLY, OPERATIONS, PROTOBUF])
async def test_damaged_bodies_cause_no_internal_error(api: OwnApi, content_type: str) -> None:
    chance = random.Random(content_type)  # noqa: S311 - not for secrets
    metadata = {
        "name": "t2",
        "namespace": "default",
        "finalizers": names(1),
        "annotations": {"a": "b"},
    }
    valid: Any = template(metadata, env=named(2, value="1"), ports=[{"containerPort": 1}])
    if content_type == OPERATIONS:
        valid = [{"op": op, "from": "/metadata", "path": "/a", "value": valid} for op in ("copy",)]
        valid += [{"op": "add", "path": "/metadata", "value": metadata}]
    method, path = ("PATCH", f"{TEMPLATES}/t2") if "patch" in content_type else ("POST", TEMPLATES)
    for _ in range(200 * EFFORT):
        body = damaged(valid, chance)
        if content_type == PROTOBUF:
            content = bytearray(containers_in_protobuf(3))
            content[chance.randrange(len(content))] = chance.randrange(256)
            body = bytes(content)
        elif isinstance(body, str):
            body = json.dumps(body)
        response = await send(api, method, path, body, content_type)
        assert "could not serve" not in response.text, body
