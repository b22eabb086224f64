"""Both versions of events show the same objects, which expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, built_in_kind
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.listing import ListParameters, read_list_page
from decube.registry.storage.rows import read_stored_object, stored_object_to_response_json
from decube.registry.storage.selection import parse_selection_predicate
from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

EVENTS, EVENTS_V1 = built_in_kind("v1", "Event"), built_in_kind("events.k8s.io/v1", "Event")
KEY = ("default", "a.1")
BODY: dict[str, Any] = {
    "metadata": {"name": "a.1", "namespace": "default"},
    "regarding": {"kind": "Pod", "namespace": "default", "name": "a"},
    "reason": "Started",
    "action": "Start",
    "note": "it runs",
    "type": "Normal",
    "eventTime": "2026-01-01T00:00:00.000000Z",
    "reportingController": "example.com/agent",
    "reportingInstance": "one",
}


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def registry(store: Store) -> Registry:
    registry = Registry(store, ManualClock(), SequentialIds())
    await registry.create(NAMESPACES, {"metadata": {"name": "default"}}, WriteOptions())
    return registry


async def test_an_event_has_both_forms(store: Store, registry: Registry) -> None:
    """The newer API showed the fields of the old one, and `source` did not find newer events."""
    created = await registry.create(EVENTS_V1, BODY, WriteOptions(manager="agent"))
    assert created == await registry.get(EVENTS_V1, *KEY)
    old = await registry.get(EVENTS, *KEY)
    assert (old["involvedObject"]["name"], old["message"]) == ("a", "it runs")
    assert old["reportingComponent"] == "example.com/agent"
    row = await read_stored_object(store, EVENTS_V1, *KEY)
    assert b'"note":"it runs"' in stored_object_to_response_json(EVENTS_V1, row.value, 1)
    for kind, fields in (
        (EVENTS_V1, "regarding.name=a"),
        (EVENTS_V1, "reportingController=example.com/agent"),
        (EVENTS, "source=example.com/agent"),
    ):
        query = ListParameters(selection=parse_selection_predicate(kind, "", fields))
        assert len((await read_list_page(store, kind, query)).rows) == 1


async def test_a_series_is_counted_in_the_newer_version(registry: Registry) -> None:
    await registry.create(EVENTS_V1, BODY, WriteOptions(manager="agent"))
    series = {"count": 2, "lastObservedTime": "2026-01-01T00:01:00.000000Z"}

    def change(**fields: object) -> Any:  # noqa: ANN401
        return registry.update(
            EVENTS_V1, KEY, lambda item: {**item, **fields}, WriteOptions(manager="agent")
        )

    await change(series=series)
    assert (await registry.get(EVENTS, *KEY))["series"] == series
    with pytest.raises(StatusError, match="field is immutable"):
        await change(note="other")


async def test_the_newer_version_has_no_old_fields(registry: Registry) -> None:
    with pytest.raises(StatusError, match="count: Invalid value"):
        await registry.create(EVENTS_V1, {**BODY, "deprecatedCount": 1}, WriteOptions())


async def test_events_expire(store: Store, registry: Registry) -> None:
    await registry.create(EVENTS_V1, BODY, WriteOptions())
    row = await read_stored_object(store, EVENTS, *KEY)
    assert row.lease != NO_LEASE
    assert (await store.lease_status(row.lease)).granted_ttl_s == 3660
    assert (await read_stored_object(store, NAMESPACES, "", "default")).lease == NO_LEASE
