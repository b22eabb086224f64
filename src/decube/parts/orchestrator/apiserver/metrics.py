"""Serves `metrics.k8s.io`, and receives the reports that it shows.

The names and labels come from the caches of nodes and pods, so what is gone is not shown.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.apiserver.accept import wanted_form
from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.apiserver.bodies import read_body
from decube.parts.orchestrator.apiserver.tables.answers import partial
from decube.parts.orchestrator.apiserver.tables.columns import NAME, Column, at
from decube.parts.orchestrator.model.errors import StatusError, not_found
from decube.parts.orchestrator.model.kinds import NODES, PODS
from decube.parts.orchestrator.model.node_users import NODE_USER_PREFIX
from decube.parts.orchestrator.model.quantities import Quantity, parse_quantity
from decube.parts.orchestrator.registry.storage.selection import parse_predicate
from decube.parts.orchestrator.usage.kinds import GROUPS
from decube.parts.orchestrator.usage.reports import Reports, read_reports

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.clock import Clock
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.request import Query, Target
    from decube.parts.orchestrator.apiserver.tables.columns import Cell
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.storage.selection import ObjectView
    from decube.parts.orchestrator.usage.reports import ContainerUsage, NodeUsage, Usage

_CREATED: Final = 201
_NANO: Final = 10**9
_MI: Final = 2**20
_DECODER: Final = msgspec.json.Decoder(Reports)


def is_about_usage(target: Target) -> bool:
    """Return whether a request is about what nodes and pods use."""
    return target.kind.group in GROUPS


class Metrics:
    """Answers with what nodes and pods use."""

    def __init__(self, usage: Usage, feeds: WatchCaches, clock: Clock) -> None:
        self._usage = usage
        self._feeds = feeds
        self._clock = clock

    async def answer(self, target: Target, request: Incoming) -> Answer:
        """Answer a request. Raises `StatusError` or `DecubeError`."""
        if target.verb == "create":
            reports = await _read(await request.body(), request.header(b"content-type"))
            _check_nodes(reports, request.user_name)
            self._usage.receive(reports)
            done = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
            return json_answer(done, _CREATED)
        form = wanted_form(request.header(b"accept")).form
        items = await self._items(target, request.query)
        if form == "Table":
            return json_answer(_table(items, self._clock.now(), request.query))
        head = {"kind": target.kind.list_kind, "apiVersion": target.kind.api_version}
        if form == "PartialObjectMetadata":
            items = [partial(item) for item in items]
            head = {"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1"}
        if target.name:
            return json_answer(items[0])
        return json_answer({**head, "metadata": {}, "items": items})

    async def _items(self, target: Target, query: Query) -> list[Object]:
        """Return what is measured of the wanted nodes or pods. Raises `StatusError`."""
        kind = PODS if target.kind.is_namespaced else NODES
        cache = self._feeds.of(kind).cache
        await cache.wait_until_loaded()
        if target.name:
            entry = cache.get(kind.key(*target.place))
            item = None if entry is None else self._item(target, entry)
            if item is None:
                raise not_found(target.kind, target.name)
            return [item]
        selection = parse_predicate(
            kind, query.get("labelSelector", ""), query.get("fieldSelector", "")
        )
        place = target.namespace
        entries = cache.select("namespace", place) if place else cache.entries()
        found = [
            self._item(target, entry)
            for entry in sorted(entries, key=lambda one: one.row.key)
            if selection.matches(entry.row, entry.view)
        ]
        return [item for item in found if item is not None]

    def _item(self, target: Target, entry: Entry[ObjectView]) -> Object | None:
        """Return what is measured of a node or pod, None without a recent report."""
        if target.kind.is_namespaced:
            place = PODS.parse_key(entry.row.key)
            found = self._usage.of_pod(entry.view.spec.node_name, *place)
        else:
            place = NODES.parse_key(entry.row.key)
            found = self._usage.of_node(place[1])
        if found is None:
            return None
        namespace, name = place
        metadata: Object = {"name": name, "creationTimestamp": rfc3339(self._clock.now())}
        if namespace:
            metadata["namespace"] = namespace
        if entry.view.labels:
            metadata["labels"] = entry.view.labels
        parts = [{"name": part.name, "usage": _written(part)} for part in found.parts]
        return {
            "kind": target.kind.kind,
            "apiVersion": target.kind.api_version,
            "metadata": metadata,
            "timestamp": rfc3339(found.time),
            "window": f"{found.window_s:g}s",
            **({"containers": parts} if namespace else {"usage": parts[0]["usage"]}),
        }


async def _read(content: bytes, media_type: str) -> Reports:
    """Read what nodes report. Raises `StatusError` or `Invalid`.

    Reports are large, and agents send JSON: it is read without the general form between.
    """
    if media_type.startswith("application/json"):
        with suppress(msgspec.DecodeError, UnicodeDecodeError):  # below, the errors have more text
            return _DECODER.decode(content)
    return read_reports((await read_body(content, media_type)).object())


def _written(part: ContainerUsage | NodeUsage) -> dict[str, str]:
    memory = Quantity(part.memory_bytes * _NANO, "binary")
    return {"cpu": str(Quantity(part.cpu_nano_cores)), "memory": str(memory)}


def _sum_of(resource: str) -> Cell:
    """Return the function that sums what an item uses: `250m`, or `64Mi`."""

    def read(item: Object, _: datetime) -> str:
        parts = item.get("containers", [item])
        used = [parse_quantity(part["usage"][resource]) for part in parts]
        total = Quantity(sum(one.nano for one in used))
        return f"{total.milli}m" if resource == "cpu" else f"{total.value // _MI}Mi"

    return read


_COLUMNS: Final = (
    NAME,
    Column("cpu", _sum_of("cpu"), format="quantity"),
    Column("memory", _sum_of("memory"), format="quantity"),
    Column("Window", at("window"), format="duration"),
)


def _table(items: list[Object], now: datetime, query: Query) -> dict[str, Any]:
    is_complete = query.get("includeObject") == "Object"
    rows = [
        {
            "cells": [column.cell(item, now) for column in _COLUMNS],
            "object": item if is_complete else partial(item),
        }
        for item in items
    ]
    return {
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": {},
        "columnDefinitions": [column.definition() for column in _COLUMNS],
        "rows": rows,
    }


def _check_nodes(reports: Reports, user: str) -> None:
    """Refuse what an agent says about other nodes. Raises `StatusError`."""
    node = user.removeprefix(NODE_USER_PREFIX)
    if node != user and any(one.name != node for one in reports.nodes):
        raise StatusError("Forbidden", f'node "{node}" can only report about itself')
