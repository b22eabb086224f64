"""Databases, a custom resource whose `size` of v1 is `replicas` in v2, and an API that has them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.orchestrator.controllers import all_controllers
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.controllers.runtime.runner import controller_task_factories
from decube.kit.clock import SystemClock
from decube.reconcile.supervisor import Supervisor

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from tests.support.orchestrator.controllers import Json

DEFINITIONS: Final = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
DEFINITION: Final = f"{DEFINITIONS}/databases.versions.example.com"
DATABASES: Final = "/apis/versions.example.com/v2/namespaces/default/databases"
MERGE: Final = "application/merge-patch+json"
_FIELDS: Final = {"v1": "size", "v2": "replicas"}
_CONTROLLERS: Final = (
    "customresourcedefinition-controller",
    "garbage-collector-controller",
    "namespace-controller",
    "storage-version-migrator-controller",
)


def definition(*versions: str) -> Json:
    """Return the CRD with these versions. The first is the storage version."""
    names = {"plural": "databases", "kind": "Database"}
    spec = {"group": "versions.example.com", "scope": "Namespaced", "names": names}
    defined = [_version(name, is_stored=name == versions[0]) for name in versions]
    return {
        "metadata": {"name": DEFINITION.rpartition("/")[2]},
        "spec": {**spec, "versions": defined},
    }


def _version(name: str, *, is_stored: bool) -> Json:
    spec = {"type": "object", "properties": {_FIELDS[name]: {"type": "integer"}}}
    status = {"type": "object", "properties": {"phase": {"type": "string"}}}
    schema = {"type": "object", "properties": {"spec": spec, "status": status}}
    return {
        "name": name,
        "served": True,
        "storage": is_stored,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": schema},
    }


def database(name: str, version: str, **metadata: object) -> Json:
    """Return a database of the size 3."""
    return {
        "apiVersion": f"versions.example.com/{version}",
        "kind": "Database",
        "metadata": {"name": name, **metadata},
        "spec": {_FIELDS[version]: 3},
    }


def convert_databases(request: dict[str, Any]) -> dict[str, Any]:
    """Return the response of a conversion webhook."""
    version = request["desiredAPIVersion"]
    field = _FIELDS[version.rpartition("/")[2]]
    converted = [
        {**item, "apiVersion": version, "spec": dict.fromkeys([field], *item["spec"].values())}
        for item in request["objects"]
    ]
    return {"result": {"status": "Success"}, "convertedObjects": converted}


def requests_that_drop_v1() -> list[Request]:
    """Return what a careless upgrade of an operator sends."""
    return [
        Request("PATCH", DEFINITION, definition("v2", "v1"), MERGE),
        Request("PATCH", f"{DEFINITION}/status", {"status": {"storedVersions": ["v2"]}}, MERGE),
        Request("PATCH", DEFINITION, definition("v2"), MERGE),
    ]


class DatabasesApi(OwnApi):
    """An API whose CRD has only v1 at first."""

    async def write(self, request: Request) -> Json:
        """Send a request that must succeed, and wait until the API follows the CRD."""
        response = await self.send(request)
        assert response.status in (200, 201), response.item
        revision = await self.registry.current_store_revision()
        await self.watch_caches.definitions.cache.wait_until(revision)
        return response.item

    async def create_in_v1(self, name: str, namespace: str = "default", **metadata: object) -> Json:
        """Create a database."""
        path = DATABASES.replace("v2", "v1").replace("default", namespace)
        return await self.write(Request("POST", path, database(name, "v1", **metadata)))

    async def define(self, *versions: str, webhook: Json = None) -> None:
        """Change the versions of the CRD, and its conversion webhook."""
        crd = definition(*versions)
        crd["spec"]["conversion"] = {
            "strategy": "Webhook" if webhook else "None",
            "webhook": webhook and {"clientConfig": webhook, "conversionReviewVersions": ["v1"]},
        }
        await self.write(Request("PATCH", DEFINITION, crd, MERGE))

    async def drop_v1(self) -> None:
        """Drop v1 without migrating its objects."""
        for request in requests_that_drop_v1():
            await self.write(request)

    async def until(self, path: str, holds: Callable[[Json], object]) -> Json:
        """Wait for a state of an object, or of the `Status` of its absence."""
        async with asyncio.timeout(WAIT_S_MAX):
            while not holds(item := (await self.send(Request("GET", path))).item):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return item

    async def until_gone(self, path: str) -> None:
        """Wait until an object does not exist."""
        await self.until(path, lambda item: item.get("code") == 404)


@asynccontextmanager
async def api_with_controllers() -> AsyncIterator[DatabasesApi]:
    """Run the API with admission, and the controllers that delete and migrate objects."""
    async with embedded() as store, asyncio.TaskGroup() as tasks:
        api = DatabasesApi(store, with_admission=True)
        await api.start()
        caches, supervisor = api.watch_caches, Supervisor(SystemClock())
        controllers = [found for found in all_controllers(caches) if found.name in _CONTROLLERS]
        factories = controller_task_factories(controllers, api.registry, caches, SystemClock())
        running = tasks.create_task(supervisor.run(factories), name="controllers")
        await api.write(Request("POST", DEFINITIONS, definition("v1")))
        await api.until(DATABASES.replace("v2", "v1"), lambda found: "items" in found)
        yield api
        running.cancel()
