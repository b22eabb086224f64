"""The requests with which the verbs and subresources of a kind are compared."""

from __future__ import annotations

import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final

from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.examples import WIDGETS, plausible_variations, unusual_variations
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tests.support.orchestrator.comparison import ApiComparison, Body
    from tests.support.orchestrator.examples import Example

    from decube.kube.metadata import Object

MERGE: Final = "application/merge-patch+json"
_STRATEGIC: Final = "application/strategic-merge-patch+json"
_JSON_PATCH: Final = "application/json-patch+json"
_APPLY: Final = "application/apply-patch+yaml"
_DRY: Final = "?dryRun=All"
_AS: Final = "application/json;g=meta.k8s.io;v=v1;as="
_RECONCILED_BY_API_SERVER: Final = ("APIService", "CustomResourceDefinition", "FlowSchema")
"""kube-apiserver itself writes the status of these kinds."""


def _with_metadata(item: Object, **fields: object) -> Object:
    return {**item, "metadata": {**item["metadata"], **fields}}


def _labels(**labels: str) -> Object:
    return {"metadata": {"labels": labels}}


class Scenario:
    """Takes one example through its life in both servers, in a namespace of its own."""

    def __init__(self, comparison: ApiComparison, example: Example, namespace: str) -> None:
        self._comparison, self._example, self._kind = comparison, example, example.kind
        self._item = example.build(namespace)
        self._name = self._item["metadata"]["name"]
        self._namespace = namespace if self._kind.is_namespaced else ""
        self._collection = self._kind.path(self._namespace)
        self._path = f"{self._collection}/{self._name}"
        self._is_reconciled = self._kind.kind in _RECONCILED_BY_API_SERVER
        if self._is_reconciled:
            comparison.mask = _without_status

    async def compare_verbs(self) -> None:
        """Compare all verbs and subresources, with valid and invalid requests."""
        await self._compare_missing_object()
        await self._compare_creates()
        revisions = [item["metadata"]["resourceVersion"] for item in self._comparison.stored]
        await self._compare_reads()
        await self._compare_updates()
        await self._compare_patches()
        # The real server's CSINodes have no status yet.
        subresources = () if self._kind.kind == "CSINode" else self._kind.subresources
        # A pod cannot be resized once it is bound to a node that does not exist.
        for name in sorted(subresources, key=lambda name: name != "resize"):
            await SUBRESOURCE_SCENARIOS[name](self, f"{self._path}/{name}")
        await self._send("table at the end", "GET", self._path, accept=f"{_AS}Table")
        await self._compare_deletes()
        if not (self._is_reconciled or self._comparison.is_beta_in_real_server):
            await self._compare_watch(*revisions)
        if not self._is_reconciled:
            await self._compare_delete_collection()

    async def compare_variants(self) -> None:
        """Compare dry runs of creates, updates and status updates in which one value differs."""
        for variation in unusual_variations(self._example.content):
            body = variation.apply(self._item)
            await self._send_variant(f"create {variation}", "POST", self._collection, body)
        await self._create()
        for variation in plausible_variations(self._example.content):
            await self._send_variant(f"update {variation}", "PUT", self._path, variation.apply)
        if self._example.status is not None:
            await self._write_status(f"{self._path}/status")
            for variation in unusual_variations({"status": self._example.status}):
                path = f"{self._path}/status"
                await self._send_variant(f"status {variation}", "PUT", path, variation.apply)
        await self._comparison.send(Request("DELETE", self._path))
        await self._remove_finalizers()

    async def _send(
        self, label: str, method: str, path: str, body: Body = None, **fields: str
    ) -> None:
        await self._comparison.compare(label, Request(method, path, body, **fields))

    async def _send_variant(self, label: str, method: str, path: str, body: Body) -> None:
        try:
            await self._send(label, method, path + _DRY, body)
        except ConnectionResetError:  # The real server panics for a few variants.
            self._comparison.real.connection.close()
            self._comparison.real.require_alive()

    async def _write(
        self, label: str, method: str, path: str, body: Body, media_type: str = "application/json"
    ) -> None:
        """Compare a write, and read the object again."""
        await self._send(label, method, path, body, content_type=media_type)
        await self._comparison.read_stored(self._path)

    async def _create(self) -> None:
        await self._write("create", "POST", self._collection, self._item)
        if self._is_reconciled:
            wait_until(self._has_real_status, "kube-apiserver has written the status")
            await self._comparison.read_stored(self._path)

    def _has_real_status(self) -> bool:
        status = self._comparison.real.send(Request("GET", self._path)).item["status"]
        conditions = status.get("conditions") or ()
        return bool(conditions) and all(
            condition["status"] == "True" or condition["type"] == "Dangling"
            for condition in conditions
        )

    async def _compare_missing_object(self) -> None:
        await self._send("get missing", "GET", self._path)
        await self._send("delete missing", "DELETE", self._path)
        await self._send("patch missing", "PATCH", self._path, {}, content_type=MERGE)
        await self._send("update missing", "PUT", self._path + _DRY, self._item)
        path = f"{self._path}{_DRY}&fieldManager=first"
        await self._send("apply missing", "PATCH", path, self._item, content_type=_APPLY)

    async def _compare_creates(self) -> None:
        item, dry = self._item, self._collection + _DRY
        for fields in (
            {"resourceVersion": "7"},
            {"name": ""},
            {"name": "Not valid!"},
            {"name": "", "generateName": "generated-"},
            {"namespace": "other"},
            {"labels": {"a": "Not valid!"}},
            {"finalizers": ["plain"]},
            {"generation": 5, "uid": "mine", "deletionTimestamp": "2020-01-01T00:00:00Z"},
        ):
            await self._send(f"create with {fields}", "POST", dry, _with_metadata(item, **fields))
        if self._example.status is not None:
            body = {**item, "status": self._example.status}
            await self._send("create with status", "POST", dry, body)
        for validation in ("Warn", "Strict", "Unknown"):
            path = f"{dry}&fieldValidation={validation}"
            await self._send(f"create, {validation}", "POST", path, {**item, "unknown": 1})
        body = _with_metadata(item, resourceVersion="7")
        await self._send("create with a version", "POST", self._collection, body)
        await self._send("create, wrong dryRun", "POST", f"{self._collection}?dryRun=1", item)
        await self._create()
        await self._send("create again", "POST", self._collection, item)

    async def _compare_reads(self) -> None:
        selected = f"?fieldSelector=metadata.name%3D{self._name}"
        await self._send("get", "GET", self._path)
        await self._send("get metadata", "GET", self._path, accept=f"{_AS}PartialObjectMetadata")
        await self._send("list all namespaces", "GET", self._kind.path() + selected)
        await self._send("list nothing", "GET", f"{self._collection}?labelSelector=missing")
        await self._send("list, wrong field", "GET", f"{self._collection}?fieldSelector=a%3Db")
        for form in ("Table", "PartialObjectMetadataList"):
            await self._send(f"list {form}", "GET", self._collection + selected, accept=_AS + form)

    async def _compare_updates(self) -> None:
        await self._write("update nothing", "PUT", self._path, lambda item: item)
        for fields in (
            {"resourceVersion": "1"},
            {"resourceVersion": ""},
            {"uid": "other"},
            {"name": "other"},
            {"generation": 9, "creationTimestamp": "2020-01-01T00:00:00Z"},
        ):
            await self._send(
                f"update with {fields}",
                "PUT",
                self._path + _DRY,
                lambda item, fields=fields: _with_metadata(item, **fields),
            )
        await self._write(
            "update", "PUT", self._path, lambda item: _with_metadata(item, annotations={"a": "b"})
        )

    async def _compare_patches(self) -> None:
        path = self._path
        await self._write("merge patch", "PATCH", path, _labels(merge="1"), MERGE)
        await self._write("strategic patch", "PATCH", path, _labels(strategic="1"), _STRATEGIC)
        operation = {"op": "add", "path": "/metadata/labels/json", "value": "1"}
        await self._write("JSON patch", "PATCH", path, [operation], _JSON_PATCH)
        failing = [{"op": "test", "path": "/metadata/name", "value": "other"}]
        await self._write("JSON patch that fails", "PATCH", path, failing, _JSON_PATCH)
        await self._write("patch of another type", "PATCH", path, {}, "application/json")
        strict = f"{path}?fieldValidation=Strict"
        await self._write("patch, Strict", "PATCH", strict, {"unknown": 1}, MERGE)
        renamed = {"metadata": {"name": "other"}}
        await self._write("patch of the name", "PATCH", path, renamed, MERGE)
        applied = _with_metadata(self._item, labels={"merge": "2"})
        for label, query in (("apply with a conflict", ""), ("apply", "&force=true")):
            await self._write(label, "PATCH", f"{path}?fieldManager=first{query}", applied, _APPLY)

    async def _compare_deletes(self) -> None:
        for options in (
            {"preconditions": {"uid": "other"}},
            {"preconditions": {"resourceVersion": "1"}},
            {"dryRun": ["All"]},
            {"dryRun": ["All"], "propagationPolicy": "Foreground"},
            {"dryRun": ["All"], "orphanDependents": False},
        ):
            await self._send(f"delete with {options}", "DELETE", self._path, options)
        await self._send("delete", "DELETE", self._path)
        await self._remove_finalizers()

    async def _remove_finalizers(self) -> None:
        if self._is_reconciled:
            return
        patch = {"metadata": {"finalizers": None}}
        await self._send("remove finalizers", "PATCH", self._path, patch, content_type=MERGE)
        if "finalize" in self._kind.subresources:
            body = {"metadata": {"name": self._name}, "status": {"phase": "Terminating"}}
            await self._send("finalize at the end", "PUT", f"{self._path}/finalize", body)
        await self._comparison.send(Request("DELETE", f"{self._path}?gracePeriodSeconds=0"))

    async def _compare_watch(self, real_revision: str, own_revision: str) -> None:
        """Compare the types of all events since the creation, and the first object."""
        query = f"watch=1&fieldSelector=metadata.name%3D{self._name}&resourceVersion="
        expected = self._comparison.real.watch_until_deletion(
            f"{self._collection}?{query}{real_revision}"
        )
        found: list[Object] = []
        lines = await self._comparison.own.watch(self._collection, query + own_revision)
        async with aclosing(lines):
            while "DELETED" not in (types := [event["type"] for event in found]):
                found += map(json.loads, (await anext(lines)).splitlines())
        del found[types.index("DELETED") + 1 :]
        summaries = (
            {"types": [event["type"] for event in events], "body": events[0]}
            for events in (expected, found)
        )
        self._comparison.compare_values("watch", *summaries)

    async def _compare_delete_collection(self) -> None:
        await self._comparison.send(Request("POST", self._collection, self._item))
        path = f"{self._collection}?fieldSelector=metadata.name%3D{self._name}"
        await self._send("delete collection", "DELETE", path)
        await self._remove_finalizers()

    async def _write_status(self, path: str) -> None:
        status = self._example.status or {}
        await self._write("patch status", "PATCH", path, {"status": status}, MERGE)

    async def compare_status(self, path: str) -> None:
        """Compare the subresource `status`, which must ignore changes of other fields."""
        await self._send("get status", "GET", path)
        await self._write_status(path)
        await self._send(
            "update the labels by status",
            "PUT",
            path + _DRY,
            lambda item: _with_metadata(item, labels={"by": "status"}, annotations={"by": "it"}),
        )
        if self._example.status is not None:
            type_meta = {name: self._item[name] for name in ("apiVersion", "kind")}
            body = {**type_meta, "metadata": {"name": self._name}, "status": self._example.status}
            await self._write("apply status", "PATCH", f"{path}?fieldManager=second", body, _APPLY)

    async def compare_scale(self, path: str) -> None:
        """Compare the subresource `scale`."""
        scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": self._name}}
        await self._send("get scale", "GET", path)
        await self._send("scale as a table", "GET", path, accept=f"{_AS}Table")
        for replicas in (-1, 0, 3):
            body = {**scale, "spec": {"replicas": replicas}}
            await self._write(f"scale to {replicas}", "PUT", path, body)
        for fields in ({"name": "other"}, {"resourceVersion": "1"}):
            await self._write(f"scale with {fields}", "PUT", path, _with_metadata(body, **fields))
        patch = {"spec": {"replicas": 4}, "unknown": 1}
        await self._write("patch scale", "PATCH", path, patch, MERGE)
        await self._write("strategic patch of scale", "PATCH", path, patch, _STRATEGIC)
        if self._kind is not WIDGETS:  # The real server fails.
            applied = f"{path}?fieldManager=third&force=1"
            await self._write("apply scale", "PATCH", applied, body, _APPLY)
        await self._send("get after scaling", "GET", self._path)

    async def compare_approval(self, path: str) -> None:
        """Compare the subresource `approval` of a CertificateSigningRequest."""
        approved, denied = ({"type": name, "status": "True"} for name in ("Approved", "Denied"))
        for conditions in ([approved, denied], [{**approved, "status": "False"}], [approved], []):
            patch = {"status": {"conditions": conditions}}
            await self._write(f"approval {conditions}", "PATCH", path, patch, MERGE)

    async def compare_finalize(self, path: str) -> None:
        """Compare the subresource `finalize` of a Namespace."""
        for names in (["plain"], ["kubernetes"]):
            await self._write(
                f"finalize {names}",
                "PUT",
                path,
                lambda item, names=names: {**item, "spec": {"finalizers": names}},
            )

    async def compare_binding(self, path: str) -> None:
        """Compare the subresource `binding` of a pod, and the older resource `bindings`."""
        binding = {"metadata": {"name": self._name}, "target": {"name": "one"}}
        older = f"/api/v1/namespaces/{self._namespace}/bindings"
        await self._write("bind to nothing", "POST", path, {**binding, "target": {}})
        await self._write("bind by bindings", "POST", older + _DRY, binding)
        for label in ("bind", "bind again"):
            await self._write(label, "POST", path, binding)

    async def compare_eviction(self, path: str) -> None:
        """Compare dry runs of the subresource `eviction` of a pod."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": self._name}}
        await self._write("evict", "POST", path + _DRY, eviction)
        await self._write("evict another", "POST", path, _with_metadata(eviction, name="other"))
        await self._send("get after evicting", "GET", self._path)

    async def compare_ephemeral_containers(self, path: str) -> None:
        """Compare the subresource `ephemeralcontainers` of a pod."""
        for containers in ([{"name": "debug"}], [{"name": "debug", "image": "shell"}], []):
            patch = {"spec": {"ephemeralContainers": containers}}
            await self._write(f"debug with {containers}", "PATCH", path, patch, MERGE)

    async def compare_resize(self, path: str) -> None:
        """Compare the subresource `resize` of a pod."""
        for change in (
            {"resources": {"requests": {"cpu": "150m"}}},
            {"resources": {"requests": {"cpu": "300m"}}},
            {"resources": {"requests": {"cpu": "200m"}}},
            {"resources": {"limits": {"cpu": None}}},
            {"resources": {"requests": {"ephemeral-storage": "1Mi"}}},
            {"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]},
            {"name": "other", "image": "other"},
        ):
            patch = {"spec": {"containers": [{"name": "web", **change}]}}
            await self._write(f"resize with {change}", "PATCH", path, patch, _STRATEGIC)

    async def compare_token(self, path: str) -> None:
        """Compare the subresource `token` of a ServiceAccount."""
        for seconds in (1, 600):
            spec = {"audiences": ["vault"], "expirationSeconds": seconds}
            await self._send(f"token for {seconds} s", "POST", path, {"spec": spec})

    async def compare_connection(self, path: str) -> None:
        """Compare a subresource that connects to a node, for a missing object: there is no node."""
        name = path.rpartition("/")[2]
        await self._send(f"{name} of nothing", "GET", f"{self._collection}/missing/{name}")


SUBRESOURCE_SCENARIOS: Final[dict[str, Callable[[Scenario, str], Awaitable[None]]]] = {
    "approval": Scenario.compare_approval,
    "binding": Scenario.compare_binding,
    "ephemeralcontainers": Scenario.compare_ephemeral_containers,
    "eviction": Scenario.compare_eviction,
    "finalize": Scenario.compare_finalize,
    "resize": Scenario.compare_resize,
    "scale": Scenario.compare_scale,
    "status": Scenario.compare_status,
    "token": Scenario.compare_token,
    **dict.fromkeys(("attach", "exec", "log", "portforward", "proxy"), Scenario.compare_connection),
}


def _without_status(value: Any) -> Any:  # noqa: ANN401 - any JSON
    """Remove the status of objects, and its manager: no controller writes it in `OwnApi`."""
    if isinstance(value, list):
        return [
            _without_status(item)
            for item in value
            if not (isinstance(item, dict) and item.get("subresource") == "status")
        ]
    if not isinstance(value, dict) or value.get("kind") == "Status":
        return value
    return {name: _without_status(item) for name, item in value.items() if name != "status"}
